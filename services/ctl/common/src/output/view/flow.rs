//! Displays recorded network connections. Also displays which pods may have made a connection whose
//! source was translated to a shared address, such as the node's.

use berth_proto::v1;
use serde::Serialize;

use super::holding::{self, with_local_times};
use super::moment;
use crate::output::listing::Rows;
use crate::output::{Document, Format, table};
use crate::time::Moment;

const HEADER: &[&str] = &[
    "FROM",
    "TO",
    "PROTOCOL",
    "PORT",
    "VERDICT",
    "CALLS",
    "LAST",
    "FIRST",
    "FROM_ADDRESS",
    "TO_ADDRESS",
    "SEEN_AS",
    "FROM_WORKLOAD",
    "TO_WORKLOAD",
    "FROM_NODE",
    "TO_NODE",
];
/// The JSON fields that `-o wide` shows in addition to the columns in [`HEADER`].
const WIDE_FIELDS: &str = "destination.cluster destination.kind destination.namespace destination.pod \
    source.cluster source.kind source.namespace source.pod open";
/// The JSON fields that CSV output adds after the columns in `HEADER`.
///
/// Scripts read CSV columns by position. So do not remove a field even if it duplicates a column,
/// and add new fields only at the end.
const CSV_FIELDS: &str = "destination.address destination.cluster destination.kind destination.namespace \
    destination.node destination.pod destination.workload source.address source.cluster source.kind \
    source.namespace source.node source.pod source.workload open";
const TABLE: &[&str] = &[
    "FROM", "TO", "PROTOCOL", "PORT", "VERDICT", "CALLS", "OPEN", "LAST",
];
const RETENTION: &[&str] = &["NODE", "OLDEST"];

/// The network connections that were recorded during a period.
#[derive(Debug, Serialize)]
pub struct Flows {
    /// The connections, with the most recent first.
    pub items: Vec<v1::Flow>,
    /// The start of the queried period, as an absolute time. The field `until` is the period's end.
    /// If the user gave `--until`, that instant itself is excluded.
    pub since: String,
    pub until: String,
    pub gaps: Vec<v1::FlowGap>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
}

impl From<v1::ListFlowsResponse> for Flows {
    fn from(answer: v1::ListFlowsResponse) -> Self {
        Self {
            items: answer.flows,
            since: Moment(answer.from_wall_ms).rfc3339(),
            until: Moment(answer.until_wall_ms).rfc3339(),
            gaps: answer.gaps,
            hints: Vec::new(),
        }
    }
}

impl Document for Flows {
    fn text(&self) -> String {
        if self.items.is_empty() {
            return "no matching flows".into();
        }
        let line = |flow: &v1::Flow| {
            let mut cells = cells(flow);
            cells.truncate(TABLE.len() - 2);
            cells.extend([flow.open.to_string(), moment(flow.last_wall_ms)]);
            cells
        };
        table::columns(TABLE, self.items.iter().map(line))
    }

    fn listed(&self) -> Option<Rows> {
        Some(Rows {
            key: "items",
            header: HEADER,
            items: self.items.iter().map(|flow| vec![cells(flow)]).collect(),
        })
    }

    fn fixed_columns(&self, format: Format) -> Option<Vec<&'static str>> {
        let fields = match format {
            Format::Table => return Some(TABLE.to_vec()),
            Format::Csv => CSV_FIELDS,
            _ => WIDE_FIELDS,
        };
        Some(HEADER.iter().copied().chain(fields.split(' ')).collect())
    }

    fn left_out(&self) -> Vec<String> {
        sentences(&self.gaps)
    }

    fn hints(&self) -> &[String] {
        &self.hints
    }
}

/// The result of `berthctl flows --retention`: the time of each node's oldest recorded connection.
#[derive(Debug, Serialize)]
pub struct Retention {
    pub items: Vec<v1::FlowRetention>,
    pub gaps: Vec<v1::FlowGap>,
}

impl Document for Retention {
    fn text(&self) -> String {
        table::columns(RETENTION, self.listed().unwrap_or_default().items.concat())
    }

    fn listed(&self) -> Option<Rows> {
        let lines = |retention: &v1::FlowRetention| {
            vec![vec![
                retention.node.clone(),
                moment(retention.oldest_wall_ms),
            ]]
        };
        Some(Rows {
            key: "items",
            header: RETENTION,
            items: self.items.iter().map(lines).collect(),
        })
    }

    fn left_out(&self) -> Vec<String> {
        sentences(&self.gaps)
    }
}

pub fn sentences(gaps: &[v1::FlowGap]) -> Vec<String> {
    gaps.iter()
        .map(|gap| with_local_times(&gap.message))
        .collect()
}

fn cells(flow: &v1::Flow) -> Vec<String> {
    let from = flow.source.clone().unwrap_or_default();
    let to = flow.destination.clone().unwrap_or_default();
    vec![
        name(&from),
        name(&to),
        flow.protocol.clone(),
        if flow.port == 0 {
            String::new()
        } else {
            flow.port.to_string()
        },
        flow.verdict.clone(),
        flow.calls.to_string(),
        moment(flow.last_wall_ms),
        moment(flow.first_wall_ms),
        from.address,
        to.address,
        flow.seen_as.clone(),
        from.workload,
        to.workload,
        from.node,
        to.node,
    ]
}

/// Returns the name to display for one end of a connection: its pod, workload or node, or else its
/// address.
fn name(end: &v1::FlowEnd) -> String {
    match [&end.pod, &end.workload]
        .into_iter()
        .find(|name| !name.is_empty())
    {
        Some(name) => format!("{}/{name}", end.namespace),
        None if end.kind() == v1::FlowEndKind::Node => format!("node:{}", end.node),
        None => end.address.clone(),
    }
}

/// Describes who may have made a connection from a node's `address`. That can be the node itself,
/// or any pod whose traffic the node masquerades. Returns one sentence, followed by a table if
/// there are several candidates.
pub fn callers(address: &str, callers: &v1::Callers, moment: &str) -> String {
    let candidates = candidates(callers);
    let node = candidates.first().map_or("", |(holding, _)| &holding.node);
    match candidates[..] {
        [(only, _)] if only.kind() == v1::HoldingKind::Node => {
            return format!("{address}: node {node} ({moment})");
        }
        [(only, _)] => {
            return format!(
                "{address}: pod {}, masqueraded by node {node} ({moment})",
                holding::holder(only)
            );
        }
        _ => {}
    }
    let line = |(candidate, has_called): &(&v1::Holding, bool)| {
        let called = if *has_called { "yes" } else { "" };
        vec![
            candidate.kind.clone(),
            holding::holder(candidate),
            candidate.address.clone(),
            called.to_owned(),
        ]
    };
    let table = table::columns(
        &["KIND", "CANDIDATE", "ADDRESS", "CALLED"],
        candidates.iter().map(line),
    );
    let count = callers.count;
    format!(
        "{address}: node {node}, whose masqueraded pods share it; {count} candidates ({moment})\n{table}"
    )
}

/// Describes which pods may have made a connection from `address`, which belongs to an egress
/// claim. Such a claim gives several pods one shared source address.
///
/// Returns one sentence. Unless exactly one pod is known to have made the connection, a table of
/// candidates follows.
pub fn egress_callers(address: &str, callers: &v1::Callers, moment: &str) -> String {
    if let [(only, true)] = candidates(callers)[..] {
        let pod = holding::holder(only);
        return format!(
            "{address}: pod {pod} on node {}, by an egress claim ({moment})",
            only.node
        );
    }
    let list = candidate_list(callers, moment);
    format!("{address}: an egress claim, whose pods share it; {list}")
}

/// Describes which pods may have made a connection from `address`, which was unused at the time in
/// question, but was a shared source address just before or after it.
pub fn nearby_callers(address: &str, callers: &v1::Callers, moment: &str) -> String {
    let list = candidate_list(callers, moment);
    format!("{address}: unused at that time, but shared by pods just before or after; {list}")
}

/// Returns the number of candidates and the time in question, followed by a table of the
/// candidates.
fn candidate_list(callers: &v1::Callers, moment: &str) -> String {
    let lines = candidates(callers).into_iter().map(|(pod, has_called)| {
        let called = if has_called { "yes" } else { "" };
        vec![
            holding::holder(pod),
            pod.node.clone(),
            pod.address.clone(),
            called.to_owned(),
        ]
    });
    let table = table::columns(&["CANDIDATE", "NODE", "ADDRESS", "CALLED"], lines);
    let count = callers.count;
    let noun = if count == 1 {
        "candidate"
    } else {
        "candidates"
    };
    format!("{count} {noun} ({moment})\n{table}")
}

/// Returns each candidate's holding, and whether its node has recorded a matching connection.
fn candidates(callers: &v1::Callers) -> Vec<(&v1::Holding, bool)> {
    let all = callers.candidates.iter();
    all.filter_map(|candidate| Some((candidate.holding.as_ref()?, candidate.called)))
        .collect()
}
