//! Opens and renews the sessions of node agents.

mod differences;
mod lending;
mod node_network;
mod report;

pub use differences::Seen;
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
use berth_domain::version::{LOSSES, OWNERS};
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

/// The answer to an [`Opening`].
#[derive(Clone, Debug)]
pub struct Opened {
    pub node: Arc<Node>,
    pub epoch: SessionEpoch,
    pub has_long_lease: bool,
    /// What is bound on the node, each with its vSwitch and the name of its claim.
    pub allocations: Vec<(Arc<Allocation>, Arc<VSwitch>, Option<ClaimName>)>,
    /// Its pods that the ledger could not adopt after a restore. The agent must keep them too.
    pub strays: Vec<Arc<Stray>>,
    pub block: Vec<BlockOrder>,
    /// The revision at which this was true.
    pub revision: Revision,
    pub lent: Lent,
}

#[derive(Clone, Debug)]
pub struct Renewal {
    /// The node's name, as registered.
    pub node: NodeName,
    /// The kernel's boot id.
    pub boot: BootId,
    pub epoch: SessionEpoch,
    /// Sandboxes that the agent misses, with the binds that it knows of.
    pub absent: Vec<(AttachmentKey, Generation)>,
    /// The static binds whose addresses the agent keeps open; none = it is of a release that does not say.
    pub open: Option<Vec<Generation>>,
    /// The binds whose sandboxes the agent sees.
    pub living: BTreeSet<Generation>,
    /// Lent addresses that the agent gives back.
    pub returned: Vec<IpAddr>,
    /// The revision of the answer that had lent them.
    pub returned_at: Revision,
    /// The boot time at which the node recorded this renewal; 0 = it did not.
    pub sent_at_ms: u64,
    /// Where other nodes reach this one; none = unchanged.
    pub endpoint: Option<NodeEndpoint>,
    pub fences: Arc<FenceReport>,
}

/// The answer to a [`Renewal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewed {
    /// The revision at which the session was open.
    pub revision: Revision,
    /// Networks have changed their fencing since the agent was told.
    pub open_again: bool,
    /// Binds that the agent keeps open although they have ended. It closes them at once.
    pub ended: Vec<Generation>,
    pub lent: Lent,
    /// The node's binds whose pods Kubernetes no longer has.
    pub doubted: Vec<Arc<Allocation>>,
    /// What is wrong with the node, in a sentence each.
    pub warnings: Vec<String>,
    /// For [`NodeSessions::store_later`]: the node's endpoint, uid, clones and tunnelled networks, where the ledger has others.
    pub changes: Vec<Command>,
    /// For [`NodeSessions::report_outside`].
    pub expected_outside: Vec<Expected>,
    /// Of the node's ENIs; none = it is in no pool.
    pub eni_macs: Option<Vec<MacAddress>>,
    pub block: Vec<BlockOrder>,
    /// The nodes that the agent is to probe.
    pub silent_nodes: Vec<NodeName>,
}

/// A sandbox that its node's agent must block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockOrder {
    pub bind: FencedBind,
    /// The bind's allocation has ended already.
    pub is_released: bool,
}

/// So many the agent can name as absent at once.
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
    /// Opens or resumes a session. Both go through the log, behind any end of the session that was proposed earlier.
    pub async fn open(&self, opening: Opening) -> Result<Opened, Failure> {
        let node = opening.node.clone();
        let opened = self.try_open(opening).await;
        self.reads.facts().note_node(&node, opened.as_ref().err());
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
        if let Some(own) = last.filter(|row| known.is_open && row.boot == opening.boot) {
            self.keep_alive(own.epoch)?;
        }
        let long_lease = opening.long_lease && self.reads.read(Ledger::version).await? >= LOSSES;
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
                long_lease,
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
            .read(move |ledger| opened(ledger, node, epoch, &reserved))
            .await??;
        // Machines that share a kernel have one boot id, so the ledger would let both have this session.
        if known.node.names_its_machine() && opened.node.identity != known.node.identity {
            let reason = "the node got a new machine ID while this session was opened; the agent tries again".into();
            return Err(Failure::Unavailable { reason });
        }
        opened.lent.annotated = self.reads.facts().clusters_with_source();
        self.mark_recalled(&opening.node, &mut opened.lent);
        Ok(opened)
    }

    /// Keeps a session alive. Answered after a leadership round that began when this was received: a leader that was deposed meanwhile
    /// acknowledges nothing, and its successor gives every session its full time from later on.
    pub async fn renew(&self, renewal: Renewal) -> Result<Renewed, Failure> {
        self.reads.require_leader()?;
        let epoch = renewal.epoch;
        // Before the round: from here on no end of the session is decided that the agent does not know of.
        let heard = self.sessions.record_renewal(epoch, renewal.sent_at_ms);
        let heard = heard.map_err(|failure| self.with_leader_hint(failure));
        if matches!(heard, Err(Failure::Busy { .. })) {
            let renewal = renewal.clone();
            let reserved = Arc::clone(&self.reserved);
            let ended = self
                .reads
                .read(move |ledger| renewed(ledger, &renewal, &reserved).map(|_| ()));
            ended.await??;
        }
        heard?;
        if !renewal.returned.is_empty() {
            let agent = (renewal.node.clone(), epoch);
            let returned = renewal.returned.clone();
            let taken = self
                .take_returned(agent, returned, renewal.returned_at)
                .await;
            if let Err(failure) = taken {
                tracing::debug!(%failure, "what an agent returns is not taken yet");
            }
        }
        let open = renewal.open.clone();
        let (boot, sent_at_ms) = (renewal.boot.clone(), renewal.sent_at_ms);
        let living = renewal.living.clone();
        let fences = Arc::clone(&renewal.fences);
        let node = renewal.node.clone();
        let place = self.reads.facts().place(&node);
        let reserved = Arc::clone(&self.reserved);
        let silent_nodes = self.sessions.silent_nodes();
        let look = move |ledger: &Ledger| -> Result<Found, Failure> {
            let mut found = renewed(ledger, &renewal, &reserved)?;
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
        let (mut renewed, missed, joined) = match planted::has(Planted::RenewedAlone) {
            true => {
                self.reads
                    .read_stale(move |ledger, _| look(ledger))
                    .await??
            }
            false => self.reads.read(look).await??,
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
            .doubted
            .retain(|row| self.reads.pod_deleted_at(row).is_some());
        renewed.doubted.truncate(DOUBTED_MAX);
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

    /// Warns the agent of a relabelled node, or has it open the session that moves the node. `doubted` must still be all its binds.
    fn follow_labels(
        &self,
        node: &NodeName,
        joined: &Joined,
        renewed: &mut Renewed,
    ) -> Result<(), Refusal> {
        if renewed.lent.sets.is_empty()
            && renewed.doubted.is_empty()
            && self.registration.is_due(joined)
        {
            return Err(Refusal::SessionOver {
                node: node.clone(),
                reason: "was relabelled and has no pods left, so it moves now".into(),
            });
        }
        let pods = renewed.doubted.iter().cloned();
        renewed
            .warnings
            .extend(self.registration.move_warning(joined, pods));
        Ok(())
    }

    /// None on a follower.
    pub fn time_left(&self, epoch: SessionEpoch) -> Option<TimeLeft> {
        self.sessions.left(epoch)
    }

    /// Other machines that use the node name of this boot.
    pub fn rivals(&self, speaks: &BootId) -> Vec<Rival> {
        self.sessions.rivals(speaks)
    }

    /// The finding's text, if a second machine has lately used the node's name.
    pub fn namesake(&self, node: NodeId) -> Option<String> {
        self.sessions.namesake(node)
    }

    /// How long sessions live.
    pub fn times(&self) -> Times {
        self.sessions.times()
    }

    /// Why the allocation's pod may still be running, as a clause; `None` if nothing suggests it. The agent's report outweighs Kubernetes'.
    pub fn sign_of_life(
        &self,
        row: &Allocation,
        node: &NodeName,
        session: Option<SessionEpoch>,
    ) -> Option<String> {
        let sessions = &self.sessions;
        if session.is_some_and(|epoch| sessions.sees(epoch, row.generation)) {
            return Some(format!(
                "the agent of node {node} reports that the pod's sandbox still exists"
            ));
        }
        if session.is_some_and(|epoch| sessions.misses(epoch, row.generation)) {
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
                if fact.uid == pod.uid.as_str() && node.is_said(&fact.node) && !fact.no_address =>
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
        let heard = self.sessions.extend(epoch);
        heard.map_err(|failure| self.with_leader_hint(failure))
    }

    fn with_leader_hint(&self, failure: Failure) -> Failure {
        match failure {
            Failure::NotLeader { .. } => self.reads.not_leader(),
            other => other,
        }
    }
}

fn opened(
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
        allocations: ledger.node_allocations(node).filter_map(row).collect(),
        strays: ledger.node_strays(node).cloned().collect(),
        block: block_orders(ledger, node),
        revision: ledger.revision(),
        lent: Lent::of(ledger, node, reserved),
    })
}

/// What a renewal is told, what its agent misses, and its node if that has joined by itself.
type Found = (Renewed, Vec<Arc<Allocation>>, Option<Joined>);

/// Whether the session is open, and what of that which the agent misses is still bound as it says.
fn renewed(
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
        let stray = ledger.node_strays(node).find(|row| *row.key == *key);
        let stray = stray.map(|row| Arc::new(row.allocation()));
        let row = stray.or_else(|| ledger.allocation(key).cloned())?;
        (row.generation == *generation && row.node == node).then_some(row)
    });
    let stored = ledger.node(node).map(|row| &row.fences.tunnelled);
    let mut changes = Vec::new();
    if stored != Some(&renewal.fences.tunnelled) && ledger.version() >= OWNERS {
        let change = FenceChange::Tunnelled(renewal.fences.tunnelled.clone());
        changes.push(Command::SetFence(SetFence { node, change }));
    }
    let renewed = Renewed {
        ended: ended(ledger, node, renewal.open.as_deref().unwrap_or_default()),
        revision: ledger.revision(),
        open_again: ledger.is_told_otherwise(session),
        lent: Lent::of(ledger, node, reserved),
        doubted: ledger.node_allocations(node).cloned().collect(),
        warnings: Vec::new(),
        eni_macs: eni_macs(ledger, node),
        expected_outside: crate::outside::expected(ledger, node),
        changes,
        block: block_orders(ledger, node),
        silent_nodes: Vec::new(),
    };
    Ok((renewed, missed.collect(), Joined::of(ledger, node)))
}

/// The commands that store the clones which the ledger lacks.
fn refusals(ledger: &Ledger, node: &NodeName, mut clones: Vec<BootId>) -> Vec<Command> {
    let session = ledger
        .node_named(node)
        .and_then(|node| ledger.open_session(node.id));
    let Some(session) = session.filter(|_| ledger.version() >= LOSSES) else {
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

/// Of these binds, those that are on the node no more.
fn ended(ledger: &Ledger, node: NodeId, open: &[Generation]) -> Vec<Generation> {
    if open.is_empty() {
        return Vec::new(); // most nodes fence nothing
    }
    let bound = ledger.node_allocations(node).map(|row| row.generation);
    let strays = ledger.node_strays(node).map(|row| row.generation());
    let bound: BTreeSet<Generation> = bound.chain(strays).collect();
    let ended = open.iter().filter(|one| !bound.contains(one));
    ended.copied().collect()
}
