//! Collects the findings about pods, nodes and NetworkPolicies, for which only the leader has the
//! data. They are published as Kubernetes events.

use crate::departures::hide_if_node_left;
use crate::finding::{Finding, Subject};
use crate::mismatches::Mismatch;
use crate::outside::OutsideView;
use crate::workloads::Workloads;
use crate::{agents, audit, claims, gateways};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{ClaimIdentity, ClaimName};
use berth_domain::row::Node;
use berthd_facts::{Facts, Lookup, PodFact, Waiting};
use berthd_leader::wall_clock::now_wall_ms;
use berthd_leader::{Backend, outside, scheduling};
use berthd_replica::failure::Failure;
use berthd_watch::network_policy::NetworkPolicies;
use std::sync::Arc;

/// Returns the findings about the objects of all clusters. The caller must attach their
/// acknowledgements.
pub(crate) async fn list(
    backend: &Backend,
    policies: &NetworkPolicies,
    mismatches: Vec<Mismatch>,
) -> Result<Vec<Finding>, Failure> {
    let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
    let changed = changed_in_cloud(&ledger, backend).await;
    let of_policies = policies.troubles().await?;
    let unschedulable = scheduling::unschedulable(backend).await?;
    let facts = backend.reads.facts().clone();
    let backend = backend.clone();
    let found = tokio::task::spawn_blocking(move || {
        let mut found = audit::findings(&ledger, &backend);
        found.extend(nodes(&ledger, &backend));
        found.extend(agents::findings(&ledger, &backend));
        found.extend(gateways::findings(&ledger, &backend));
        found.extend(changed);
        if outside::is_used(&ledger) {
            let view = OutsideView::new(&ledger, &backend.sessions.sessions);
            found.extend(view.findings());
            found.extend(view.probe_findings());
            found.extend(view.range_findings());
        }
        for waiting in facts.waiting() {
            found.extend(of_waiting(&ledger, &facts, &waiting));
        }
        found.extend(unschedulable.into_iter().map(|unserved| {
            let subject = Subject::pod(
                &unserved.pod.cluster,
                &unserved.pod.namespace,
                &unserved.pod.name,
            );
            Finding::new(Reason::NoNodeCanServe, subject, unserved.message)
        }));
        found.extend(crate::declared::findings(&facts));
        found.extend(crate::egress::findings(&ledger, &backend));
        found.extend(crate::operator::findings(&facts));
        let blocked = crate::moving::blocked_nodes(&ledger, &backend);
        found.extend(crate::pod_network::findings(&ledger, &facts, &blocked));
        found.extend(crate::named::findings(&ledger, &backend));
        found.extend(crate::rollouts::findings(&ledger, &facts));
        found.extend(crate::side_effects::findings(&ledger, &facts));
        found.extend(ipam_claims(&ledger, &facts));
        found.extend(claims::with_pod(&ledger, &facts));
        found.extend(Workloads::new(&ledger, &facts, now_wall_ms()).findings());
        found.extend(
            mismatches
                .iter()
                .map(|mismatch| of_mismatch(&facts, mismatch)),
        );
        found.extend(of_policies.into_iter().map(Finding::from));
        let shown = found
            .into_iter()
            .filter_map(|finding| hide_if_node_left(&ledger, &facts, finding));
        shown.collect()
    });
    found.await.map_err(|_| Failure::Unavailable {
        reason: "the server was interrupted while checking pods for address problems; try again"
            .into(),
    })
}

/// Reports the pods whose address, ENI or vSwitch was changed in the cloud outside Berth, and the
/// leader's other problems with the cloud.
async fn changed_in_cloud(ledger: &Ledger, backend: &Backend) -> Vec<Finding> {
    let observed = backend.cloud.status().await.ok().flatten();
    let Some(observed) = observed else {
        return Vec::new();
    };
    let notices = crate::cloud::findings(ledger, &observed);
    let harms = observed.harms.into_iter();
    let current =
        harms.filter(|harm| ledger.allocation(&harm.allocation.key) == Some(&harm.allocation));
    // Skip nodes that are being removed, because their ENIs disappear together with the machine.
    let is_staying = |node: &Arc<Node>| {
        backend
            .reads
            .facts()
            .departure(ledger, node.name.as_str())
            .is_none()
    };
    current
        .filter(|harm| ledger.node(harm.allocation.node).is_some_and(is_staying))
        .map(|harm| {
            Finding::new(
                Reason::ChangedInCloud,
                Subject::holder(&harm.allocation),
                harm.message,
            )
        })
        .chain(notices)
        .collect()
}

fn nodes(ledger: &Ledger, backend: &Backend) -> Vec<Finding> {
    let facts = backend.reads.facts();
    let of_node = |name: &str, reason, message| Finding::new(reason, Subject::node(name), message);
    // Report a node as unknown only if the operator has sent a report since the node was refused.
    // Until then, a new machine's Node object may simply not have been reported yet.
    let refused = facts
        .refused_nodes()
        .into_iter()
        .filter(|(_, wait)| {
            wait.reason != Some(Reason::UnknownNode) || !facts.any_may_predate(wait.since_ms)
        })
        .filter_map(|(name, wait)| Some(of_node(name.as_str(), wait.reason?, wait.why)));
    let moved = ledger.nodes().filter_map(|node| {
        let moved = backend.registration.relabelled_warning(ledger, node.id)?;
        Some(of_node(node.name.as_str(), Reason::Relabelled, moved))
    });
    let missing = ledger.nodes().flat_map(|node| {
        let missing = backend
            .sessions
            .missing_enis(node.name.as_str())
            .into_iter();
        let counted_on = missing.filter(|(eni, _)| ledger.eni_named(node.id, eni).is_some());
        counted_on.map(|(eni, message)| {
            of_node(node.name.as_str(), Reason::EniMissing, message).with_detail(eni)
        })
    });
    // Don't report unresponsive agents until the operator has reported to this leader. Without that
    // report, we don't know which nodes are being removed on purpose.
    let silent = nodes_that_need_agent(ledger)
        .filter(|node| {
            backend.sessions.is_agent_silent(ledger, node.id) && !backend.sessions.awaits_operator()
        })
        .map(|node| {
            of_node(
                node.name.as_str(),
                Reason::AgentSilent,
                silent_agent(node.name.as_str()),
            )
        });
    let terway = backend
        .terway
        .leftover_warnings(ledger, facts)
        .into_iter()
        .map(|(node, message)| of_node(&node, Reason::TerwayRemains, message));
    refused
        .chain(moved)
        .chain(missing)
        .chain(silent)
        .chain(terway)
        .collect()
}

/// Returns the nodes whose pods depend on routes and rules that Berth's agent maintains. Returns
/// none during a recovery, because no agent can have a session then.
fn nodes_that_need_agent(ledger: &Ledger) -> impl Iterator<Item = &Node> {
    ledger.nodes().map(|node| &**node).filter(|node| {
        node.endpoint.is_some()
            && !ledger.is_recovering()
            && (ledger.node_allocations(node.id).next().is_some()
                || node.fences.by_overlay().next().is_some())
    })
}

/// Returns a finding while a new leader still lacks the reports of some agents or of the operator.
/// It makes `berthctl check` wait, instead of passing on incomplete data.
pub(crate) fn reports_pending(ledger: &Ledger, backend: &Backend) -> Option<Finding> {
    let awaits_operator = backend.sessions.awaits_operator();
    let is_pending = nodes_that_need_agent(ledger).any(|node| {
        awaits_operator
            || backend.sessions.awaits_agent(ledger, node.id)
            || backend.sessions.awaits_peer(ledger, node.id)
    });
    let message = "the leader has not heard all agents and the operator yet; ask again in a minute";
    is_pending.then(|| {
        Finding::new(
            Reason::ReportsPending,
            Subject::cluster(ledger),
            message.into(),
        )
    })
}

fn silent_agent(node: &str) -> String {
    format!(
        "the servers do not hear the berth-agent of node {node}, so its pods may not reach new pods, and their NetworkPolicies may be \
         outdated; check that the node and its agent run and reach the servers, or delete the node if it is gone"
    )
}

/// Reports the IPAMClaim objects that have no addresses, because the ADDs of their pods were
/// refused.
fn ipam_claims(ledger: &Ledger, facts: &Facts) -> impl Iterator<Item = Finding> {
    facts
        .refused_ipam_claims()
        .into_iter()
        .filter_map(|(name, wait)| {
            let ClaimIdentity::IpamClaim(object) = &name.identity else {
                return None;
            };
            let subject = Subject {
                kind: Kind::IPAMClaim,
                ..Subject::pod(&name.cluster, &name.namespace, object)
            };
            let finding = Finding::new(wait.reason?, subject, wait.why);
            ledger.claim_named(&name).is_none().then_some(finding)
        })
}

/// Returns the finding for a pod whose ADD was refused. Returns `None` if the pod no longer exists,
/// or has got its address since.
fn of_waiting(ledger: &Ledger, facts: &Facts, waiting: &Waiting) -> Option<Finding> {
    let pod = &waiting.pod;
    let wait = &waiting.wait;
    let uid = wait.uid.as_ref().map_or("", |uid| uid.as_str());
    let fact = match facts.pod_of_claim(pod) {
        Some(Lookup::Known(fact, _)) => Some(fact),
        Some(Lookup::Gone(_)) => return None,
        _ => None,
    };
    let is_another = |fact: &Arc<PodFact>| !uid.is_empty() && fact.uid != uid;
    let name = pod
        .pod()
        .filter(|_| !fact.as_ref().is_some_and(is_another))?;
    let rows = ledger.pod_allocations(&pod.cluster, &pod.namespace, name);
    if rows.iter().any(|row| row.pod.uid.as_str() == uid) {
        return None;
    }
    let reason = wait.reason.clone()?;
    let subject = Subject::pod(&pod.cluster, &pod.namespace, name);
    Some(Finding {
        workload: fact
            .filter(|_| reason == Reason::WaitingForProof)
            .map(|fact| fact.owner.clone()),
        ..Finding::new(reason, subject, wait.why.clone())
    })
}

fn of_mismatch(facts: &Facts, mismatch: &Mismatch) -> Finding {
    let row = &mismatch.allocation;
    let identity = &row.pod;
    let pod = ClaimName::of_pod(
        row.key.cluster.clone(),
        identity.namespace.clone(),
        identity.name.clone(),
    );
    let fact = match facts.pod_of_claim(&pod) {
        Some(Lookup::Known(fact, _)) if mismatch.is_dynamic => Some(fact),
        _ => None,
    };
    Finding {
        workload: fact.map(|fact| fact.owner.clone()),
        ..Finding::new(
            mismatch.reason.clone(),
            Subject::holder(row),
            mismatch.warnings.join("; "),
        )
    }
}
