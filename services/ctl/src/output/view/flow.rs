//! Who has called whom, and who was behind a node's address.

use berth_proto::v1;
use serde::Serialize;

use super::holding::{self, with_local_times};
use super::moment;
use crate::output::listing::Rows;
use crate::output::{Document, table};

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
const TABLE_COLUMNS: usize = 7;

/// The flows of a period.
#[derive(Debug, Serialize)]
pub struct Flows {
    /// The latest first.
    pub items: Vec<v1::Flow>,
    /// The period as it was understood; null with --watch.
    pub since: Option<String>,
    pub until: Option<String>,
    pub gaps: Vec<v1::FlowGap>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
}

impl Document for Flows {
    fn text(&self) -> String {
        if self.items.is_empty() {
            return "no matching flows".into();
        }
        let lines = self
            .items
            .iter()
            .map(|flow| cells(flow)[..TABLE_COLUMNS].to_vec());
        table::columns(&HEADER[..TABLE_COLUMNS], lines)
    }

    fn listed(&self) -> Option<Rows> {
        Some(Rows {
            key: "items",
            header: HEADER,
            items: self.items.iter().map(|flow| vec![cells(flow)]).collect(),
        })
    }

    fn table_columns(&self) -> Option<usize> {
        Some(TABLE_COLUMNS)
    }

    fn left_out(&self) -> Vec<String> {
        sentences(&self.gaps)
    }

    fn hints(&self) -> &[String] {
        &self.hints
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

/// The pod, the workload or the node; else the address.
fn name(end: &v1::FlowEnd) -> String {
    match [&end.pod, &end.workload]
        .into_iter()
        .find(|name| !name.is_empty())
    {
        Some(name) => format!("{}/{name}", end.namespace),
        None if end.kind == "node" => format!("node:{}", end.node),
        None => end.address.clone(),
    }
}

/// One sentence about a node's address, and below it a table if several candidates are left.
pub fn callers(address: &str, callers: &v1::Callers, moment: &str) -> String {
    let candidates = callers.candidates.iter();
    let candidates =
        Vec::from_iter(candidates.filter_map(|one| Some((one.holding.as_ref()?, one.called))));
    let node = candidates.first().map_or("", |(holding, _)| &holding.node);
    match candidates[..] {
        [(only, _)] if only.kind == "node" => return format!("{address}: node {node} ({moment})"),
        [(only, _)] => {
            return format!(
                "{address}: pod {}, masqueraded by node {node} ({moment})",
                holding::holder(only)
            );
        }
        _ => {}
    }
    let line = |(one, has_called): &(&v1::Holding, bool)| {
        let called = if *has_called { "yes" } else { "" };
        vec![
            one.kind.clone(),
            holding::holder(one),
            one.address.clone(),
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
