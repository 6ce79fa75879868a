//! Registers nodes. A node is tied to the machine that opens its first session, and other machines
//! that use the same node name are refused.

mod agentless;
mod boots;
mod certificates;
mod joined;
mod joining;
mod machine_id;
mod moving;
mod pooled;
mod reimaged;

pub use boots::{BootCall, BootNote};
pub use certificates::CertificateNote;
pub(crate) use joined::Joined;
pub(crate) use reimaged::uid_change;

use crate::admission::AdmissionGate;
use crate::cloud::CloudQueries;
use crate::reads::Reads;
use berth_domain::command::RegisterNode;
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Certificate, Node, Session};
use berthd_allocator::hand_over::has_leases;
use berthd_allocator::machine::{Machine, Relation, Sighting};
use berthd_allocator::sessions::{Claimant, Contested, Former, Sessions};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// An agent's request to open or resume its node's session.
#[derive(Clone, Debug)]
pub struct Opening {
    pub principal: Principal,
    pub trace_id: Option<[u8; 16]>,
    /// The client certificate of the agent's connection. `None` if the connection does not use TLS.
    pub certificate: Option<Arc<Certificate>>,
    /// The name under which the node is registered.
    pub node: NodeName,
    /// The identity under which the node was registered, if the agent sends one.
    pub identity: Option<NodeIdentity>,
    /// The boot ID of the node's kernel, which changes with every reboot.
    pub boot: BootId,
    /// True if the agent can block its pods' addresses when its session expires. This is called
    /// fencing.
    pub fences: bool,
    /// The ledger revision up to which the agent knows its node's allocations, and would block
    /// their addresses if its session expired. 0 if it has received none.
    pub fenced: Revision,
    /// True if the agent is shutting down and asks for a session with a longer lifetime.
    pub long_lease: bool,
    /// An ID of the machine that stays the same across reboots, if it has one.
    pub machine: Option<NodeIdentity>,
    /// What the machine remembers about its previous boot.
    pub former: Former,
    /// True if Berth serves only secondary networks on this node.
    pub secondary_only: bool,
    /// True if the agent can report its pods to a cluster that was restored from a backup, and has
    /// not sent that report since its last session.
    pub can_report: bool,
    /// True if the node has seen changes that are missing from the ledger, because the servers have
    /// lost data. See [`crate::guard::PositionStatus::Ahead`].
    pub is_ahead: bool,
    /// The node's registration as its agent remembers it. It is used to register the node again if
    /// the ledger has lost it.
    pub saved_registration: Option<RegisterNode>,
}

/// The ledger's data about a node whose agent wants to open a session.
#[derive(Clone, Debug)]
pub(crate) struct KnownNode {
    pub node: Arc<Node>,
    pub last: Option<Arc<Session>>,
    /// True if the node's most recent session is still open.
    pub is_open: bool,
    /// True if the node has had no session since a recovery. Its agent may still be running,
    /// because a recovery closes all sessions, even those of running agents.
    is_restored: bool,
    /// True if the node has static addresses that its agent must block when its session expires
    /// (fencing mode `lease`).
    has_leases: bool,
    /// True if the node is so far identified only by its name, and the calling machine's ID can
    /// become its identity.
    can_record_machine_id: bool,
    /// The details of the node's automatic registration, or `None` if an administrator registered
    /// it.
    pub joined: Option<Joined>,
}

// === impl Opening ===

impl Opening {
    fn claimant(&self) -> Claimant {
        Claimant {
            boot: self.boot.clone(),
            identity: self.machine.clone().or_else(|| self.identity.clone()),
            former: self.former.clone(),
        }
    }

    /// Compares the calling machine with the machine that the node is registered to, by their
    /// identities and boot IDs. If the node is identified only by its name, any machine ID is
    /// acceptable.
    fn relation(&self, known: &KnownNode) -> Relation {
        let node = &known.node;
        let is_comparable = |reported: &&NodeIdentity| {
            let is_its_own = node.name.matches_lenient(reported.as_str())
                || self.machine.as_ref() == Some(reported);
            !(node.is_known_by_name() && is_its_own)
        };
        let identity = self.identity.as_ref().filter(is_comparable);
        Machine::of_agent(node, known.last.as_deref()).compare(Sighting {
            machine: identity.map_or("", NodeIdentity::as_str),
            boot: self.boot.as_str(),
        })
    }
}

pub struct Registration {
    pub(crate) reads: Reads,
    pub(crate) admission: Arc<AdmissionGate>,
    pub(crate) cloud: Arc<CloudQueries>,
    pub(crate) sessions: Sessions,
}

impl Registration {
    /// Returns the agent's node, and first registers it if it exists only in Kubernetes. Refuses
    /// the agent if it may be running on a different machine than the registered one.
    pub(crate) async fn identify(&self, opening: &Opening) -> Result<KnownNode, Failure> {
        let mut known = match self.find_node(opening).await? {
            Some(known) => known,
            None => self.join_unknown(opening).await?,
        };
        let relation = opening.relation(&known);
        self.check_boot(&known, opening, relation)?;
        if known.last.is_none() {
            self.check_first_agent(&known.node, opening).await?;
        }
        let is_wiped = self
            .is_wiped(&known, opening)
            .map_err(|failure| self.or_locked_out(&known.node, failure))?;
        let is_another = matches!(
            relation,
            Relation::OtherMachine | Relation::SharesKernel | Relation::Namesake
        );
        if is_another && !self.is_its_instance(&known, opening) {
            let is_reimaged = self.is_reimaged(&known.node, opening).await;
            if is_reimaged.map_err(|failure| self.or_locked_out(&known.node, failure))? {
                let register = self.registration_from_facts(opening, None).await?;
                let why = "replaced by a new machine with the same name: the old Node and its pods were deleted, and its agent's session expired";
                self.leave(opening, &known.node, true, why).await?;
                return self.join(opening, register).await;
            }
            known = self.with_new_machine_id(known, opening, is_wiped).await?;
        }
        if let Some((last, contested)) = self.contested(&known, opening) {
            return Err(self.or_locked_out(
                &known.node,
                name_conflict_error(&known.node, last, contested),
            ));
        }
        match self.leave_if_relabelled(&known, opening).await? {
            Some(register) => self.join(opening, register).await,
            None => {
                let known = self.with_fallback(known, opening).await?;
                self.with_warm_target(known, opening).await
            }
        }
    }

    /// Checks whether the caller must be refused because the node's last session belongs to a
    /// different boot ID, which may still be running. If so, returns that session and how long the
    /// caller is refused.
    fn contested<'a>(
        &self,
        known: &'a KnownNode,
        opening: &Opening,
    ) -> Option<(&'a Session, Contested)> {
        let last = known
            .last
            .as_deref()
            .filter(|row| row.boot != opening.boot)?;
        let session = known.is_open.then_some(last.epoch);
        Some((
            last,
            self.sessions
                .check_takeover(&last.boot, session, &opening.claimant())
                .err()?,
        ))
    }

    /// Replaces an `AnotherMachine` error with a more helpful one if the node's last certificate is
    /// no longer valid.
    ///
    /// The original error says that Berth waits for the old machine to stop calling. But without a
    /// valid certificate, that machine cannot call at all, so its silence does not prove that it
    /// has stopped.
    fn or_locked_out(&self, node: &Node, failure: Failure) -> Failure {
        let waits = matches!(failure, Failure::AnotherMachine { .. });
        if !waits || !self.sessions.is_locked_out(node.id) {
            return failure;
        }
        let name = &node.name;
        let why = format!(
            "the last certificate of node {name} is revoked, has expired or is not valid yet, so Berth cannot tell whether its previous machine still runs; \
             if this is the same machine, it is accepted shortly; if it is a replacement, run `berthctl node remove {name} \
             --confirmed-dead`"
        );
        Failure::AnotherMachine { why }
    }

    /// Returns true if the caller is the cloud instance behind a node that joined a pool
    /// automatically.
    ///
    /// The agent may not know its instance ID, so that ID is not compared. It is enough that one of
    /// these holds:
    /// - The node has had no session yet.
    /// - The caller's machine had the node's last session.
    /// - The Kubernetes Node shows the caller's boot ID.
    fn is_its_instance(&self, known: &KnownNode, opening: &Opening) -> bool {
        let node = &known.node;
        let remembers = |last: &Arc<Session>| {
            last.boot == opening.boot || opening.former.of(&last.boot).is_some()
        };
        let is_reported_by_kubelet = || {
            let place = self.reads.facts().node_registration_details(&node.name);
            place.is_some_and(|place| place.boot.as_ref() == Some(&opening.boot))
        };
        let is_instance = node.joined && node.pool.is_some();
        is_instance && (known.last.as_ref().is_none_or(remembers) || is_reported_by_kubelet())
    }

    pub(crate) async fn find_node(&self, opening: &Opening) -> Result<Option<KnownNode>, Failure> {
        let name = opening.node.clone();
        let machine = opening.machine.clone();
        let known = self.reads.read(move |ledger| {
            let node = Arc::clone(ledger.node_named(&name)?);
            let is_free = |id: &NodeIdentity| ledger.node_identified(id).is_none();
            Some(KnownNode {
                last: ledger.last_session(node.id).cloned(),
                is_open: ledger.open_session(node.id).is_some(),
                is_restored: ledger.session(node.id).is_none(),
                has_leases: has_leases(ledger, node.id),
                can_record_machine_id: node.is_known_by_name()
                    && machine.as_ref().is_some_and(is_free),
                joined: Joined::of(ledger, node.id),
                node,
            })
        });
        known.await
    }

    /// Stores the machine ID as the node's identity, if the node is so far identified only by its
    /// name. If that fails, it is tried again when the agent next opens a session.
    pub(crate) async fn record_machine(&self, known: &KnownNode, opening: &Opening) {
        if let Some(last) = known.last.as_ref().filter(|row| row.boot != opening.boot) {
            self.sessions.forget_rivals(&last.boot);
        }
        let Some(machine) = opening
            .machine
            .clone()
            .filter(|_| known.can_record_machine_id)
        else {
            return;
        };
        let register = RegisterNode {
            identity: machine,
            ..RegisterNode::from(&*known.node)
        };
        let why = "recorded the node's machine ID when its agent first connected";
        if let Err(failure) = self.register(opening, register, why).await {
            tracing::info!(node = %known.node.name, %failure, "cannot record the node's machine ID yet; Berth tries again \
                when its agent next opens a session");
        }
    }
}

/// Returns the error for a caller whose identity differs from the one that the node is registered
/// with. An agent that has several IDs for its machine then tries the next one.
fn identity_mismatch_error(node: &Node) -> Failure {
    let identity = &node.identity;
    let advice = advice(node);
    Failure::Refused(Refusal::Invalid {
        field: "identity",
        reason: format!(
            "node {} is registered as {identity}, and this is another machine. {advice}",
            node.name
        ),
    })
}

/// Returns the error for a caller whose node name is in use under another boot ID. The text must
/// stay the same between retries, because agents log each distinct refusal once.
fn name_conflict_error(node: &Node, last: &Session, contested: Contested) -> Failure {
    let name = &node.name;
    let boot = &last.boot;
    let why = match contested {
        Contested::ForEver => format!(
            "another machine is already running as node {name} (boot ID {boot}). {}",
            advice(node)
        ),
        Contested::For(silence_ms) => format!(
            "node {name} was just active with another boot ID ({boot}); if this machine has rebooted, it is accepted after {} s without \
             requests from the old boot ID; otherwise two machines use the same node name",
            silence_ms.div_ceil(1_000)
        ),
    };
    Failure::AnotherMachine { why }
}

/// Returns advice for the user on what to do if two machines use the same node name.
fn advice(node: &Node) -> String {
    format!(
        "Give this machine its own node name (BERTH_NODE, by default the host name). If it replaces the other machine, and that one is \
         permanently gone, run: {}",
        replacement_command(node)
    )
}

/// Returns the shell command with which a user frees the node's name for a replacement machine.
fn replacement_command(node: &Node) -> String {
    let name = &node.name;
    let zone = &node.zone;
    let remove = format!("berthctl node remove {name} --confirmed-dead");
    if node.joined {
        // The node registered automatically, so it is enough to remove it. The new machine will
        // register automatically too.
        return match node.uid {
            Some(_) => format!(
                "`kubectl delete node {name}` and restart this machine's kubelet, or run `{remove}`"
            ),
            None => remove,
        };
    }
    let mut command = format!("{remove} && berthctl node register {name} --zone {zone}");
    if node.warm_target > 0 {
        command += &format!(" --warm-target {}", node.warm_target);
    }
    if node.pool.is_some() {
        let instance_type = &node.instance_type;
        command += &format!(" --identity INSTANCE --instance-type {instance_type} --pool POOL");
    }
    command
}
