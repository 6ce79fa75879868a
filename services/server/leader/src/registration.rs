//! Registers nodes. It ties a node to the machine of its first session, and refuses other machines that use its name.

mod agentless;
mod certificates;
mod joined;
mod joining;
mod machine_id;
mod moving;
mod pooled;
mod reimaged;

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
use berth_domain::version::MACHINES;
use berthd_allocator::hand_over::has_leases;
use berthd_allocator::machine::{Machine, Relation, Sighting};
use berthd_allocator::sessions::{Claimant, Contested, Former, Sessions};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// An agent's request to open or resume its session.
#[derive(Clone, Debug)]
pub struct Opening {
    pub principal: Principal,
    pub trace_id: Option<[u8; 16]>,
    /// None in clear text.
    pub certificate: Option<Arc<Certificate>>,
    /// The node's name, as registered.
    pub node: NodeName,
    /// The identity that the node was registered with, if the agent sends it.
    pub identity: Option<NodeIdentity>,
    /// The kernel's boot id.
    pub boot: BootId,
    /// Whether the agent can silence addresses.
    pub fences: bool,
    /// The agent fences the binds that it was sent at this revision; 0 = none.
    pub fenced: Revision,
    /// The agent is ending, and asks for a long lease.
    pub long_lease: bool,
    /// An identity that survives reboots, if the machine has one.
    pub machine: Option<NodeIdentity>,
    /// The boot before this one, as the machine remembers it.
    pub former: Former,
    /// Berth serves only secondary networks there.
    pub secondary_only: bool,
    /// The agent has not reported its pods since its last session, and would if a restored cluster asked.
    pub can_report: bool,
    /// See [`crate::guard::Standing::Ahead`].
    pub is_ahead: bool,
    /// How the node was registered, by its agent's word.
    pub remembered: Option<RegisterNode>,
}

/// The node that an opening names.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub node: Arc<Node>,
    pub last: Option<Arc<Session>>,
    /// Whether the last session is open.
    pub is_open: bool,
    /// The node has had no session since a recovery. That ends the sessions of living agents too, so it proves no silence.
    is_restored: bool,
    /// It has static addresses with fencing `lease`.
    has_leases: bool,
    /// It has no machine yet, and the one that asks can be it.
    finds_its_machine: bool,
    /// None = an administrator has registered it.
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

    /// What the node is to be known by. An agent of an older release names its machine's id first.
    pub(crate) fn new_identity(&self) -> Option<&NodeIdentity> {
        match self.former {
            Former::Unsaid => self.identity.as_ref(),
            // Its first session ties it: another node may get a copied machine's id meanwhile.
            _ => None,
        }
    }

    /// What this machine is to the node's, by what both say. A node that is known by its name takes any machine's own id.
    fn relation(&self, known: &Known) -> Relation {
        let node = &known.node;
        let is_comparable = |said: &&NodeIdentity| {
            let is_its_own =
                node.name.is_said(said.as_str()) || self.machine.as_ref() == Some(said);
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
    /// Finds the agent's node, and registers it if only Kubernetes knows it. Refuses an agent that may be on another machine.
    pub(crate) async fn identify(&self, opening: &Opening) -> Result<Known, Failure> {
        let mut known = match self.find_node(opening).await? {
            Some(known) => known,
            None => self.join_unknown(opening).await?,
        };
        let relation = opening.relation(&known);
        self.check_boot(&known, opening, relation)?;
        if known.last.is_none() {
            self.check_first_agent(&known.node, opening).await?;
        }
        let is_wiped = self.is_wiped(&known, opening);
        let is_wiped = is_wiped.map_err(|failure| self.or_locked_out(&known.node, failure))?;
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
            return Err(self.or_locked_out(&known.node, contest(&known.node, last, contested)));
        }
        match self.leave_if_relabelled(&known, opening).await? {
            Some(register) => self.join(opening, register).await,
            None => {
                let known = self.with_fallback(known, opening).await?;
                self.with_warm_target(known, opening).await
            }
        }
    }

    /// The last session, if it is of another boot that this one cannot follow now.
    fn contested<'a>(
        &self,
        known: &'a Known,
        opening: &Opening,
    ) -> Option<(&'a Session, Contested)> {
        let last = known
            .last
            .as_deref()
            .filter(|row| row.boot != opening.boot)?;
        let asked = (&last.boot, known.is_open.then_some(last.epoch));
        Some((
            last,
            self.sessions.follow(asked, &opening.claimant()).err()?,
        ))
    }

    /// A machine that waits for the old one's silence waits in vain if that one is locked out.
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

    /// A node that has joined a pool is the instance that Kubernetes says, whose id its agent need not know: it is the machine that had its last session, or of which
    /// Kubernetes hears under its name.
    fn is_its_instance(&self, known: &Known, opening: &Opening) -> bool {
        let node = &known.node;
        let remembers = |last: &Arc<Session>| {
            last.boot == opening.boot || opening.former.of(&last.boot).is_some()
        };
        let is_heard = || {
            let place = self.reads.facts().place(&node.name);
            place.is_some_and(|place| place.boot.as_ref() == Some(&opening.boot))
        };
        let is_instance = node.joined && node.pool.is_some();
        is_instance && (known.last.as_ref().is_none_or(remembers) || is_heard())
    }

    pub(crate) async fn find_node(&self, opening: &Opening) -> Result<Option<Known>, Failure> {
        let (name, machine) = (opening.node.clone(), opening.machine.clone());
        let known = self.reads.read(move |ledger| {
            let node = Arc::clone(ledger.node_named(&name)?);
            let is_free = |id: &NodeIdentity| ledger.node_identified(id).is_none();
            Some(Known {
                last: ledger.last_session(node.id).cloned(),
                is_open: ledger.open_session(node.id).is_some(),
                is_restored: ledger.session(node.id).is_none(),
                has_leases: has_leases(ledger, node.id),
                finds_its_machine: ledger.version() >= MACHINES
                    && node.is_known_by_name()
                    && machine.as_ref().is_some_and(is_free),
                joined: Joined::of(ledger, node.id),
                node,
            })
        });
        known.await
    }

    /// Stores the machine's identity at the node's first session. If that fails, the next opening tries again.
    pub(crate) async fn record_machine(&self, known: &Known, opening: &Opening) {
        if let Some(last) = known.last.as_ref().filter(|row| row.boot != opening.boot) {
            self.sessions.settle(&last.boot);
        }
        let Some(machine) = opening.machine.clone().filter(|_| known.finds_its_machine) else {
            return;
        };
        let register = RegisterNode {
            identity: machine,
            ..registration_of(&known.node)
        };
        let why = "recorded the node's machine ID when its agent first connected";
        if let Err(failure) = self.register(opening, register, why).await {
            tracing::info!(node = %known.node.name, %failure, "cannot record the node's machine ID yet; Berth tries again \
                when its agent next opens a session");
        }
    }
}

/// The command that leaves the node as it is.
fn registration_of(node: &Node) -> RegisterNode {
    RegisterNode {
        name: node.name.clone(),
        identity: node.identity.clone(),
        zone: node.zone.clone(),
        instance_type: node.instance_type.clone(),
        eni_slots: node.eni_slots,
        addresses_per_eni: node.addresses_per_eni,
        warm_target: node.warm_target,
        pool: node.pool,
        joined: node.joined,
    }
}

/// It says itself that it is another one. An agent that has several words for its machine tries the next one.
fn not_it(node: &Node) -> Failure {
    let (identity, advice) = (&node.identity, advice(node));
    Failure::Refused(Refusal::Invalid {
        field: "identity",
        reason: format!(
            "node {} is registered as {identity}, and this is another machine. {advice}",
            node.name
        ),
    })
}

/// In words that stay the same, for agents write each refusal into their logs once.
fn contest(node: &Node, last: &Session, contested: Contested) -> Failure {
    let (name, boot) = (&node.name, &last.boot);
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

/// What to do about two machines of one name.
fn advice(node: &Node) -> String {
    format!(
        "Give this machine its own node name (BERTH_NODE, by default the host name). If it replaces the other machine, and that one is \
         permanently gone, run: {}",
        replacement(node)
    )
}

/// The command that makes room for another machine under a node's name.
fn replacement(node: &Node) -> String {
    let (name, zone) = (&node.name, &node.zone);
    let remove = format!("berthctl node remove {name} --confirmed-dead");
    if node.joined {
        // It joins by itself then.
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
