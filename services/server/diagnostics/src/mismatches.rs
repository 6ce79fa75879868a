//! Finds pods that did not get what they asked for: a dynamic address in place of a static one, an annotation without effect, or
//! something else than their network's definition says.

mod bandwidth;
mod definitions;
mod ignored;

use crate::reason::{Reason, Severity};
use berth_domain::Ledger;
use berth_domain::id::{ClaimName, ClusterName};
use berth_domain::pod_networking::resolve;
use berth_domain::row::{Allocation, AllocationType, Overflow, PodNetworking};
use berthd_facts::annotations::{
    CLAIM_ANNOTATION, STATIC_ANNOTATION, Said, of_interface, socket_services, unknown,
};
use berthd_facts::{Facts, NamedPod};
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A pod's allocation, and what is wrong with it; a sentence each.
pub struct Mismatch {
    /// The allocation that the pod has now.
    pub allocation: Arc<Allocation>,
    /// "shop/db-0 should have a static address ..."
    pub warnings: Vec<String>,
    /// Whether it should be static and is not.
    pub is_dynamic: bool,
    pub reason: Reason,
}

// === impl Mismatch ===

impl Mismatch {
    /// Whether `berthctl check` fails for it. The others are only warnings, because a cluster may have them from before an upgrade.
    pub fn fails_check(&self) -> bool {
        self.reason.severity("Pod") == Severity::Error
    }
}

/// Of all pods, or of one, oldest bind first, by what this replica has applied. None on one that does not lead, for it knows no facts.
pub async fn of(backend: &Backend, pod: Option<&ClaimName>) -> Result<Vec<Mismatch>, Failure> {
    if !backend.reads.role().leads() {
        return Ok(Vec::new());
    }
    let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
    let (facts, pod) = (backend.reads.facts().clone(), pod.cloned());
    let defined = backend.admission.definitions();
    let sessions = backend.sessions.sessions.clone();
    // There may be a hundred thousand pods, and this thread serves everybody.
    let found = tokio::task::spawn_blocking(move || {
        let mut pods = asking(&ledger, &facts);
        let mut found = definitions::find(&ledger, &defined);
        if let Some(pod) = pod {
            let is_it = (&pod.cluster, &pod.namespace, pod.pod());
            found.retain(
                |Mismatch {
                     allocation: row, ..
                 }| {
                    (&row.key.cluster, &row.pod.namespace, Some(&row.pod.name)) == is_it
                },
            );
            pods.retain(|one| (&one.cluster, &one.namespace, Some(&one.name)) == is_it);
        }
        found.extend(pods.iter().flat_map(|pod| of_pod(&ledger, pod)));
        found.extend(
            pods.iter()
                .filter_map(|pod| bandwidth::find(&ledger, &sessions, pod)),
        );
        found.sort_by_key(|one| one.allocation.generation);
        found
    });
    found.await.map_err(|_| Failure::Unavailable {
        reason: "the server was interrupted while checking pods for address problems; try again"
            .into(),
    })
}

/// Most pods ask for nothing, and are told from the others without a look at the ledger.
fn asking(ledger: &Ledger, facts: &Facts) -> Vec<NamedPod> {
    let is_fixed =
        |rule: &Arc<PodNetworking>| matches!(rule.spec.allocation, AllocationType::Fixed(_));
    let may_fix = ledger.pod_networkings().any(is_fixed);
    let owners = ledger.claim_templates().map(|row| row.workload.as_str());
    let owners: BTreeSet<&str> = owners.collect();
    facts.asking(|fact| {
        may_fix || !fact.annotations.is_empty() || owners.contains(fact.owner.as_str())
    })
}

fn of_pod(ledger: &Ledger, pod: &NamedPod) -> Vec<Mismatch> {
    let mut rows = ledger.pod_allocations(&pod.cluster, &pod.namespace, &pod.name);
    let uid = pod.fact.uid.as_str();
    let is_its = |row: &Arc<Allocation>| {
        let of = row.pod.uid.as_str();
        uid.is_empty() || of.is_empty() || uid == of
    };
    rows.retain(is_its);
    rows.sort_by_key(|row| (!row.key.is_of_cluster_network(), row.generation));
    let named = format!("{}/{}", pod.namespace, pod.name);
    let mismatch = |(place, row): (usize, &Arc<Allocation>)| {
        let dynamic = (row.claim.is_none())
            .then(|| expected(ledger, pod, row, &rows))
            .flatten();
        let is_dynamic = dynamic.is_some();
        let dynamic = dynamic.map(|(why, next)| {
            format!("should have a static address ({why}), but has a dynamic one: {next}")
        });
        // What is about the whole pod is said once.
        let strange: Vec<String> = unknown(&pod.fact.annotations)
            .chain(socket_services(&pod.fact.annotations).err())
            .filter(|_| place == 0)
            .collect();
        let reason = match (is_dynamic, strange.is_empty()) {
            (true, _) => Reason::NoStaticAddress,
            (false, false) => Reason::UnknownAnnotation,
            (false, true) => Reason::AnnotationIgnored,
        };
        let ignored = ignored::find(ledger, &pod.fact, row, &rows);
        let warnings = dynamic.into_iter().chain(strange).chain(ignored);
        let warnings: Vec<String> = warnings.map(|what| format!("{named} {what}")).collect();
        (!warnings.is_empty()).then(|| Mismatch {
            allocation: Arc::clone(row),
            warnings,
            is_dynamic,
            reason,
        })
    };
    rows.iter().enumerate().filter_map(mismatch).collect()
}

/// Why an interface should have a key's or a slot's address. `rows` are all of the pod, the first interface first.
fn expected_shared(
    ledger: &Ledger,
    pod: &NamedPod,
    row: &Allocation,
    rows: &[Arc<Allocation>],
) -> Option<String> {
    let is_first = rows.first().is_some_and(|first| first.key == row.key);
    let claims = || rows.iter().filter_map(|row| ledger.claim(row.claim?));
    let is_missing = |said: &Said| {
        said.is_exact || is_first && !claims().any(|claim| ignored::has_key(claim, &said.value))
    };
    if let Some(said) =
        of_interface(&pod.fact.annotations, CLAIM_ANNOTATION, &row.key).filter(is_missing)
    {
        return Some(format!("annotation {}: {}", said.name, said.value));
    }
    let template = ledger.claim_templates().find(|template| {
        let name = &template.name;
        template.workload.as_str() == pod.fact.owner
            && template.overflow == Overflow::Wait
            && (&name.cluster, &name.namespace) == (&pod.cluster, &pod.namespace)
            && (is_first || template.vswitch == row.vswitch)
            && !claims().any(|claim| claim.vswitch == template.vswitch)
    });
    template.map(|template| format!("claim template {}", template.name))
}

/// Why an interface of a pod should have a static address, and what to do if it has not.
fn expected(
    ledger: &Ledger,
    pod: &NamedPod,
    row: &Allocation,
    rows: &[Arc<Allocation>],
) -> Option<(String, String)> {
    const ANEW: &str = "delete the pod; its replacement gets the static address if one of its networks uses the claim's vSwitch";
    if let Some(why) = expected_shared(ledger, pod, row, rows) {
        return Some((why, ANEW.into()));
    }
    let said = |known| {
        let said = of_interface(&pod.fact.annotations, known, &row.key)?;
        Some(format!("annotation {}: {}", said.name, said.value))
    };
    let rules = ledger.pod_networkings().map(|rule| &**rule);
    let applies = resolve(rules, pod.subject()).applies;
    let rule = applies.filter(|rule| matches!(rule.spec.allocation, AllocationType::Fixed(_)));
    let why = said(STATIC_ANNOTATION).or(rule.map(|rule| format!("PodNetworking {}", rule.name)))?;
    let interface = match row.key.is_of_cluster_network() {
        true => String::new(),
        false => format!("@{}", row.key.interface),
    };
    let vswitch = ledger.vswitch(row.vswitch).map(|row| row.name.to_string());
    let next = format!(
        "run `berthctl claim create {}/{}{interface} --vswitch {}{}` to make its current address static",
        pod.namespace,
        pod.name,
        vswitch.unwrap_or_default(),
        cluster_flag(&pod.cluster)
    );
    Some((why, next))
}

/// What a suggested `berthctl` command needs at its end to find a pod of this cluster.
pub fn cluster_flag(cluster: &ClusterName) -> String {
    match cluster.as_str() {
        "default" => String::new(),
        other => format!(" --cluster {other}"),
    }
}
