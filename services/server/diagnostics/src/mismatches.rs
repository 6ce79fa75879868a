//! Finds running pods whose addresses differ from what they request or from their network's CNI
//! configuration, and annotations that have no effect.

mod bandwidth;
mod definitions;
mod difference;
mod ignored;
mod restart;
mod running;

pub(crate) use restart::gains_by_restart;
pub(crate) use running::FreeSlots;

use berth_conventions::kind::Kind;
use berth_conventions::reason::{Reason, Severity};
use berth_domain::Ledger;
use berth_domain::id::{ClaimName, ClusterName};
use berth_domain::row::{Allocation, ClaimState};
use berthd_allocator::request::{AddressRequest, Pod};
use berthd_facts::annotations::{socket_services, unknown_annotation_warnings};
use berthd_facts::{Facts, INSTANCE, NamedPod, PodFact};
use berthd_leader::{Backend, DefinitionKey};
use berthd_replica::failure::Failure;
use difference::Comparison;
use running::Running;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A pod's allocation that differs from what the pod requests, with a description of each
/// difference.
#[derive(Clone)]
pub struct Mismatch {
    /// The pod's current allocation.
    pub allocation: Arc<Allocation>,
    /// One sentence for each difference, such as "shop/db-0 should have a static address ...".
    pub warnings: Vec<String>,
    /// True if the interface should have a static address, but has a dynamic one.
    pub is_dynamic: bool,
    pub reason: Reason,
}

// === impl Mismatch ===

impl Mismatch {
    /// Returns true if this mismatch makes `berthctl check` fail. The other kinds are only
    /// warnings, because a cluster may already have had them before Berth was upgraded.
    pub fn fails_check(&self) -> bool {
        self.reason.severity(&Kind::Pod) == Severity::Error
    }
}

/// Returns the mismatches of all pods, or only of `pod`, with the oldest allocation first. Uses a
/// stale read. Returns an empty list on a follower, which does not have the operator's reports.
pub async fn find(backend: &Backend, pod: Option<&ClaimName>) -> Result<Vec<Mismatch>, Failure> {
    if !backend.reads.role().leads() {
        return Ok(Vec::new());
    }
    let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
    let facts = backend.reads.facts().clone();
    let pod = pod.cloned();
    let defined = backend.admission.definitions();
    let sessions = backend.sessions.sessions.clone();
    // Search on a blocking thread. There may be a hundred thousand pods, and the current thread
    // serves all requests.
    let found = tokio::task::spawn_blocking(move || {
        let mut pods = pods_with_requests(&ledger, &facts);
        let slots = FreeSlots::of(&ledger, &facts, &pods);
        let mut found = definitions::find(&ledger, &defined);
        if let Some(pod) = pod {
            let wanted_pod = (&pod.cluster, &pod.namespace, pod.pod());
            found.retain(
                |Mismatch {
                     allocation: row, ..
                 }| {
                    (&row.key.cluster, &row.pod.namespace, Some(&row.pod.name)) == wanted_pod
                },
            );
            pods.retain(|candidate| {
                (
                    &candidate.cluster,
                    &candidate.namespace,
                    Some(&candidate.name),
                ) == wanted_pod
            });
        }
        found.extend(
            pods.iter()
                .flat_map(|pod| of_pod(&ledger, &facts, &slots, pod)),
        );
        found.extend(
            pods.iter()
                .filter_map(|pod| bandwidth::find(&ledger, &sessions, pod)),
        );
        found.sort_by_key(|mismatch| mismatch.allocation.generation);
        found
    });
    found.await.map_err(|_| Failure::Unavailable {
        reason: "the server was interrupted while checking pods for address problems; try again"
            .into(),
    })
}

/// Counts those of `pods` that do not use the vSwitches or security groups which their
/// PodNetworking rule specifies. [`of`] lists these pods individually.
pub fn count_outside_rule(ledger: &Ledger, facts: &Facts, pods: &[&NamedPod]) -> usize {
    let slots = FreeSlots::of(ledger, facts, &[]);
    let is_outside = |named: &NamedPod| {
        let rows = running::rows(ledger, named);
        let Some(pod) = running::started_pod(facts, named, &rows) else {
            return false;
        };
        rows.iter().any(|row| {
            let running = Running { row, rows: &rows };
            let comparison = Comparison {
                facts,
                ledger,
                slots: &slots,
                pod: &pod,
                running,
                request: &running.full_request(ledger, &pod),
            };
            comparison.is_outside_rule()
        })
    };
    let staying = pods.iter().filter(|pod| !pod.fact.is_terminating);
    staying.filter(|pod| is_outside(pod)).count()
}

/// Returns what the pod requests for its first interface, or for `eth0` if it has no allocation
/// yet.
pub fn first_request(backend: &Backend, ledger: &Ledger, pod: &Pod) -> AddressRequest {
    let rows = running::rows(ledger, &pod.named);
    let Some(row) = rows.first() else {
        return AddressRequest::of_pod(pod, ledger);
    };
    let place = DefinitionKey {
        cluster: row.key.cluster.clone(),
        network: row.key.network.clone(),
        namespace: row.pod.namespace.clone(),
    };
    let definitions = backend.admission.definitions();
    let peer_annotations = definitions
        .get(&place)
        .is_some_and(|definition| definition.peer_annotations);
    Running { row, rows: &rows }.request(ledger, pod, peer_annotations)
}

/// Returns the pods that ask for something specific, because only those can differ from their
/// request. Such a pod has an annotation or an unused claim, or is selected by a claim template or
/// a PodNetworking rule.
fn pods_with_requests(ledger: &Ledger, facts: &Facts) -> Vec<NamedPod> {
    let has_selectors = ledger.pod_networkings().len() + ledger.claim_templates().len() > 0;
    let unused = ledger
        .claims()
        .filter(|claim| matches!(claim.state, ClaimState::Held { .. }));
    let beside = unused.filter_map(|claim| {
        let name = &claim.name;
        Some(ledger.pod_allocations(&name.cluster, &name.namespace, name.pod()?))
    });
    let uids: BTreeSet<String> = beside
        .flatten()
        .map(|row| row.pod.uid.to_string())
        .collect();
    let asks_itself = |fact: &PodFact| {
        let may_have_claim = uids.contains(&fact.uid) || uids.contains("") || fact.uid.is_empty();
        !fact.annotations.is_empty() || may_have_claim
    };
    let is_selected = |named: &NamedPod| {
        let pod = Pod::reported(named.clone(), facts);
        pod.rule(ledger).is_some() || !pod.templates(ledger).is_empty()
    };
    let is_of_machine =
        |fact: &PodFact| !fact.ipam_claims.is_empty() || fact.owner.starts_with(INSTANCE);
    facts.pods_needing_address_where(
        |fact| !fact.is_terminating && (has_selectors || asks_itself(fact)),
        |pod| asks_itself(&pod.fact) || is_of_machine(&pod.fact) || is_selected(pod),
    )
}

fn of_pod(
    ledger: &Ledger,
    facts: &Facts,
    slots: &FreeSlots<'_>,
    named: &NamedPod,
) -> Vec<Mismatch> {
    let rows = running::rows(ledger, named);
    let Some(pod) = running::started_pod(facts, named, &rows) else {
        return Vec::new();
    };
    let annotations = &named.fact.annotations;
    let mismatch = |row: &Arc<Allocation>| {
        let running = Running { row, rows: &rows };
        let request = running.full_request(ledger, &pod);
        let comparison = Comparison {
            facts,
            ledger,
            slots,
            pod: &pod,
            running,
            request: &request,
        };
        let mut found = comparison.differences();
        let mut ignored = Vec::from_iter(ignored::never_asked_for(ledger, row));
        // Report problems that concern the whole pod only once, with its first interface.
        if running.is_first() {
            let strange =
                unknown_annotation_warnings(annotations).chain(socket_services(annotations).err());
            found.extend(strange.map(|text| (Reason::UnknownAnnotation, text)));
            ignored.extend(ignored::of_pod(ledger, &named.fact, &rows));
        }
        found.extend(
            ignored
                .into_iter()
                .map(|text| (Reason::AnnotationIgnored, text)),
        );
        let (reason, _) = found
            .iter()
            .min_by_key(|(reason, _)| reason.severity(&Kind::Pod) != Severity::Error)?;
        let sentences = found
            .iter()
            .map(|(_, text)| format!("{}/{} {text}", named.namespace, named.name));
        Some(Mismatch {
            allocation: Arc::clone(row),
            warnings: sentences.collect(),
            is_dynamic: row.claim.is_none() && comparison.claim().is_some(),
            reason: reason.clone(),
        })
    };
    rows.iter().filter_map(mismatch).collect()
}

/// Returns the `--cluster` option that a suggested `berthctl` command needs for a pod in this
/// cluster. Empty for the default cluster.
pub fn cluster_flag(cluster: &ClusterName) -> String {
    match cluster.as_str() {
        "default" => String::new(),
        other => format!(" --cluster {other}"),
    }
}
