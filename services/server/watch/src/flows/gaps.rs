//! Describes the gaps in the result of a flow query, which are the periods and nodes for which
//! records may be missing. This module does no I/O.

use super::Record;
use berth_proto::v1::{FlowGap, FlowGapCause, FlowQuery};
use berthd_leader::wall_clock::date;
use std::collections::{BTreeMap, BTreeSet};

/// If there are more gaps with the same cause than this, they are merged into one. It is also the
/// maximum number of nodes that a message names.
const LISTED_MAX: usize = 5;
/// The maximum number of gaps accepted in one node's reply. A correct agent sends fewer.
const OF_NODE_MAX: usize = 1_000;

/// Returns a gap with this cause that covers all periods of the query.
pub(super) fn whole(cause: FlowGapCause, query: &FlowQuery) -> FlowGap {
    let selectors = || query.selectors.iter();
    FlowGap {
        cause: cause.into(),
        from_wall_ms: selectors()
            .map(|selector| selector.from_wall_ms)
            .min()
            .unwrap_or(0),
        until_wall_ms: selectors()
            .map(|selector| selector.until_wall_ms)
            .max()
            .unwrap_or(0),
        ..FlowGap::default()
    }
}

/// Returns a gap with this cause that covers the period of one of a node's flow records.
pub(super) fn during(cause: FlowGapCause, node: &str, record: &Record) -> FlowGap {
    FlowGap {
        nodes: vec![node.to_owned()],
        cause: cause.into(),
        from_wall_ms: record.first_wall_ms,
        until_wall_ms: record.last_wall_ms,
        ..FlowGap::default()
    }
}

/// Validates the gaps in an agent's reply. An unknown cause, as from a newer release, is treated as
/// "not recorded".
pub(super) fn validate(mut gaps: Vec<FlowGap>) -> Vec<FlowGap> {
    gaps.truncate(OF_NODE_MAX);
    for gap in &mut gaps {
        if ![
            FlowGapCause::Full,
            FlowGapCause::DenialsFull,
            FlowGapCause::Cut,
            FlowGapCause::Clock,
            FlowGapCause::Timeout,
            FlowGapCause::OpenUnknown,
        ]
        .contains(&gap.cause())
        {
            gap.cause = FlowGapCause::NotRecorded.into();
        }
    }
    gaps
}

/// Merges numerous gaps of the same cause into one, and adds a message for the user to each gap.
pub fn with_messages(gaps: impl IntoIterator<Item = FlowGap>) -> Vec<FlowGap> {
    let mut by_cause: BTreeMap<FlowGapCause, Vec<FlowGap>> = BTreeMap::new();
    for gap in gaps {
        by_cause.entry(gap.cause()).or_default().push(gap);
    }
    let mut all = Vec::new();
    for (cause, gaps) in by_cause {
        if gaps.len() > LISTED_MAX || cause == FlowGapCause::NoAnswer {
            all.push(with_message(merge_gaps(cause, &gaps), "at times between"));
        } else {
            all.extend(gaps.into_iter().map(|gap| with_message(gap, "between")));
        }
    }
    all.sort_by(|first, second| first.cause.cmp(&second.cause));
    all
}

fn merge_gaps(cause: FlowGapCause, gaps: &[FlowGap]) -> FlowGap {
    let nodes = BTreeSet::from_iter(gaps.iter().flat_map(|gap| &gap.nodes));
    FlowGap {
        nodes: nodes.into_iter().cloned().collect(),
        from_wall_ms: gaps.iter().map(|gap| gap.from_wall_ms).min().unwrap_or(0),
        until_wall_ms: gaps.iter().map(|gap| gap.until_wall_ms).max().unwrap_or(0),
        cause: cause.into(),
        missed: gaps
            .iter()
            .map(|gap| gap.missed)
            .fold(0, u64::saturating_add),
        message: String::new(),
    }
}

fn with_message(gap: FlowGap, between: &str) -> FlowGap {
    let nodes = named(&gap.nodes);
    let period = format!(
        "{between} {} and {}",
        date(gap.from_wall_ms),
        date(gap.until_wall_ms)
    );
    let missed = gap.missed;
    let message = match gap.cause() {
        FlowGapCause::NoAnswer => format!(
            "{nodes} gave no flows; set the Helm value flows.enabled=true (the agent's --flows), or see `berthctl check` for an agent that is down"
        ),
        FlowGapCause::Removed => format!(
            "{nodes} left the cluster with the flows on the disk; the other end of each call may still have it"
        ),
        FlowGapCause::Clock => format!(
            "the clock of {nodes} differed from the leader's by more than 2 s {period}, so its flows may have wrong times and names; synchronise the clocks"
        ),
        FlowGapCause::Timeout => format!(
            "the query of {nodes} timed out, so flows {period} are missing; ask for a shorter period, or see `berthctl check` for an agent that hangs"
        ),
        FlowGapCause::OpenUnknown => format!(
            "{nodes} did not record all open connections {period}; look there for a pod that scans"
        ),
        FlowGapCause::Coarse => format!(
            "the records of {nodes} {period} are too coarse to tell some pods apart; raise the Helm value flows.sizeMiB to keep exact ones for longer"
        ),
        FlowGapCause::Unnamed => format!(
            "{nodes} masqueraded a caller {period} that is none of its known pods; see `berthctl flows --node` for its address"
        ),
        FlowGapCause::Full => format!(
            "{nodes} missed {missed} calls {period}, because there were too many to keep; look there for a pod that scans"
        ),
        FlowGapCause::DenialsFull if missed == 0 => format!(
            "{nodes} may have missed denied calls {period}, because the agent was down or busy; see its log"
        ),
        FlowGapCause::DenialsFull => format!(
            "{nodes} missed {missed} denied calls {period}, because the kernel's set was full; look there for a pod that scans"
        ),
        FlowGapCause::Cut if gap.nodes.is_empty() => format!(
            "the answer is too large, and lacks flows {period}; ask for a shorter period, a namespace or a node"
        ),
        FlowGapCause::Cut => format!(
            "the answer of {nodes} is too large, and lacks {missed} calls {period}; ask for a shorter period, a namespace or a node"
        ),
        _ => format!(
            "{nodes} kept no flows {period}: recording was off or interrupted, or newer flows took the room; raise the Helm value flows.sizeMiB to keep more"
        ),
    };
    FlowGap { message, ..gap }
}

fn named(nodes: &[String]) -> String {
    let (listed, others) = nodes.split_at(nodes.len().min(LISTED_MAX));
    match (listed, others.len()) {
        ([only], _) => format!("node {only}"),
        (_, 0) => format!("the nodes {}", listed.join(", ")),
        (_, more) => format!("the nodes {} and {more} more", listed.join(", ")),
    }
}
