//! Opens and renews the sessions of node agents. A session gives an agent the right to act for its
//! node, and expires unless the agent keeps renewing it.

mod differences;
mod lending;
mod node_network;
mod report;

pub use differences::ReportedDifference;
pub use lending::{GivenBind, Lent};
pub use report::{Report, Unrecorded};

use crate::admission::AdmissionGate;
use crate::auditor::Auditor;
use crate::guard::LedgerGuard;
use crate::reads::Reads;
use crate::registration::{Joined, Opening, Registration, uid_change};
use berth_domain::Ledger;
use berth_domain::command::{Command, FenceChange, OpenSession, RefuseBoot, SetFence};
use berth_domain::id::*;
use berth_domain::outcome::{Outcome, Refusal};
use berth_domain::row::{Allocation, FencedBind, Node, NodeEndpoint, Stray, VSwitch};
use berthd_allocator::sessions::{Expected, FenceReport, Missed, Rival, Sessions, TimeLeft, Times};
use berthd_facts::Lookup;
use berthd_replica::failure::Failure;
use berthd_replica::planted::{self, Planted};
use berthd_replica::request::proposal;
use node_network::{endpoint_change, eni_macs};
use report::registered;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The reply to an agent's request to open its session ([`Opening`]). It describes everything that
/// the ledger records for the node.
#[derive(Clone, Debug)]
pub struct Opened {
    pub node: Arc<Node>,
    pub epoch: SessionEpoch,
    pub has_long_lease: bool,
    /// The node's allocations, each with its vSwitch and the name of its claim.
    pub allocations: Vec<(Arc<Allocation>, Arc<VSwitch>, Option<ClaimName>)>,
    /// Pods on the node that could not be added to the ledger after a restore. The agent must keep
    /// them running too.
    pub strays: Vec<Arc<Stray>>,
    pub block: Vec<BlockOrder>,
    /// The ledger revision at which this data was read.
    pub revision: Revision,
    pub lent: Lent,
}

/// An agent's request to renew its session, with its report about the node.
#[derive(Clone, Debug)]
pub struct Renewal {
    /// The name under which the node is registered.
    pub node: NodeName,
    /// The boot ID of the node's kernel, which changes with every reboot.
    pub boot: BootId,
    pub epoch: SessionEpoch,
    /// The allocations that the agent knows of, but whose sandboxes it can no longer find on the
    /// node.
    pub absent: Vec<(AttachmentKey, Generation)>,
    /// The static allocations whose addresses the agent currently lets pods use. `None` if the
    /// renewal does not say.
    pub open: Option<Vec<Generation>>,
    /// The allocations whose sandboxes the agent finds on the node.
    pub living: BTreeSet<Generation>,
    /// Addresses that were lent to the agent and that it now gives back.
    pub returned: Vec<IpAddr>,
    /// The ledger revision of the reply that lent the `returned` addresses to the agent.
    pub returned_at: Revision,
    /// The time, in milliseconds since boot, at which the agent recorded this renewal on its disk.
    /// 0 if it did not record it.
    pub sent_at_ms: u64,
    /// The addresses at which other nodes reach this node. `None` leaves the stored endpoint
    /// unchanged.
    pub endpoint: Option<NodeEndpoint>,
    pub fences: Arc<FenceReport>,
}

/// The reply to an agent's session [`Renewal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewed {
    /// The ledger revision at which the session was confirmed to be open.
    pub revision: Revision,
    /// True if the agent must open its session again, because a network's fencing mode has changed
    /// since then. The fencing mode says how an old pod is cut off before its address is reused.
    pub open_again: bool,
    /// Allocations that have been released, although the agent still lets their pods use the
    /// addresses. The agent must block them immediately.
    pub ended: Vec<Generation>,
    pub lent: Lent,
    /// The node's allocations whose pods no longer exist in Kubernetes. The agent checks whether
    /// their sandboxes are still there.
    pub allocations_to_check: Vec<Arc<Allocation>>,
    /// Problems with the node for the agent to log, one sentence each.
    pub warnings: Vec<String>,
    /// Commands that store what this renewal reported: the node's endpoint, the UID of its Node
    /// object, the boot IDs of clones of its machine, and its tunnelled networks. The caller passes
    /// them to [`NodeSessions::store_later`].
    pub changes: Vec<Command>,
    /// What the node should be doing for traffic with hosts outside the cluster. The caller passes
    /// this to [`NodeSessions::report_outside`].
    pub expected_outside: Vec<Expected>,
    /// The MAC addresses of the node's ENIs, or `None` if the node is not in a pool.
    pub eni_macs: Option<Vec<MacAddress>>,
    pub block: Vec<BlockOrder>,
    /// The nodes that have stopped renewing their sessions, and that this agent should probe.
    pub silent_nodes: Vec<NodeName>,
}

/// An instruction to a node's agent to block a sandbox's traffic, so that its address can safely
/// move to another pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockOrder {
    pub bind: FencedBind,
    /// True if the sandbox's allocation has already been released.
    pub is_released: bool,
}

/// The maximum number of allocations of deleted pods that the reply to a renewal lists for the
/// agent to check. It equals the number that the agent can report as gone in one renewal.
const DOUBTED_MAX: usize = 250;

pub struct NodeSessions {
    pub(crate) reads: Reads,
    pub(crate) admission: Arc<AdmissionGate>,
    pub(crate) registration: Arc<Registration>,
    pub(crate) auditor: Arc<Auditor>,
    pub(crate) guard: Arc<LedgerGuard>,
    pub(crate) reserved: Arc<lending::ReservedCache>,
    pub sessions: Sessions,
}

impl NodeSessions {
    /// Opens a new session for an agent, or resumes its current one. Both go through the raft log,
    /// so they are ordered after any earlier proposal to end the session.
    pub async fn open(&self, opening: Opening) -> Result<Opened, Failure> {
        let node = opening.node.clone();
        let opened = self.try_open(opening).await;
        self.reads
            .facts()
            .record_node_refusal(&node, opened.as_ref().err());
        opened
    }

    async fn try_open(&self, opening: Opening) -> Result<Opened, Failure> {
        self.reads.require_leader()?;
        let known = self.registration.identify(&opening).await?;
        let node = known.node.id;
        if opening.is_ahead || opening.can_report && !known.is_open {
            self.ask_for_report(&known.node, opening.is_ahead).await?;
        }
        let last = known.last.as_deref();
        if let Some(resumed) = last.filter(|row| known.is_open && row.boot == opening.boot) {
            self.keep_alive(resumed.epoch)?;
        }
        let answer = self.admission.propose(proposal(
            &opening.principal,
            opening.trace_id,
            None,
            Command::OpenSession(OpenSession {
                node,
                boot: opening.boot.clone(),
                after: last.map(|row| row.epoch),
                fences: opening.fences,
                fenced: opening.fenced,
                long_lease: opening.long_lease,
            }),
        ));
        let epoch = match answer.await?.result? {
            Outcome::Session(epoch) => epoch,
            _ => {
                return Err(Failure::Unavailable {
                    reason: "the ledger returned an unexpected result when opening a session; this is a bug, please report it".into(),
                });
            }
        };
        self.keep_alive(epoch)?;
        self.guard.forget_denial(&opening.node);
        self.registration.record_machine(&known, &opening).await;
        let reserved = Arc::clone(&self.reserved);
        let mut opened = self
            .reads
            .read(move |ledger| open_reply(ledger, node, epoch, &reserved))
            .await??;
        // Fail if another machine has taken over the node in the meantime. Nodes that run as
        // containers on one host have the same boot ID, so the ledger would give this session to
        // both.
        if known.node.names_its_machine() && opened.node.identity != known.node.identity {
            let reason = "the node got a new machine ID while this session was opened; the agent tries again".into();
            return Err(Failure::Unavailable { reason });
        }
        opened.lent.annotated = self.reads.facts().clusters_with_source();
        self.mark_recalled(&opening.node, &mut opened.lent);
        Ok(opened)
    }

    /// Renews an agent's session and processes its report.
    ///
    /// Replies only after a quorum has confirmed that this replica is still the leader, in a round
    /// that started after the renewal arrived. A replica that has lost its leadership therefore
    /// confirms no renewal. The next leader restarts every session's lifetime, and always does so
    /// after the last confirmed renewal arrived.
    pub async fn renew(&self, renewal: Renewal) -> Result<Renewed, Failure> {
        self.reads.require_leader()?;
        let epoch = renewal.epoch;
        // Record the renewal before confirming the leadership with a quorum. If the leader decides
        // to end the session after this point, the agent is sure to learn of it.
        let recorded = self
            .sessions
            .record_renewal(epoch, renewal.sent_at_ms)
            .map_err(|failure| self.with_leader_hint(failure));
        if matches!(recorded, Err(Failure::Busy { .. })) {
            let renewal = renewal.clone();
            let reserved = Arc::clone(&self.reserved);
            let ended = self
                .reads
                .read(move |ledger| renewal_reply(ledger, &renewal, &reserved).map(|_| ()));
            ended.await??;
        }
        recorded?;
        if !renewal.returned.is_empty() {
            let returned = renewal.returned.clone();
            let taken = self
                .take_returned(renewal.node.clone(), epoch, returned, renewal.returned_at)
                .await;
            if let Err(failure) = taken {
                tracing::debug!(%failure, "what an agent returns is not taken yet");
            }
        }
        let open = renewal.open.clone();
        let boot = renewal.boot.clone();
        let sent_at_ms = renewal.sent_at_ms;
        let living = renewal.living.clone();
        let fences = Arc::clone(&renewal.fences);
        let node = renewal.node.clone();
        let place = self.reads.facts().node_registration_details(&node);
        let reserved = Arc::clone(&self.reserved);
        let silent_nodes = self.sessions.silent_nodes();
        let query = move |ledger: &Ledger| -> Result<Found, Failure> {
            let mut found = renewal_reply(ledger, &renewal, &reserved)?;
            let changes = &mut found.0.changes;
            let node = registered(ledger, &renewal.node, None)?;
            changes.extend(endpoint_change(
                ledger,
                node,
                renewal.endpoint.as_ref(),
                &silent_nodes,
            ));
            changes.extend(uid_change(ledger, &renewal.node, &renewal.boot, place));
            Ok(found)
        };
        let (mut renewed, missed, joined) = if planted::has(Planted::RenewedAlone) {
            self.reads
                .read_stale(move |ledger, _| query(ledger))
                .await??
        } else {
            self.reads.read(query).await??
        };
        self.sessions.renewed(&boot, sent_at_ms);
        let clones = self.sessions.known_clones(&boot);
        if !clones.is_empty() {
            let node = node.clone();
            let refusals = self
                .reads
                .read(move |ledger| refusals(ledger, &node, clones));
            renewed.changes.extend(refusals.await?);
        }
        if let Some(joined) = &joined {
            self.follow_labels(&node, joined, &mut renewed)?;
        }
        renewed
            .allocations_to_check
            .retain(|row| self.reads.pod_deleted_at(row).is_some());
        renewed.allocations_to_check.truncate(DOUBTED_MAX);
        let missed = missed.into_iter().map(|allocation| Missed {
            without_pod: self.reads.pod_deleted_at(&allocation),
            allocation,
        });
        self.sessions.report_missing(epoch, missed.collect());
        self.sessions
            .report_running(epoch, living, renewed.revision);
        self.sessions.report_open(epoch, open.as_deref());
        renewed.silent_nodes = self.sessions.report_fences(epoch, fences);
        renewed.lent.annotated = self.reads.facts().clusters_with_source();
        self.mark_recalled(&node, &mut renewed.lent);
        Ok(renewed)
    }

    /// Handles a renewal from a node whose labels may have changed.
    ///
    /// If the node is ready to move to its new zone or pool, refuses the renewal. The agent then
    /// opens a new session, which moves the node. If the node has to wait, adds a warning to the
    /// reply.
    ///
    /// Call this while `renewed.allocations_to_check` still lists all of the node's allocations.
    fn follow_labels(
        &self,
        node: &NodeName,
        joined: &Joined,
        renewed: &mut Renewed,
    ) -> Result<(), Refusal> {
        if renewed.lent.sets.is_empty()
            && renewed.allocations_to_check.is_empty()
            && self.registration.is_ready_to_move(joined)
        {
            return Err(Refusal::SessionOver {
                node: node.clone(),
                reason: "was relabelled and has no pods left, so it moves now".into(),
            });
        }
        let pods = renewed.allocations_to_check.iter().cloned();
        renewed
            .warnings
            .extend(self.registration.move_warning(joined, pods));
        Ok(())
    }

    /// Returns the time left until the session expires, or `None` on a follower.
    pub fn time_left(&self, epoch: SessionEpoch) -> Option<TimeLeft> {
        self.sessions.time_left(epoch)
    }

    /// Returns the other machines that have tried to use the same node name as the machine with
    /// this boot ID.
    pub fn rivals(&self, boot: &BootId) -> Vec<Rival> {
        self.sessions.rivals(boot)
    }

    /// Returns a message for `berthctl check` if a second machine has recently used this node's
    /// name.
    pub fn namesake(&self, node: NodeId) -> Option<String> {
        self.sessions.namesake(node)
    }

    /// Returns the configured session lifetime and related timeouts.
    pub fn times(&self) -> Times {
        self.sessions.times()
    }

    /// Returns a reason to believe that the allocation's pod is still running, as a clause for an
    /// error message. Returns `None` if there is no such reason. The agent's report takes
    /// precedence over the state in Kubernetes.
    pub fn sign_of_life(
        &self,
        row: &Allocation,
        node: &NodeName,
        session: Option<SessionEpoch>,
    ) -> Option<String> {
        let sessions = &self.sessions;
        if session.is_some_and(|epoch| sessions.is_reported_running(epoch, row.generation)) {
            return Some(format!(
                "the agent of node {node} reports that the pod's sandbox still exists"
            ));
        }
        if session.is_some_and(|epoch| sessions.is_reported_missing(epoch, row.generation)) {
            return None;
        }
        let is_new = |epoch| !sessions.has_reported(epoch, row.generation);
        if session.is_some_and(is_new) {
            return Some(format!(
                "the address was just assigned, and the agent of node {node} needs up to 30 s to report whether the pod is running"
            ));
        }
        let pod = &row.pod;
        match self
            .reads
            .pod_facts(&row.key.cluster, &pod.namespace, &pod.name)
        {
            Lookup::Known(fact, _)
                if fact.uid == pod.uid.as_str()
                    && node.matches_lenient(&fact.node)
                    && !fact.no_address =>
            {
                Some(format!(
                    "its pod still exists in Kubernetes, on node {node}"
                ))
            }
            Lookup::Missing(reason) if !pod.name.as_str().is_empty() => Some(format!(
                "its pod may still exist, because berth-operator's reports from Kubernetes {reason}"
            )),
            _ => None,
        }
    }

    fn keep_alive(&self, epoch: SessionEpoch) -> Result<(), Failure> {
        let extended = self.sessions.extend(epoch);
        extended.map_err(|failure| self.with_leader_hint(failure))
    }

    fn with_leader_hint(&self, failure: Failure) -> Failure {
        match failure {
            Failure::NotLeader { .. } => self.reads.not_leader(),
            other => other,
        }
    }
}

fn open_reply(
    ledger: &Ledger,
    node: NodeId,
    epoch: SessionEpoch,
    reserved: &lending::ReservedCache,
) -> Result<Opened, Failure> {
    let open = ledger.open_session(node);
    let is_open = open.is_some_and(|row| row.epoch == epoch);
    let Some(registered) = ledger.node(node).filter(|_| is_open) else {
        return Err(Failure::Unavailable {
            reason:
                "the agent's session ended right after it was opened; the agent must open a new one"
                    .into(),
        });
    };
    let row = |row: &Arc<Allocation>| {
        let claim = row.claim.and_then(|claim| ledger.claim(claim));
        let claim = claim.map(|claim| claim.name.clone());
        Some((
            Arc::clone(row),
            Arc::clone(ledger.vswitch(row.vswitch)?),
            claim,
        ))
    };
    Ok(Opened {
        node: Arc::clone(registered),
        epoch,
        has_long_lease: open.is_some_and(|row| row.long_lease.is_some()),
        allocations: agents_allocations(ledger, node).filter_map(row).collect(),
        strays: ledger.node_strays(node).cloned().collect(),
        block: block_orders(ledger, node),
        revision: ledger.revision(),
        lent: Lent::of(ledger, node, reserved),
    })
}

/// Returns the node's allocations, except those of a machine that had the node's name before. The
/// agent cannot find those sandboxes, and must not report them as gone.
fn agents_allocations(ledger: &Ledger, node: NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
    let is_shared = ledger.displaced_allocations(node).next().is_some();
    let all = ledger.node_allocations(node);
    all.filter(move |row| !(is_shared && ledger.is_displaced(row)))
}

/// What a renewal reads from the ledger:
/// - the reply,
/// - the allocations whose sandboxes the agent cannot find, and
/// - the node's details, if it was registered automatically.
type Found = (Renewed, Vec<Arc<Allocation>>, Option<Joined>);

/// Checks that the renewal's session is open, and builds the reply from the ledger.
///
/// Also returns the allocations whose sandboxes the agent cannot find. Skips any that have since
/// been released or replaced.
fn renewal_reply(
    ledger: &Ledger,
    renewal: &Renewal,
    reserved: &lending::ReservedCache,
) -> Result<Found, Failure> {
    let node = registered(ledger, &renewal.node, None)?;
    let open = ledger.open_session(node);
    let own = open.filter(|row| row.epoch == renewal.epoch && row.boot == renewal.boot);
    let session = own.ok_or_else(|| {
        let reason = match open {
            Some(row) => format!("now has session {}, not {}", row.epoch, renewal.epoch),
            None => format!("has no open session (session {} has ended)", renewal.epoch),
        };
        Refusal::SessionOver {
            node: renewal.node.clone(),
            reason,
        }
    })?;
    let missed = renewal.absent.iter().filter_map(|(key, generation)| {
        let stray = ledger
            .node_strays(node)
            .find(|row| *row.key == *key)
            .map(|row| Arc::new(row.allocation()));
        let row = stray.or_else(|| ledger.allocation(key).cloned())?;
        (row.generation == *generation && row.node == node && !ledger.is_displaced(&row))
            .then_some(row)
    });
    let stored = ledger.node(node).map(|row| &row.fences.tunnelled);
    let mut changes = Vec::new();
    if stored != Some(&renewal.fences.tunnelled) {
        let change = FenceChange::Tunnelled(renewal.fences.tunnelled.clone());
        changes.push(Command::SetFence(SetFence { node, change }));
    }
    let renewed = Renewed {
        ended: ended(ledger, node, renewal.open.as_deref().unwrap_or_default()),
        revision: ledger.revision(),
        open_again: ledger.has_outdated_fences(session),
        lent: Lent::of(ledger, node, reserved),
        allocations_to_check: agents_allocations(ledger, node).cloned().collect(),
        warnings: Vec::new(),
        eni_macs: eni_macs(ledger, node),
        expected_outside: crate::outside::expected(ledger, node),
        changes,
        block: block_orders(ledger, node),
        silent_nodes: Vec::new(),
    };
    Ok((renewed, missed.collect(), Joined::of(ledger, node)))
}

/// Returns a `RefuseBoot` command for each boot ID in `clones` that the ledger does not refuse yet.
/// These boot IDs belong to clones of the node's machine.
fn refusals(ledger: &Ledger, node: &NodeName, mut clones: Vec<BootId>) -> Vec<Command> {
    let session = ledger
        .node_named(node)
        .and_then(|node| ledger.open_session(node.id));
    let Some(session) = session else {
        return Vec::new();
    };
    clones.retain(|boot| !session.refused_boots.contains(boot));
    let node = session.node;
    let refuse = |boot| Command::RefuseBoot(RefuseBoot { node, boot });
    clones.into_iter().map(refuse).collect()
}

fn block_orders(ledger: &Ledger, node: NodeId) -> Vec<BlockOrder> {
    let binds = ledger
        .node(node)
        .into_iter()
        .flat_map(|row| &row.fences.binds);
    let orders = binds.map(|bind| BlockOrder {
        is_released: ledger
            .allocation(&bind.key)
            .is_none_or(|row| row.generation != bind.generation),
        bind: bind.clone(),
    });
    orders.collect()
}

/// Returns those generations in `open` that no longer belong to an allocation on the node.
fn ended(ledger: &Ledger, node: NodeId, open: &[Generation]) -> Vec<Generation> {
    if open.is_empty() {
        // Most nodes have no open generations, so skip collecting their allocations.
        return Vec::new();
    }
    let bound = ledger.node_allocations(node).map(|row| row.generation);
    let strays = ledger.node_strays(node).map(|row| row.generation());
    let bound: BTreeSet<Generation> = bound.chain(strays).collect();
    let ended = open.iter().filter(|generation| !bound.contains(generation));
    ended.copied().collect()
}
