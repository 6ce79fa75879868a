//! Handles the report of running pods that each node sends after a recovery, so that the ledger
//! regains the allocations it has lost.

use super::NodeSessions;
use super::node_network::endpoint_change;
use berth_domain::Ledger;
use berth_domain::apply::LIVE_MAX;
use berth_domain::command::{Command, ConfirmNode, Live, Word};
use berth_domain::id::{
    AttachmentKey, BootId, ClusterName, NodeId, NodeIdentity, NodeName, Principal,
};
use berth_domain::outcome::{Answer, Outcome, Refusal};
use berth_domain::row::{Allocation, Node, NodeEndpoint, Policy, UNKNOWN_NODES};
use berthd_allocator::request::{AddressRequest, Interface, Part, Pod, Source};
use berthd_facts::Lookup;
use berthd_facts::annotations::Link;
use berthd_replica::failure::Failure;
use berthd_replica::request::proposal;
use berthd_replica::versions::server_proposal;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After a restore, the leader needs the operator's data about the pods that a node reports. This
/// is how long it waits for that data. The operator finds the restored servers at about the same
/// time as the agents do. The wait must be shorter than the agent's timeout of 5 s.
const FACTS_WITHIN: Duration = Duration::from_secs(3);
/// How often to check whether the operator's report has arrived.
const FACTS_POLL: Duration = Duration::from_millis(100);

/// A node's report of all sandboxes and addresses on it, sent after a recovery.
#[derive(Clone, Debug)]
pub struct Report {
    pub principal: Principal,
    pub trace_id: Option<[u8; 16]>,
    /// The name under which the node is registered.
    pub node: NodeName,
    /// The identity under which the node was registered, if the agent sends one.
    pub identity: Option<NodeIdentity>,
    /// The running sandboxes that the agent has records of.
    pub live: Vec<Live>,
    /// The sandboxes and addresses on the node that the agent has no record of.
    pub unrecorded: Unrecorded,
    /// The addresses at which other nodes reach this node. `None` leaves the stored endpoint
    /// unchanged.
    pub endpoint: Option<NodeEndpoint>,
    /// True if the node has seen changes that the ledger lacks. See
    /// [`crate::guard::PositionStatus::Ahead`].
    pub is_ahead: bool,
}

/// The sandboxes and addresses on a node that its agent has no record of. They belong to containers
/// of other plugins, or to pods that got their addresses without the agent. If the agent's state
/// was lost, all of the node's pods are here.
#[derive(Clone, Debug, Default)]
pub struct Unrecorded {
    /// Sandboxes that the agent has reconstructed from their network interfaces. The interfaces do
    /// not show which cluster a sandbox belongs to.
    pub links: Vec<Live>,
    /// All other addresses that the agent has found in the node's network namespaces.
    pub addresses: BTreeSet<IpAddr>,
    /// Set to the current boot ID if the agent cannot inspect the network namespaces. Any
    /// allocation of this boot may then still be running.
    pub anything_of: Option<BootId>,
}

impl Unrecorded {
    fn may_include(&self, row: &Allocation) -> bool {
        let is_of = |boot: &BootId| row.boot == *boot || row.boot.as_str().is_empty();
        self.anything_of.as_ref().is_some_and(is_of)
            || row
                .addresses
                .iter()
                .any(|address| self.addresses.contains(address))
    }
}

impl Report {
    /// Returns all sandboxes that may be running on the node. Details that the report lacks are
    /// filled in from the restored ledger. `cluster` is the node's Kubernetes cluster, if an
    /// operator has reported it.
    fn sandboxes(self, ledger: &Ledger, node: NodeId, cluster: Option<ClusterName>) -> Vec<Live> {
        let mut all = self.live;
        let any = || {
            ledger
                .node_allocations(node)
                .next()
                .or_else(|| ledger.allocations_unordered().next())
        };
        let cluster = cluster.or_else(|| any().map(|row| row.key.cluster.clone()));
        for mut live in self.unrecorded.links.iter().cloned() {
            let known = ledger
                .node_allocations(node)
                .find(|row| is_same_link(&row.key, &live.key))
                .map(|row| row.key.cluster.clone());
            live.key.cluster = known
                .or_else(|| cluster.clone())
                .unwrap_or(live.key.cluster);
            all.push(live);
        }
        for row in ledger
            .node_allocations(node)
            .filter(|row| self.unrecorded.may_include(row))
        {
            let replaces = |live: &Live| {
                live.key == *row.key || live.addresses.iter().any(|at| row.addresses.contains(at))
            };
            if !all.iter().any(replaces) {
                all.push(Live::from(&**row));
            }
        }
        for live in &mut all {
            if let Some(bind) = &mut live.bind
                && let Some(claim) = bind
                    .claim
                    .as_ref()
                    .and_then(|name| ledger.claim_named(name))
            {
                bind.policy = claim.policy;
            }
        }
        all
    }
}

fn is_same_link(key: &AttachmentKey, other: &AttachmentKey) -> bool {
    key.container == other.container && key.interface == other.interface
}

impl NodeSessions {
    /// Commits a node's report of its running pods after a recovery. Refuses the report if it comes
    /// from a different machine than the registered one.
    pub async fn report_node(&self, mut report: Report) -> Result<Answer, Failure> {
        self.reads.require_leader()?;
        self.find_policies(&mut report.live).await?;
        let principal = report.principal.clone();
        let trace_id = report.trace_id;
        let cluster = self.reads.facts().policy_cluster_of(report.node.as_str());
        let name = report.node.clone();
        let unrecorded = Vec::from_iter(report.unrecorded.addresses.clone());
        let read = self.reads.read(move |ledger| {
            let node = registered(ledger, &report.node, report.identity.as_ref())?;
            let endpoint = endpoint_change(ledger, node, report.endpoint.as_ref(), &[]);
            let is_outvoted = report.is_ahead && !ledger.accepts_late_report(node);
            let word = Word::Report;
            let live = report.sandboxes(ledger, node, cluster);
            Ok::<_, Failure>((endpoint, ConfirmNode { node, word, live }, is_outvoted))
        });
        let (endpoint, confirm, is_outvoted) = read.await??;
        self.auditor
            .withhold_unrecorded(name.clone(), unrecorded)
            .await;
        // Store the node's endpoint before its pods, so that other nodes never learn of pods on a
        // node that they cannot reach.
        if let Some(command) = endpoint {
            self.admission
                .propose(proposal(&principal, None, None, command))
                .await?;
        }
        let propose = |confirm| {
            let command = Command::ConfirmNode(confirm);
            self.admission
                .propose(proposal(&principal, trace_id, None, command))
        };
        if is_outvoted && !confirm.live.is_empty() {
            tracing::warn!(node = %name, "this node alone has seen changes that the ledger lacks; its pods keep the addresses that \
                are free, and `berthctl check` reports the others");
            let each = confirm.live.iter().take(LIVE_MAX).map(|live| ConfirmNode {
                node: confirm.node,
                word: Word::Outvoted,
                live: vec![live.clone()],
            });
            for single_report in Vec::from_iter(each) {
                propose(single_report).await?;
            }
        }
        let mut answer = propose(confirm).await?;
        let guard = Arc::clone(&self.guard);
        if let Ok(Outcome::Confirmed { waiting, .. }) = &mut answer.result
            && *waiting == 1
            && self
                .reads
                .read_stale(move |ledger, _| guard.has_all_reports(ledger))
                .await
                .unwrap_or(false)
        {
            let no_others = Command::ConfirmNode(ConfirmNode {
                node: UNKNOWN_NODES,
                word: Word::Admin,
                live: Vec::new(),
            });
            let reason = "as many nodes have reported as the agents remember";
            // Ignore a failure here. Either the agent reports again, or the recovery ends when its
            // time limit is reached.
            if self
                .admission
                .propose(server_proposal(reason, no_others))
                .await
                .is_ok()
            {
                *waiting = 0;
            }
        }
        Ok(answer)
    }

    /// Refuses to open a session if the node must first report its pods for a recovery.
    ///
    /// A new session sends the agent the ledger's list of the node's allocations. If that came
    /// first, the agent would forget the pods that the ledger has lost.
    pub(super) async fn ask_for_report(&self, node: &Node, is_ahead: bool) -> Result<(), Failure> {
        let id = node.id;
        let awaits_this_node = Refusal::Recovering {
            waiting: 1,
            first: node.name.to_string(),
        };
        // A stale read is enough, because the caller has just read the node with a linearizable
        // read.
        let refusal = self.reads.read_stale(move |ledger, _| {
            match ledger.recovery().filter(|row| row.is_open()) {
                Some(open) => Some(open.refusal(|id| Some(ledger.node(id)?.name.clone()))),
                None => (is_ahead || ledger.accepts_late_report(id)).then_some(awaits_this_node),
            }
        });
        refusal.await?.map_or(Ok(()), |refusal| Err(refusal.into()))
    }

    /// Fills in the release policies of the reported claims from their pods' annotations, because
    /// an agent does not know these policies. Waits up to `FACTS_WITHIN` for the operator to report
    /// the pods.
    async fn find_policies(&self, all: &mut [Live]) -> Result<(), Failure> {
        let deadline = Instant::now() + FACTS_WITHIN;
        for Live { key, pod, bind, .. } in all {
            let Some(bind) = bind.as_mut().filter(|bind| bind.claim.is_some()) else {
                continue;
            };
            let lookup_pod = || {
                self.reads
                    .pod_facts(&key.cluster, &pod.namespace, &pod.name)
            };
            while matches!(lookup_pod(), Lookup::Missing(_)) && Instant::now() < deadline {
                sleep(FACTS_POLL).await;
            }
            let Lookup::Known(fact, _) = lookup_pod() else {
                continue;
            };
            let pod = Pod::with_fact(
                &key.cluster,
                &pod.namespace,
                &pod.name,
                fact,
                self.reads.facts(),
            );
            let key = key.clone();
            let annotated = self
                .reads
                .read_stale(move |ledger, _| annotated_policy(ledger, &pod, &key));
            bind.policy = annotated.await?.unwrap_or(bind.policy);
        }
        Ok(())
    }
}

/// Returns the release policy that the pod's annotation sets.
///
/// A policy from a PodNetworking rule is ignored, because the restored rules may be out of date.
/// The leader applies the rule's policy to the claim later.
fn annotated_policy(ledger: &Ledger, pod: &Pod, key: &AttachmentKey) -> Option<Policy> {
    let request = AddressRequest::of(pod, &Interface::named(Link::from_attachment(key)), ledger);
    match request.asked.policy {
        Part::Set(policy, Source::Annotation(_)) => Some(policy),
        _ => None,
    }
}

pub(super) fn registered(
    ledger: &Ledger,
    name: &NodeName,
    identity: Option<&NodeIdentity>,
) -> Result<NodeId, Failure> {
    let row = ledger.node_named(name).ok_or_else(|| Refusal::NotFound {
        what: "node",
        name: name.to_string(),
    })?;
    match identity {
        // Check the identity only if the node is already tied to a machine. That tie is made when a
        // session is opened, and the node's report comes first. So accept the report from any
        // machine that could open the session.
        Some(reported) if *reported != row.identity && row.names_its_machine() => {
            let known = &row.identity;
            Err(Failure::Refused(Refusal::Invalid {
                field: "identity",
                reason: format!(
                    "node {name} is registered as {known}, and this is another machine; register the new machine first \
                     (if the old one is permanently gone, begin with `berthctl node remove {name} --confirmed-dead`)"
                ),
            }))
        }
        _ => Ok(row.id),
    }
}
