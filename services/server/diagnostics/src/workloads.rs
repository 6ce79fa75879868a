//! Compares claims and claim templates with the workloads that exist in Kubernetes, to find
//! orphaned claims and templates that match no pods.

mod orphans;
mod templates;
#[cfg(test)]
mod tests;

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, Namespace};
use berth_domain::row::{Claim, ClaimState, ClaimTemplate};
use berth_domain::workload::{canonical, is_same};
use berthd_facts::{Facts, NamedPod, Workload, annotations};
use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};

/// A claim must be unused for this long before we conclude that its workload is gone. The objects
/// of one manifest are created or deleted in any order, but all within this time.
const SETTLED_AFTER_MS: u64 = 5_000;

/// One comparison of the ledger's claims and templates with the workloads in Kubernetes.
pub struct Workloads<'a> {
    ledger: &'a Ledger,
    facts: &'a Facts,
    ledger_ms: u64,
    /// All pods that need an address, grouped by namespace. They are only loaded if a claim or
    /// template needs a closer check.
    pods: OnceCell<HashMap<(ClusterName, Namespace), Vec<NamedPod>>>,
    /// The workloads whose pod templates have annotations, grouped by cluster. They are only loaded
    /// when needed.
    annotated: OnceCell<HashMap<ClusterName, Vec<Workload>>>,
}

impl<'a> Workloads<'a> {
    pub fn new(ledger: &'a Ledger, facts: &'a Facts, now_wall_ms: u64) -> Self {
        // Add the wall time since the last command, because ledger time only advances with each
        // command.
        let idle_ms = now_wall_ms.saturating_sub(ledger.wall_time_ms());
        Self {
            ledger,
            facts,
            ledger_ms: ledger.ledger_time_ms() + idle_ms,
            pods: OnceCell::new(),
            annotated: OnceCell::new(),
        }
    }

    /// Reports claim templates that select no pods, and Berth annotations that are set on a
    /// workload instead of its pod template.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let templates = self.ledger.claim_templates();
        let mut found: Vec<_> = templates.filter_map(|row| self.unmatched(row)).collect();
        for cluster in self.facts.clusters_with_source() {
            let annotated = self.facts.workloads(&cluster, |workload| {
                !workload.misplaced_annotations.is_empty()
            });
            found.extend(
                annotated
                    .iter()
                    .filter_map(|workload| misplaced(&cluster, workload)),
            );
        }
        found
    }

    fn pods(&self, cluster: &ClusterName, namespace: &Namespace) -> &[NamedPod] {
        let all = self.pods.get_or_init(|| {
            let mut all = HashMap::<_, Vec<_>>::new();
            for pod in self.facts.pods().unwrap_or_default() {
                let namespace = (pod.cluster.clone(), pod.namespace.clone());
                all.entry(namespace).or_default().push(pod);
            }
            all
        });
        all.get(&(cluster.clone(), namespace.clone()))
            .map_or(&[], Vec::as_slice)
    }

    fn annotated(&self, cluster: &ClusterName) -> &[Workload] {
        let all = self.annotated.get_or_init(|| {
            let mut all = HashMap::new();
            for cluster in self.facts.clusters_with_source() {
                let found = self
                    .facts
                    .workloads(&cluster, |workload| !workload.pod_annotations.is_empty());
                all.insert(cluster, found);
            }
            all
        });
        all.get(cluster).map_or(&[], Vec::as_slice)
    }

    /// Returns the workload that a claim template names.
    ///
    /// A template names a kind but no API group, so it may refer to a custom resource. If the most
    /// recent pods of the template were owned by one, returns the name with that API group.
    fn workload_of(&self, row: &ClaimTemplate) -> String {
        let named = canonical(row.workload.as_str());
        let mut last_owners = self.slots(row).filter_map(Claim::owners);
        let custom =
            last_owners.find(|owners| owners.has_group() && is_same(owners.workload(), &named));
        custom.map_or(named, |owners| owners.workload().to_owned())
    }

    /// Returns true if we can be sure that no pod uses the claim. For that, the operator must have
    /// reported some time after the claim's last pod ended. Always returns false during a recovery,
    /// when any claim may be in use.
    fn is_vacant(&self, claim: &Claim) -> bool {
        let ClaimState::Held { since_ms, .. } = claim.state else {
            return false;
        };
        let age_ms = self.facts.current_age_ms(&claim.name.cluster);
        !self.ledger.is_recovering()
            && age_ms.is_some_and(|age_ms| since_ms + SETTLED_AFTER_MS + age_ms <= self.ledger_ms)
    }

    fn slots(&self, row: &ClaimTemplate) -> impl Iterator<Item = &Claim> {
        (0..row.slots)
            .filter_map(|number| Some(&**self.ledger.claim_named(&row.name.slot(number))?))
    }

    /// Returns true if no pod uses a slot of the template, and no existing pod is selected by it.
    fn is_idle(&self, row: &ClaimTemplate) -> bool {
        let name = &row.name;
        let is_selected = |pod: &NamedPod| pod.fact.is_selected_by(row.selection());
        self.facts.current_age_ms(&name.cluster).is_some()
            && self.slots(row).all(|slot| self.is_vacant(slot))
            && !self
                .pods(&name.cluster, &name.namespace)
                .iter()
                .any(is_selected)
    }
}

fn misplaced(cluster: &ClusterName, workload: &Workload) -> Option<Finding> {
    let all = workload.misplaced_annotations.iter();
    let of_pods: BTreeMap<_, _> = all
        .filter(|(name, _)| annotations::is_known(name))
        .collect();
    let first = of_pods.keys().next()?;
    let (kind, name) = Kind::split(&workload.name);
    let namespace = &workload.namespace;
    // Escape single quotes, because the workload's author controls these values and they are placed
    // in a quoted shell command.
    let values = format!("{of_pods:?}").replace('\'', "\\u0027");
    let mut patch =
        format!(r#"{{"spec":{{"template":{{"metadata":{{"annotations":{values}}}}}}}}}"#);
    if kind == Kind::CronJob {
        patch = format!(r#"{{"spec":{{"jobTemplate":{patch}}}}}"#);
    }
    let remedy = if kind == Kind::Job {
        "and create the Job again".to_owned()
    } else {
        format!("or run `kubectl -n {namespace} patch {kind}/{name} --type merge -p '{patch}'`")
    };
    let message = format!(
        "the annotation {first} on {kind} {namespace}/{name} has no effect, because Berth reads it only on pods; move it into the \
         manifest's pod template, {remedy}"
    );
    let subject = Subject {
        kind,
        ..Subject::pod(cluster, namespace, name)
    };
    Some(Finding::new(Reason::AnnotationMisplaced, subject, message))
}
