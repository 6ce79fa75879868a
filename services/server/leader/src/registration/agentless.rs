//! Handles nodes without an agent, where the CNI plugin calls the servers directly.
//!
//! Such a node never opens a session, so it is registered on its first ADD instead. When its labels
//! change, the leader moves it to its new zone or pool.

use super::certificates::recorded_certificate;
use super::joined::Joined;
use super::joining::{unregistered, warm_target};
use super::{KnownNode, Opening, Registration};
use crate::admission::DEADLINE_MS_MIN;
use berth_domain::Ledger;
use berth_domain::command::RegisterNode;
use berth_domain::id::{BootId, NodeName, Principal, Revision, Zone};
use berth_domain::row::Node;
use berthd_allocator::sessions::Former;
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Registration must give up this long before the ADD's deadline, so that its error still reaches
/// the caller in time.
const ANSWER_MARGIN_MS: u64 = 500;

impl Registration {
    /// Returns true if this ADD failed only because its node has no agent and has not been
    /// registered automatically yet.
    pub fn is_first_add(&self, request: &Allocate, failure: &Failure) -> bool {
        matches!(failure, Failure::Missing { what: "node", .. })
            && request.session.is_none()
            && !self.reads.facts().clusters_with_source().is_empty()
    }

    /// Registers the ADD's node with the settings from its Kubernetes Node object. Returns the time
    /// left until the ADD's deadline, in milliseconds.
    pub async fn join_at_add(&self, request: &Allocate) -> Result<u64, Failure> {
        let began = Instant::now();
        let limit = Duration::from_millis(request.deadline_ms.saturating_sub(ANSWER_MARGIN_MS));
        let joined = timeout(limit, self.try_join(request))
            .await
            .unwrap_or_else(|_| {
                let reason = format!("node {} is being registered; try again", request.node);
                Err(Failure::Unavailable { reason })
            });
        let facts = self.reads.facts();
        if facts.node_registration_details(&request.node).is_some() {
            facts.record_node_refusal(&request.node, joined.as_ref().err());
        }
        joined.inspect_err(|why| facts.record_refusal(&request.key.cluster, &request.pod, why))?;
        let spent_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let left_ms = request.deadline_ms.saturating_sub(spent_ms);
        Ok(left_ms.max(DEADLINE_MS_MIN))
    }

    async fn try_join(&self, request: &Allocate) -> Result<(), Failure> {
        let name = &request.node;
        if self.reads.facts().node_registration_details(name).is_none() {
            let why = format!(
                "berth-operator reports no Node of that name yet; use the name that `kubectl get nodes` shows or, for a machine \
                 outside Kubernetes, run `berthctl node register {name} --zone ZONE`"
            );
            return Err(unregistered(name, why));
        }
        let mut opening = Opening {
            principal: request.principal.clone(),
            trace_id: request.trace_id,
            secondary_only: request.definition.is_some(),
            ..self.on_behalf_of(name)
        };
        if !request.boot.as_str().is_empty() {
            opening.boot = request.boot.clone();
        }
        let register = self.agentless_registration(&opening).await?;
        // Another ADD, an agent or an administrator may have registered the node in the meantime.
        // Keep that registration.
        if self.find_node(&opening).await?.is_some() {
            return Ok(());
        }
        let why = "registered automatically: the Node exists in Kubernetes, and its plugin has asked for an address";
        if let Err(failure) = self.register(&opening, register, why).await {
            return self.find_node(&opening).await?.map(drop).ok_or(failure);
        }
        tracing::info!(node = %name, "registered a Kubernetes node without an agent");
        Ok(())
    }

    /// Returns the zone in which the node's first ADD would register it, without changing anything.
    pub async fn zone_at_first_add(&self, node: &NodeName) -> Result<Zone, Failure> {
        let opening = self.on_behalf_of(node);
        Ok(self.agentless_registration(&opening).await?.zone)
    }

    /// Builds the registration for a node without an agent. The node gets no warm (pre-allocated)
    /// addresses. Their purpose is to let an agent start pods while the servers have no leader.
    async fn agentless_registration(&self, opening: &Opening) -> Result<RegisterNode, Failure> {
        Ok(RegisterNode {
            warm_target: 0,
            ..self.registration_from_facts(opening, None).await?
        })
    }

    /// Gives a node warm (pre-allocated) addresses when its first agent connects.
    ///
    /// A node that was registered by an ADD, before it had an agent, has none. It now gets as many
    /// as if the agent had registered it.
    pub(super) async fn with_warm_target(
        &self,
        known: KnownNode,
        opening: &Opening,
    ) -> Result<KnownNode, Failure> {
        let node = Arc::clone(&known.node);
        let is_first_session = node.joined && known.last.is_none();
        if !is_first_session
            || node.pool.is_some()
            || node.warm_target > 0
            || opening.secondary_only
        {
            return Ok(known);
        }
        let register = self
            .reads
            .read(move |ledger| RegisterNode {
                warm_target: warm_target(ledger, &node.zone, &node.name),
                ..RegisterNode::from(&*node)
            })
            .await?;
        if register.warm_target == 0 {
            return Ok(known);
        }
        let why = "the node has an agent now, so it keeps addresses warm";
        self.register(opening, register, why).await?;
        Ok(self.find_node(opening).await?.unwrap_or(known))
    }

    /// Moves a node without an agent to another zone or pool when necessary. That is when its
    /// labels have changed and it is ready to move, or when its zone no longer has a vSwitch.
    ///
    /// A node with an agent is moved when the agent opens a session.
    pub(super) async fn follow_labels(
        &self,
        ledger: &Ledger,
        joined: &Joined,
    ) -> Result<(), Failure> {
        if self.is_ready_to_move(joined) {
            return self.move_agentless(ledger, &joined.node).await;
        }
        if joined.fallback().is_some() {
            let opening = self.on_behalf_of(&joined.node.name);
            if let Some(known) = self.find_node(&opening).await? {
                self.with_fallback(known, &opening).await?;
            }
        }
        Ok(())
    }

    /// Moves a node without an agent by removing it and registering it again. If the leader changes
    /// between these two steps, the node's next ADD registers it.
    async fn move_agentless(&self, ledger: &Ledger, node: &Node) -> Result<(), Failure> {
        let opening = Opening {
            certificate: recorded_certificate(ledger, node).cloned().map(Arc::new),
            ..self.on_behalf_of(&node.name)
        };
        let register = self.agentless_registration(&opening).await?;
        let why = "the node has no pods left, and registers again with its Node's current zone, pool and instance";
        self.leave(&opening, node, false, why).await?;
        self.register(&opening, register, why).await
    }

    /// Builds the request that an agent would send to open a session, for a node that has no agent.
    /// The boot ID comes from the Kubernetes Node object.
    pub(super) fn on_behalf_of(&self, node: &NodeName) -> Opening {
        let boot = self
            .reads
            .facts()
            .node_registration_details(node)
            .and_then(|place| place.boot);
        Opening {
            // The name is a short constant, so it is always valid.
            principal: Principal::new("berthd/housekeeping").expect("plain"),
            trace_id: None,
            certificate: None,
            node: node.clone(),
            identity: None,
            // A node without an agent may have no known boot ID. An empty boot ID is always valid.
            boot: boot.unwrap_or_else(|| BootId::new("").expect("allowed")),
            fences: false,
            fenced: Revision(0),
            machine: None,
            former: Former::Unreported,
            secondary_only: false,
            can_report: false,
            is_ahead: false,
            saved_registration: None,
            long_lease: false,
        }
    }
}
