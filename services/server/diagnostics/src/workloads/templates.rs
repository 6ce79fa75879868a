//! Finds claim templates that fail to select their pods, for example because of a typo. A workload
//! that simply has no pods at the moment is not reported.

use super::Workloads;
use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::capacity::near::edit_distance;
use berth_domain::row::{Claim, ClaimTemplate};
use berth_domain::workload::{is_same, split};
use berthd_facts::Workload;

/// The largest edit distance at which a workload's name is suggested as the correction of a typo.
const TYPOS_MAX: usize = 2;

impl Workloads<'_> {
    pub(super) fn unmatched(&self, row: &ClaimTemplate) -> Option<Finding> {
        let name = &row.name;
        let workload = self.workload_of(row);
        let missing = self
            .facts
            .missing_owner(&name.cluster, &name.namespace, &workload);
        let exists = missing.is_none() && self.facts.has_all(&name.cluster, &Kind::of(&workload));
        if exists && row.selector.is_none() || !self.is_idle(row) {
            return None;
        }
        let known = self.facts.workloads(&name.cluster, |candidate| {
            candidate.namespace == name.namespace.as_str()
        });
        let would_match =
            |candidate: &Workload| row.selection().selects(&[&candidate.name], candidate);
        if known.iter().any(would_match) {
            return None;
        }
        let meant = self.meant_workload(row, &known);
        let is_new = !self.slots(row).any(Claim::had_a_holder);
        let is_known = |name: &str| {
            known
                .iter()
                .any(|candidate| candidate.name == name && !candidate.pod_labels.is_empty())
        };
        let mut last_owners = self.slots(row).filter_map(Claim::owners);
        // Decide whether the template's labels are wrong. The operator does not watch every kind of
        // workload, so pods with these labels may come and go without us knowing their workload. If
        // the labels have matched pods before, only blame them if that workload still exists and no
        // longer has them.
        let has_wrong_labels = is_known(&workload)
            || last_owners.any(|owners| workload.is_empty() && is_known(owners.workload()))
            || workload.is_empty() && is_new && self.facts.has_all(&name.cluster, &Kind::CronJob);
        let mut option = format!("--workload {}", meant.unwrap_or("KIND/NAME"));
        let cause = match missing {
            Some(missing) => format!("{missing} does not exist"),
            None if has_wrong_labels => {
                option = "--pod-labels LABELS".into();
                "no pod or pod template has these labels".into()
            }
            // The operator does not report workloads of this kind, so we cannot tell whether this
            // one exists. Only report a mistake if there is a workload with a similar name.
            None if is_new && Kind::of(&workload) != Kind::CronJob => {
                format!("the workload is probably {}", meant?)
            }
            None => return None,
        };
        let subject = Subject {
            kind: Kind::IPClaimTemplate,
            ..Subject::pod(&name.cluster, &name.namespace, &name.name)
        };
        let message = format!(
            "claim template {name} for {} selects no pod, because {cause}; {}",
            row.selection(),
            self.remedy(row, &option)
        );
        Some(Finding {
            workload: meant.map(str::to_owned),
            ..Finding::new(Reason::TemplateUnmatched, subject, message)
        })
    }

    fn remedy(&self, row: &ClaimTemplate, option: &str) -> String {
        let cluster = &row.name.cluster;
        let namespace = &row.name.namespace;
        let name = &row.name.name;
        if self.facts.is_declared(&row.name.slot(0)) {
            return format!(
                "correct it with `kubectl -n {namespace} edit ipclaimtemplate {name}` and re-create the pods, or delete that object"
            );
        }
        format!(
            "correct it with `berthctl claim template set {namespace}/{name} --cluster {cluster} {option}` and re-create the pods, \
             or free its addresses with `berthctl claim template delete {}`",
            row.name
        )
    }

    /// Returns the workload that the template's author probably meant. That is the workload with
    /// the most similar name in the same namespace, skipping any that a template already names.
    fn meant_workload<'a>(&'a self, row: &ClaimTemplate, known: &'a [Workload]) -> Option<&'a str> {
        let (kind, typed) = Kind::split(row.workload.as_str());
        let has_template = |workload: &str| {
            self.ledger.claim_templates().any(|other| {
                other.name.namespace == row.name.namespace
                    && is_same(other.workload.as_str(), workload)
            })
        };
        let pods = self.pods(&row.name.cluster, &row.name.namespace).iter();
        let all = pods.map(|pod| pod.fact.workload()).chain(
            known
                .iter()
                .map(|workload_fact| workload_fact.name.as_str()),
        );
        // If the template names a ReplicaSet, compare the name of its Deployment instead. A
        // Deployment's pods count as belonging to the Deployment, not to its ReplicaSet.
        let parent = typed.rsplit_once('-').filter(|_| kind == Kind::ReplicaSet);
        let typed = parent.map_or(typed, |(parent, _)| parent);
        let measured = all.map(|workload| (edit_distance(typed, split(workload).1), workload));
        let near = measured.filter(|(typos, workload)| {
            *typos <= TYPOS_MAX && *typos < typed.len() && !has_template(workload)
        });
        near.min().map(|(_, workload)| workload)
    }
}
