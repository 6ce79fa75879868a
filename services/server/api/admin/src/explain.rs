//! Handles `berthctl explain`: collects everything that is known about one pod, and explains what
//! it is waiting for.

mod service;

use super::{AdminService, holdings, view};
use berth_domain::Ledger;
use berth_domain::id::{ClaimId, ClaimName, ClusterName, Namespace, PodName, SessionEpoch};
use berth_proto::v1;
use berth_proto::v1::HoldingKind;
use berthd_allocator::holder::Judge;
use berthd_allocator::request::Pod;
use berthd_api::grpc::decode::{self, name};
use berthd_api::grpc::principal::Caller;
use berthd_diagnostics::outside::OutsideView;
use berthd_diagnostics::{egress, mismatches, moving};
use berthd_facts::Lookup;
use berthd_leader::scheduling;
use berthd_leader::wall_clock::date;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::sync::Arc;
use std::time::Duration;

/// A pod counts as waiting for an address for this long after a refused ADD. If the pod still needs
/// an address, the kubelet retries within this time.
const WAITING_FOR_MS: u64 = 300_000;
/// How long to wait for the pod's history. A history that is slow or still being fetched must not
/// block the explanation of the pod's current state.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn pod(
    service: &AdminService,
    caller: &Caller,
    mut request: v1::ExplainPodRequest,
) -> Result<v1::ExplainPodResponse, Failure> {
    request.cluster = decode::cluster_or_default(&request.cluster).to_owned();
    if let Some(name) = request.pod.strip_prefix("svc/") {
        return service::explain(service, &request, name).await;
    }
    let named = name("pod", &request.pod, PodName::new)?;
    if named.as_str().is_empty() {
        return Err(decode::invalid("pod", "is empty").into());
    }
    let pod = ClaimName::of_pod(
        name("cluster", &request.cluster, ClusterName::new)?,
        name("namespace", &request.namespace, Namespace::new)?,
        named.clone(),
    );
    let backend = &service.backend;
    let facts = { backend.reads.role().leads() }
        .then(|| backend.reads.facts().pod_of_claim(&pod))
        .flatten();
    let asked = pod.clone();
    let query = service.read_ledger(request.stale, move |ledger| {
        (view::pod(ledger, &asked), ledger.clone())
    });
    let (mut explained, ledger) = query.await?;
    let reported = match &facts {
        Some(Lookup::Known(fact, _)) => Some(Pod::with_fact(
            &pod.cluster,
            &pod.namespace,
            &named,
            Arc::clone(fact),
            backend.reads.facts(),
        )),
        _ => None,
    };
    let is_no_pod =
        reported.is_none() && explained.allocations.is_empty() && explained.claim.is_none();
    if is_no_pod && facts.is_some() && egress::names_a_claim(&ledger, &pod) {
        explained.findings = egress::explain(&ledger, backend, &pod);
        return Ok(explained);
    }
    let wanted = reported
        .as_ref()
        .map(|pod| describe_request(service, &ledger, pod));
    let elsewhere = reported
        .as_ref()
        .and_then(|pod| moving::explain(&ledger, backend, &pod.named));
    let is_waiting = explained.allocations.is_empty() && elsewhere.is_none();
    if let Some(sentences) = elsewhere {
        // The pod gets its address from another network. If it has no allocation in Berth, the
        // first sentence wrongly says that it has no address, so replace that sentence.
        let replaced = usize::from(explained.allocations.is_empty());
        explained.findings.splice(..replaced, sentences);
    }
    if let Some(shown) = &mut explained.claim
        && let Some(claim) = ledger.claim(ClaimId(shown.id))
    {
        let judge = Judge::new(&ledger, backend.reads.facts(), &backend.sessions.sessions);
        shown.failover = judge.failover(&ledger, &claim.name);
        explained
            .findings
            .extend(judge.obstacle(&claim.name).map(|text| text + "."));
    }
    explained
        .findings
        .extend(egress::explain(&ledger, backend, &pod));
    let asked = pod.clone();
    let shared = backend.clone();
    explained.outside = blocking(move || {
        Ok(OutsideView::new(&ledger, &shared.sessions.sessions).explain(&asked, &shared.egress))
    })
    .await?;
    if explained.allocations.is_empty() {
        let past = tokio::time::timeout(HISTORY_TIMEOUT, last_addresses(service, caller, &request));
        let unread = || {
            vec!["The history cannot be read just now; `berthctl holdings --pod` lists what the pod had before.".into()]
        };
        explained
            .findings
            .extend(past.await.ok().and_then(Result::ok).unwrap_or_else(unread));
    }
    explained.findings.push(match &facts {
        Some(known) => describe_pod_report(known),
        None => "This server is not the leader, so what berth-operator reports about the pod is not shown. To see it, ask the leader, \
                 which `berthctl raft status` names.".into(),
    });
    explained.findings.extend(wanted.unwrap_or_default());
    explained
        .findings
        .extend(describe_holder_session(service, &explained));
    explained
        .findings
        .extend(describe_recent_wait(service, &pod, &explained));
    explained.waits_for = waits_for(service, &pod, &explained);
    if let Some(waiting) = reported.filter(|_| is_waiting && !request.stale) {
        for unserved in scheduling::unserved(backend, vec![waiting.named]).await? {
            explained
                .findings
                .push(format!("At present {}.", unserved.message));
            explained.waits_for.get_or_insert(unserved.message);
        }
    }
    explained.findings.extend(refusals(service, &pod, &named));
    let key = (pod.namespace.clone(), named);
    service
        .network_policies
        .explain(&pod.cluster, key, &mut explained)
        .await?;
    let mismatches = mismatches::find(backend, Some(&pod)).await?;
    let warnings = mismatches
        .into_iter()
        .flat_map(|mismatch| mismatch.warnings);
    explained
        .findings
        .extend(warnings.map(|text| format!("{text}.")));
    Ok(explained)
}

/// Returns sentences that describe which PodNetworking rule applies to the pod, and which address
/// it should have.
fn describe_request(service: &AdminService, ledger: &Ledger, pod: &Pod) -> Vec<String> {
    let request = mismatches::first_request(&service.backend, ledger, pod);
    let mut sentences = Vec::new();
    if let Some(rule) = &request.rule {
        sentences.push(format!(
            "PodNetworking {} applies to the pod; `berthctl policy match {}/{}{}` shows why.",
            rule.name,
            pod.named.namespace,
            pod.named.name,
            mismatches::cluster_flag(&pod.named.cluster)
        ));
    }
    let parts = request.described(ledger);
    if !parts.is_empty() {
        sentences.push(format!("The pod should have {}.", parts.join("; ")));
    }
    if let Some(claim) = &request.existing {
        sentences.extend(super::view::describe_pending_change(ledger, claim));
    }
    sentences
}

/// Returns one sentence for each address that the pod's most recent sandbox had, according to the
/// history.
async fn last_addresses(
    service: &AdminService,
    caller: &Caller,
    request: &v1::ExplainPodRequest,
) -> Result<Vec<String>, Failure> {
    let mut asked = v1::ListHoldingsRequest {
        cluster: request.cluster.clone(),
        pod: format!("{}/{}", request.namespace, request.pod),
        stale: true,
        ..Default::default()
    };
    let mut ended = Vec::new();
    loop {
        let page = holdings::list(service, caller, asked.clone()).await?;
        ended.extend(
            page.holdings
                .into_iter()
                .filter(|holding| holding.kind() == HoldingKind::Pod && holding.end_revision > 0),
        );
        asked.page_token = page.next_page_token;
        if asked.page_token.is_empty() {
            break;
        }
    }
    let last = ended.iter().max_by_key(|holding| holding.end_revision);
    let is_of_last = |holding: &&v1::Holding| {
        last.is_some_and(|last| {
            last.container_id == holding.container_id && last.from_wall_ms <= holding.until_wall_ms
        })
    };
    let sentence = |holding: &v1::Holding| {
        let colon = if holding.end_reason.is_empty() {
            ""
        } else {
            ": "
        };
        format!(
            "The pod last had {} on {}, from {} to {} (ended by {}{colon}{}).",
            holding.address,
            holding.node,
            date(holding.from_wall_ms),
            date(holding.until_wall_ms),
            holding.end_cause,
            holding.end_reason
        )
    };
    Ok(ended.iter().filter(is_of_last).map(sentence).collect())
}

/// Returns one sentence for each recorded refusal of this pod's ADDs, including old ones.
fn refusals(service: &AdminService, pod: &ClaimName, name: &PodName) -> Vec<String> {
    let asked = v1::ListRefusedPodsRequest {
        namespace: pod.namespace.to_string(),
        pod: name.to_string(),
        ..Default::default()
    };
    let refused = service.backend.refusals.list(&asked).pods.into_iter();
    let own = refused.filter(|refusal| refusal.cluster == pod.cluster.as_str());
    let sentence = |refusal: v1::RefusedPod| {
        let times = match refusal.count {
            1 => "once".to_owned(),
            count => format!("{count} times"),
        };
        let last = date(refusal.last_wall_ms);
        format!(
            "The pod was refused an address {times} on {} ({}), most recently at {last}: {}.",
            refusal.node, refusal.reason, refusal.message
        )
    };
    own.map(sentence).collect()
}

/// Describes the agent session on the node of the claim's previous pod, if the claim is still
/// waiting for that pod to end. The sentence says when the session was last renewed and when it
/// expires. Only the leader knows this.
fn describe_holder_session(
    service: &AdminService,
    explained: &v1::ExplainPodResponse,
) -> Option<String> {
    let node = &explained
        .claim
        .as_ref()
        .filter(|claim| !claim.awaits.is_empty())?
        .node;
    let left = service
        .backend
        .sessions
        .time_left(SessionEpoch(explained.holder_session))?;
    Some(format!(
        "The agent on {node} last renewed its session {} s ago; the session expires in {} s unless it is renewed.",
        left.renewed_ms_ago / 1_000,
        left.expires_in_ms.div_ceil(1_000)
    ))
}

/// Returns a sentence that explains why the pod's recent ADD had to wait. Returns `None` for a pod
/// with a claim, because the claim's description already covers that.
fn describe_recent_wait(
    service: &AdminService,
    pod: &ClaimName,
    explained: &v1::ExplainPodResponse,
) -> Option<String> {
    if !explained.allocations.is_empty() || explained.claim.is_some() {
        return None;
    }
    let (why, ago_ms) = service.backend.reads.facts().wait_reason(pod)?;
    let ago_s = ago_ms / 1_000;
    (ago_ms <= WAITING_FOR_MS)
        .then(|| format!("The pod asked for an address {ago_s} s ago and had to wait: {why}."))
}

/// Returns the reason why the pod is waiting for an address, or `None` if it is not waiting.
///
/// The wait is only over if an allocation was made after the last refused ADD. An older allocation
/// may belong to a previous pod with the same name, which still has the static address.
fn waits_for(
    service: &AdminService,
    pod: &ClaimName,
    explained: &v1::ExplainPodResponse,
) -> Option<String> {
    /// A margin for rounding errors when the time of the last refusal is compared with the time of
    /// an allocation.
    const ROUNDING_MS: u64 = 10;
    let (why, ago_ms) = service.backend.reads.facts().wait_reason(pod)?;
    let waited_wall_ms =
        berthd_leader::wall_clock::now_wall_ms().saturating_sub(ago_ms + ROUNDING_MS);
    let is_over = explained
        .allocations
        .iter()
        .any(|row| row.bound_wall_ms >= waited_wall_ms);
    (ago_ms <= WAITING_FOR_MS && !is_over).then_some(why)
}

/// Returns a sentence that describes what the operator reports about the pod.
fn describe_pod_report(known: &Lookup) -> String {
    match known {
        Lookup::NoSource => {
            "berth-operator is not reporting on this cluster, so no PodNetworking applies, and the pod's annotations count only if the \
             container runtime passes them on.".into()
        }
        Lookup::Missing(reason) => {
            format!("berth-operator's reports on this cluster {reason}, so pods whose address depends on them must wait. \
                     Check that berth-operator is running, or see `berthctl operator dismiss --help`.")
        }
        Lookup::Gone(_) => "According to berth-operator, the pod does not exist in Kubernetes.".into(),
        Lookup::Known(fact, _) => {
            let node = if fact.node.is_empty() {
                "none yet"
            } else {
                fact.node.as_str()
            };
            let owner = if fact.owner.is_empty() {
                "none"
            } else {
                &fact.owner
            };
            format!(
                "The pod exists in Kubernetes (node: {node}, owner: {owner}, uid: {}).",
                fact.uid
            )
        }
    }
}
