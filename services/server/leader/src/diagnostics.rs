//! Explains why pods get no addresses, why nodes do not match their Node objects, and what breaks their networks, for Kubernetes
//! events. No decision depends on it.

mod audit;
pub mod mismatches;

pub use audit::not_compared;

use crate::backend::Backend;
use crate::outside::{self, OutsideView};
use crate::registration::Joined;
pub use crate::trouble::Trouble;
pub(crate) use crate::trouble::trouble;
use berth_domain::Ledger;
use berth_domain::id::{ClaimIdentity, ClaimName, ClusterName};
use berth_domain::row::Node;
use berthd_allocator::sessions::NetworkProblem;
use berthd_facts::{Facts, Lookup, PodFact, Waiting};
use berthd_replica::failure::Failure;
use mismatches::Mismatch;
use std::collections::BTreeMap;
use std::sync::Arc;

/// More is of one cause, and nobody reads it.
const TROUBLES_MAX: usize = 1_000;
/// A blocked port troubles every node, and must leave room for the pods.
const NETWORK_TROUBLES_MAX: usize = TROUBLES_MAX / 2;

/// What `berthctl check` shows of a node too.
pub(crate) const RELABELLED: &str = "Relabelled";

/// The first current problems, of nodes and of this cluster's pods; none = of all clusters.
pub async fn list(
    backend: &Backend,
    cluster: Option<&ClusterName>,
) -> Result<Vec<Trouble>, Failure> {
    let mut found = find(backend, NETWORK_TROUBLES_MAX).await?;
    found.retain(|one| {
        cluster.is_none() || one.cluster.is_none() || one.cluster.as_ref() == cluster
    });
    found.truncate(TROUBLES_MAX);
    Ok(found)
}

/// All current problems, without a limit.
pub async fn all(backend: &Backend) -> Result<Vec<Trouble>, Failure> {
    find(backend, usize::MAX).await
}

async fn find(backend: &Backend, network_troubles_max: usize) -> Result<Vec<Trouble>, Failure> {
    let ledger = backend.reads.read(|ledger| ledger.clone()).await?;
    let mismatches = mismatches::of(backend, None).await?;
    let changed = changed_in_cloud(&ledger, backend).await;
    let (backend, facts) = (backend.clone(), backend.reads.facts().clone());
    let found = tokio::task::spawn_blocking(move || {
        let mut found = audit::troubles(&ledger, &backend, network_troubles_max / 2);
        found.extend(nodes(&ledger, &backend, network_troubles_max));
        found.extend(changed);
        if outside::is_used(&ledger) {
            let view = OutsideView::new(&ledger, &backend.sessions.sessions);
            found.extend(view.troubles().take(network_troubles_max / 4));
        }
        for waiting in facts.waiting() {
            found.extend(of_waiting(&ledger, &facts, &waiting));
        }
        found.extend(ipam_claims(&ledger, &facts));
        found.extend(mismatches.iter().flat_map(|one| of_mismatch(&facts, one)));
        found
    });
    found.await.map_err(|_| Failure::Unavailable {
        reason: "the server was interrupted while checking pods for address problems; try again"
            .into(),
    })
}

/// Pods whose address, ENI or vSwitch differs in the cloud.
async fn changed_in_cloud(ledger: &Ledger, backend: &Backend) -> Vec<Trouble> {
    let observed = backend.cloud.status().await.ok().flatten();
    let harms = observed.into_iter().flat_map(|observed| observed.harms);
    let current =
        harms.filter(|harm| ledger.allocation(&harm.allocation.key) == Some(&harm.allocation));
    current
        .map(|harm| Trouble {
            cluster: Some(harm.allocation.key.cluster.clone()),
            kind: "Pod".into(),
            namespace: harm.allocation.pod.namespace.to_string(),
            name: harm.allocation.pod.name.to_string(),
            reason: "ChangedInCloud".into(),
            message: harm.message,
        })
        .collect()
}

fn nodes(ledger: &Ledger, backend: &Backend, network_troubles_max: usize) -> Vec<Trouble> {
    let facts = backend.reads.facts();
    let of_node = |name: &str, reason: &str, message| Trouble {
        cluster: None,
        kind: "Node".into(),
        namespace: String::new(),
        name: name.into(),
        reason: reason.into(),
        message,
    };
    let refused = facts.refused_nodes().into_iter();
    let refused = refused.map(|(name, wait)| of_node(name.as_str(), wait.reason, wait.why));
    let moved = ledger.nodes().filter_map(|node| {
        let pods = ledger.node_allocations(node.id).cloned();
        let moved = backend
            .registration
            .move_warning(&Joined::of(ledger, node.id)?, pods)?;
        Some(of_node(node.name.as_str(), RELABELLED, moved))
    });
    let missing = ledger.nodes().flat_map(|node| {
        let missing = backend
            .sessions
            .missing_enis(node.name.as_str())
            .into_iter();
        let counted_on = missing.filter(|(eni, _)| ledger.eni_named(node.id, eni).is_some());
        counted_on.map(|(_, message)| of_node(node.name.as_str(), "EniMissing", message))
    });
    let broken = ledger.nodes().flat_map(|node| {
        let problems = by_reason(&backend.sessions.network_problems(ledger, node.id)).into_iter();
        problems.map(|(reason, message)| of_node(node.name.as_str(), &reason, message))
    });
    let silent =
        carrying_nodes(ledger).filter(|node| backend.sessions.is_agent_silent(ledger, node.id));
    let silent = silent.map(|node| {
        of_node(
            node.name.as_str(),
            "AgentSilent",
            silent_agent(node.name.as_str()),
        )
    });
    let terway = backend.terway.troubles(ledger, facts).into_iter();
    let terway = terway.map(|(node, message)| of_node(&node, "TerwayRemains", message));
    let broken = broken
        .chain(silent)
        .chain(terway)
        .take(network_troubles_max);
    refused.chain(moved).chain(missing).chain(broken).collect()
}

/// The nodes whose pods depend on routes and rules of Berth's. None during a recovery, which refuses all sessions.
fn carrying_nodes(ledger: &Ledger) -> impl Iterator<Item = &Node> {
    ledger.nodes().map(|node| &**node).filter(|node| {
        node.endpoint.is_some()
            && !ledger.is_recovering()
            && ledger.node_allocations(node.id).next().is_some()
    })
}

/// Some while a new leader cannot know yet whether the network works, so that `berthctl check` waits instead of passing.
pub async fn reports_pending(backend: &Backend) -> Result<Option<Trouble>, Failure> {
    let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
    let awaits_operator = backend.sessions.awaits_operator();
    let is_pending = carrying_nodes(&ledger)
        .any(|node| awaits_operator || backend.sessions.awaits_agent(&ledger, node.id));
    Ok(is_pending.then(|| Trouble {
        cluster: None,
        kind: "Cluster".into(),
        namespace: String::new(),
        name: ledger.cluster().to_string(),
        reason: "ReportsPending".into(),
        message: "the leader has not heard all agents and the operator yet; ask again in a minute"
            .into(),
    }))
}

fn silent_agent(node: &str) -> String {
    format!(
        "the servers do not hear the berth-agent of node {node}, so its pods may not reach new pods, and their NetworkPolicies may be \
         outdated; check that the node and its agent run and reach the servers, or delete the node if it is gone"
    )
}

/// Those that have no addresses, because their pods were refused.
fn ipam_claims(ledger: &Ledger, facts: &Facts) -> impl Iterator<Item = Trouble> {
    facts
        .refused_ipam_claims()
        .into_iter()
        .filter_map(|(name, wait)| {
            let ClaimIdentity::IpamClaim(object) = &name.identity else {
                return None;
            };
            ledger.claim_named(&name).is_none().then(|| Trouble {
                cluster: Some(name.cluster.clone()),
                kind: "IPAMClaim".into(),
                namespace: name.namespace.to_string(),
                name: object.to_string(),
                reason: wait.reason.into(),
                message: wait.why,
            })
        })
}

/// One message per reason, because a node has one event per reason.
fn by_reason(problems: &[Arc<NetworkProblem>]) -> BTreeMap<String, String> {
    let mut messages = BTreeMap::new();
    for problem in problems {
        let same = problems.iter().filter(|one| one.reason == problem.reason);
        let message = match same.count() - 1 {
            0 => problem.message.clone(),
            more => format!(
                "{} (and {more} more: see `berthctl check`)",
                problem.message
            ),
        };
        messages.entry(problem.reason.clone()).or_insert(message);
    }
    messages
}

/// None if the pod is gone, or has its address by now.
fn of_waiting(ledger: &Ledger, facts: &Facts, waiting: &Waiting) -> Vec<Trouble> {
    let (pod, wait) = (&waiting.pod, &waiting.wait);
    let uid = wait.uid.as_ref().map_or("", |uid| uid.as_str());
    let fact = match facts.of_claim(pod) {
        Some(Lookup::Known(fact, _)) => Some(fact),
        Some(Lookup::Gone(_)) => return Vec::new(),
        _ => None,
    };
    let is_another = |fact: &Arc<PodFact>| !uid.is_empty() && fact.uid != uid;
    let Some(name) = pod.pod().filter(|_| !fact.as_ref().is_some_and(is_another)) else {
        return Vec::new();
    };
    let rows = ledger.pod_allocations(&pod.cluster, &pod.namespace, name);
    if rows.iter().any(|row| row.pod.uid.as_str() == uid) {
        return Vec::new();
    }
    let owner = { fact.as_ref() }.filter(|_| wait.reason == "WaitingForProof");
    let owner = owner.map(|fact| fact.owner.as_str());
    of_pod(pod, owner, (wait.reason, wait.why.clone()))
}

fn of_mismatch(facts: &Facts, mismatch: &Mismatch) -> Vec<Trouble> {
    let row = &mismatch.allocation;
    let identity = &row.pod;
    let pod = ClaimName::of_pod(
        row.key.cluster.clone(),
        identity.namespace.clone(),
        identity.name.clone(),
    );
    let fact = match facts.of_claim(&pod) {
        Some(Lookup::Known(fact, _)) if mismatch.is_dynamic => Some(fact),
        _ => None,
    };
    let owner = fact.as_ref().map(|fact| fact.owner.as_str());
    of_pod(&pod, owner, (mismatch.reason, mismatch.warnings.join("; ")))
}

/// Said of the pod, and of the workload that owns it ("StatefulSet/db"), whose pods come and go.
fn of_pod(
    pod: &ClaimName,
    owner: Option<&str>,
    (reason, message): (&'static str, String),
) -> Vec<Trouble> {
    let name = pod.pod().map(ToString::to_string).unwrap_or_default();
    let own = Trouble {
        cluster: Some(pod.cluster.clone()),
        kind: "Pod".into(),
        namespace: pod.namespace.to_string(),
        name: name.clone(),
        reason: reason.into(),
        message,
    };
    let workload = owner.and_then(|owner| owner.split_once('/'));
    let workload = workload.map(|(kind, workload)| Trouble {
        kind: kind.into(),
        name: workload.into(),
        message: format!("pod {name}: {}", own.message),
        ..own.clone()
    });
    [own].into_iter().chain(workload).collect()
}
