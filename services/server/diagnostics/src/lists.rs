//! Sorts and limits findings for `berthctl check` and for Kubernetes events, so that they fit into
//! one reply.

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::{Reason, Severity};
use berth_proto::v1;
use std::collections::{BTreeMap, HashMap};

/// The maximum number of findings in one reply, chosen so that they fit into one gRPC message
/// together with their IDs and acknowledgements.
const FINDINGS_MAX: usize = 2_000;
/// The average size allowed for each finding's message and names. Multiplied by the maximum count,
/// it gives the size limit of a list.
const BYTES_PER_FINDING: usize = 1_200;
/// The maximum number of Kubernetes events in one reply. More than that usually have the same
/// cause, and would not be read.
const EVENTS_MAX: usize = 1_000;
/// The maximum number of events about NetworkPolicies in one reply, in addition to `EVENTS_MAX`.
const POLICY_EVENTS_MAX: usize = 500;

/// Builds the list of findings for `berthctl check`, `berthctl status` and the console, with the
/// most severe first.
pub fn report(mut all: Vec<Finding>) -> v1::ListWarningsResponse {
    all.sort_by_key(|finding| (finding.acknowledgement.is_some(), finding.severity()));
    let totals = count_by_reason(&all);
    let kept = limited(all, FINDINGS_MAX);
    let mut report = v1::ListWarningsResponse {
        has_severities: true,
        ..Default::default()
    };
    let shown = count_by_reason(&kept);
    for (reason, total) in totals {
        let shown = shown.get(&reason).copied().unwrap_or(0);
        if shown < total {
            report.left_out.push(format!(
                "only {shown} of {total} {} warnings are listed; the others appear as you resolve these", reason.name()
            ));
        }
    }
    for finding in kept {
        if finding.acknowledgement.is_some() {
            report.acknowledged.push(finding.into());
        } else if finding.severity() == Severity::Note {
            report.notes.push(finding.into());
        } else {
            report.warnings.push(finding.into());
        }
    }
    report
}

/// Returns the findings to publish as Kubernetes events.
///
/// If an agent reports several problems with the same reason, they are merged into one event. A
/// finding about a pod may produce a second event, on the pod's workload.
pub fn events(all: &[Finding]) -> Vec<Finding> {
    let mut problems = HashMap::<_, usize>::new();
    for finding in all.iter().filter(|finding| finding.is_from_agent) {
        *problems
            .entry((&finding.subject, &finding.reason))
            .or_default() += 1;
    }
    let mut events = Vec::new();
    for finding in all
        .iter()
        .filter(|finding| finding.severity() != Severity::Note)
    {
        if !finding.is_from_agent {
            events.push(finding.clone());
            events.extend(of_workload(finding));
        } else if let Some(count) = problems.remove(&(&finding.subject, &finding.reason)) {
            let mut event = finding.clone();
            if count > 1 {
                event.message += &format!(" (and {} more: see `berthctl check`)", count - 1);
            }
            events.push(event);
        }
    }
    events
}

/// Returns the events to publish, limited to as many as the operator gets in one reply. Those about
/// NetworkPolicies come last.
pub fn first_events(all: &[Finding]) -> Vec<Finding> {
    let (of_policies, others) = events(all)
        .into_iter()
        .partition(|finding| finding.subject.kind == Kind::NetworkPolicy);
    let mut first = limited(others, EVENTS_MAX);
    first.extend(limited(of_policies, POLICY_EVENTS_MAX));
    first
}

fn of_workload(of_pod: &Finding) -> Option<Finding> {
    let (kind, name) = of_pod.workload.as_ref()?.split_once('/')?;
    let kind = Kind::named(kind);
    Some(Finding {
        subject: Subject {
            kind,
            name: name.into(),
            ..of_pod.subject.clone()
        },
        message: match of_pod.subject.kind {
            Kind::Pod => format!("pod {}: {}", of_pod.subject.name, of_pod.message),
            _ => of_pod.message.clone(),
        },
        ..of_pod.clone()
    })
}

/// Limits the number and the total size of the findings, keeping their order.
///
/// Each reason gets an equal share of the limit. This way, a problem that every node has, such as a
/// blocked port, cannot crowd out the finding for a waiting pod.
fn limited(all: Vec<Finding>, count_max: usize) -> Vec<Finding> {
    let mut counts = HashMap::<Reason, usize>::new();
    let mut ranked = Vec::new();
    for (place, finding) in all.into_iter().enumerate() {
        let rank = counts.entry(finding.reason.clone()).or_default();
        *rank += 1;
        if *rank <= listed_max(&finding.reason) {
            ranked.push((*rank, place, finding));
        }
    }
    ranked.sort_by_key(|(rank, _, _)| *rank);
    ranked.truncate(count_max);
    let mut bytes = 0;
    ranked.retain(|(_, _, finding)| {
        bytes += finding.message.len() + 2 * finding.id().len();
        bytes <= count_max * BYTES_PER_FINDING
    });
    ranked.sort_by_key(|(_, place, _)| *place);
    ranked.into_iter().map(|(_, _, finding)| finding).collect()
}

fn listed_max(reason: &Reason) -> usize {
    match reason {
        // List only a few findings with these reasons, because many of them usually have the same
        // cause.
        Reason::AddressLeaked
        | Reason::ClaimLost
        | Reason::NodeSilent
        | Reason::NotCompared
        | Reason::PodNotChosen
        | Reason::PodNotMoved
        | Reason::PodOnOtherNetwork
        | Reason::ReservationEnding => 50,
        _ => 1_000,
    }
}

fn count_by_reason(all: &[Finding]) -> BTreeMap<Reason, usize> {
    let mut counts = BTreeMap::new();
    for finding in all {
        *counts.entry(finding.reason.clone()).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn many(reason: Reason, count: usize) -> Vec<Finding> {
        let finding = |node| Finding::new(reason.clone(), Subject::node(node), String::new());
        (0..count).map(finding).collect()
    }

    /// Promise: warnings that are cut off are counted, and a list that fits says nothing (the control).
    #[test]
    fn a_cut_is_said() {
        assert_eq!(report(many(Reason::AddressLeaked, 50)).left_out, [""; 0]);
        let cut = report(many(Reason::AddressLeaked, 51));
        assert_eq!(cut.warnings.len(), 50);
        assert!(cut.left_out[0].starts_with("only 50 of 51 AddressLeaked warnings"));
    }

    /// Promise: no flood of other findings hides an error.
    #[test]
    fn a_flood_hides_no_error() {
        let floods = [Reason::SubnetFull, Reason::NodeFull, Reason::DiskLow];
        let mut all = floods.map(|reason| many(reason, 1_500)).concat();
        all.extend(many(Reason::DuplicateAddress, 1));
        assert_eq!(
            first_events(&all)[EVENTS_MAX - 1].reason,
            Reason::DuplicateAddress
        );
        let listed = report(all).warnings;
        assert_eq!(listed.len(), FINDINGS_MAX);
        assert_eq!(listed[0].severity, "error");
    }
}
