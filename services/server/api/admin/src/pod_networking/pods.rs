//! Matches PodNetworking rules against the pods that the operator reports, to find the pods of a
//! rule or the rule of a pod.

use super::super::AdminService;
use super::pod_networkings;
use berth_domain::Ledger;
use berth_domain::id::{ClaimName, PodNetworkingName};
use berth_domain::outcome::Refusal;
use berth_domain::pod_networking::{Resolution, Subject, resolve, rule_for_whole_namespace};
use berth_domain::row::{AllocationType, PodNetworking};
use berth_proto::v1;
use berthd_allocator::request::{Pod, static_forbidden_message};
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_diagnostics::mismatches;
use berthd_facts::{Facts, Lookup, NamedPod, PodFact};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::sync::Arc;

/// The maximum number of example pods that are listed along with the counts.
const NAMED_MAX: usize = 5;

/// Counts the pods that a PodNetworking rule selects. Also counts how many of them the rule really
/// applies to, since another rule may take precedence. Returns `None` if this replica has no report
/// of the pods.
pub(super) async fn reach(
    service: &AdminService,
    ledger: Ledger,
    name: PodNetworkingName,
) -> Option<v1::PodReach> {
    let facts = service.backend.reads.facts().clone();
    // Count on a blocking thread. There may be a hundred thousand pods, and the current thread
    // serves all requests.
    let counted = blocking(move || {
        Ok(facts
            .pods()
            .map(|pods| count(&ledger, &facts, &name, &pods)))
    });
    counted.await.ok()?
}

fn count(
    ledger: &Ledger,
    facts: &Facts,
    name: &PodNetworkingName,
    pods: &[NamedPod],
) -> v1::PodReach {
    let mut reach = v1::PodReach {
        pods: pods.len() as u64,
        ..v1::PodReach::default()
    };
    let rules = rules(ledger);
    let Some(own) = rules.iter().find(|rule| rule.name == *name) else {
        return reach;
    };
    let selected = pods
        .iter()
        .filter(|pod| own.mismatch(pod.subject()).is_none());
    let mut ruled = Vec::new();
    for pod in selected {
        reach.selected += 1;
        let found = resolved(&rules, pod.subject());
        if found.applies.is_some_and(|rule| rule.id == own.id) {
            ruled.push(pod);
            reach
                .some
                .push(format!("{}/{}/{}", pod.cluster, pod.namespace, pod.name));
        }
    }
    reach.applies = ruled.len() as u64;
    reach.outside = mismatches::count_outside_rule(ledger, facts, &ruled) as u64;
    // Sort the names, so that every call lists the same example pods.
    reach.some.sort();
    reach.some.truncate(NAMED_MAX);
    reach
}

fn resolved<'a>(rules: &'a [Arc<PodNetworking>], subject: Subject<'a>) -> Resolution<'a> {
    resolve(rules.iter().map(|rule| &**rule), subject)
}

pub(crate) async fn match_pod(
    service: &AdminService,
    _caller: &Caller,
    request: v1::MatchPodRequest,
) -> Result<v1::MatchPodResponse, Failure> {
    let v1::MatchPodRequest {
        cluster,
        namespace,
        pod,
    } = &request;
    let pod = decode::claim_name_of("pod", [cluster, namespace, pod])?;
    // Use a linearizable read, so that only the leader replies. It is the only replica that has the
    // operator's report of the pods.
    let query = service
        .backend
        .reads
        .read(|ledger| (pod_networkings(ledger), ledger.clone()));
    let (all, ledger) = query.await?;
    let fact = reported_pod(service, &pod)?;
    let name = pod
        .pod()
        .ok_or_else(|| decode::invalid("pod", "is not the name of a pod"))?;
    let pod = Pod::with_fact(
        &pod.cluster,
        &pod.namespace,
        name,
        fact,
        service.backend.reads.facts(),
    );
    let wanted = mismatches::first_request(&service.backend, &ledger, &pod);
    let found = resolve(all.iter().map(|(rule, _)| &**rule), pod.named.subject());
    let shown = |rule: &PodNetworking| {
        let row = all.iter().find(|(row, _)| row.id == rule.id);
        row.map(|(_, shown)| shown.clone())
    };
    let others = found.others.iter();
    Ok(v1::MatchPodResponse {
        applies: found.applies.and_then(shown),
        others: others
            .map(|(rule, why)| v1::PodNetworkingMismatch {
                name: rule.name.to_string(),
                priority: rule.spec.priority,
                reason: why.to_string(),
            })
            .collect(),
        annotations: wanted.asked.annotations(),
        request: wanted.described(&ledger),
        revision: ledger.revision().0,
    })
}

fn reported_pod(service: &AdminService, pod: &ClaimName) -> Result<Arc<PodFact>, Failure> {
    let missing = |reason: String| Failure::FactsMissing {
        cluster: pod.cluster.clone(),
        reason,
    };
    match service
        .backend
        .reads
        .facts()
        .pod_of_claim(pod)
        .unwrap_or(Lookup::NoSource)
    {
        Lookup::Known(fact, _) => Ok(fact),
        Lookup::NoSource => Err(missing("are missing".into())),
        Lookup::Missing(reason) => Err(missing(reason)),
        Lookup::Gone(_) => Err(Failure::Refused(Refusal::NotFound {
            what: "pod",
            name: format!("{} (according to berth-operator)", pod),
        })),
    }
}

/// Refuses a claim if a PodNetworking rule forbids static addresses for its pod. If the pod does
/// not exist yet, only rules that apply to its whole namespace can be checked.
pub(crate) async fn check_claim(service: &AdminService, claim: &ClaimName) -> Result<(), Failure> {
    let rules = service.backend.reads.read(rules).await?;
    let forbids = |rule: &PodNetworking| rule.spec.allocation == AllocationType::ElasticOnly;
    if !rules.iter().any(|rule| forbids(rule)) {
        return Ok(());
    }
    let facts = service.backend.reads.facts();
    let rule = match facts.pod_of_claim(claim) {
        Some(Lookup::Known(fact, _)) => applicable_rule(service, &rules, claim, &fact),
        // The pod does not exist, or the claim is not tied to a single pod. Check only the rules
        // that apply to every pod in the namespace.
        None | Some(Lookup::Gone(_)) => {
            let (namespace, _) = facts.namespace(&claim.cluster, &claim.namespace);
            rule_for_whole_namespace(rules.iter().map(|rule| &**rule), &namespace).cloned()
        }
        // No operator reports on this cluster, so no rule applies. An ADD is handled the same way.
        Some(Lookup::NoSource) => None,
        Some(Lookup::Missing(reason)) => {
            let cluster = claim.cluster.clone();
            return Err(Failure::FactsMissing { cluster, reason });
        }
    };
    match rule.filter(forbids) {
        None => Ok(()),
        Some(rule) => Err(decode::invalid("pod", static_forbidden_message(&rule)).into()),
    }
}

/// Returns all PodNetworking rules, in no particular order.
pub(crate) fn rules(ledger: &Ledger) -> Vec<Arc<PodNetworking>> {
    ledger.pod_networkings().cloned().collect()
}

/// Returns the PodNetworking rule that applies to the pod, based on the labels and owner in `fact`.
fn applicable_rule(
    service: &AdminService,
    rules: &[Arc<PodNetworking>],
    pod: &ClaimName,
    fact: &PodFact,
) -> Option<PodNetworking> {
    let facts = service.backend.reads.facts();
    let (namespace, _) = facts.namespace(&pod.cluster, &pod.namespace);
    let subject = Subject {
        labels: fact,
        namespace: &namespace,
        owner: &fact.owner,
    };
    resolved(rules, subject).applies.cloned()
}
