//! Displays whether NetworkPolicies allow a connection, and the connections that they have denied.

use std::collections::BTreeSet;

use berth_proto::v1;
use serde::Serialize;

use super::{Item, moment};
use crate::output::Document;
use crate::output::listing::Rows;
use crate::output::table;

/// The connections that NetworkPolicies have recently denied.
#[derive(Debug, Serialize)]
pub struct DenialList {
    /// The denied connections, newest first.
    pub items: Vec<v1::Denial>,
    /// The number of older records that the leader has discarded for lack of space.
    pub dropped: u64,
}

fn verdict(allowed: bool) -> &'static str {
    if allowed { "allowed" } else { "denied" }
}

impl Document for v1::TraceResponse {
    fn text(&self) -> String {
        let Self { from, to, port, .. } = self;
        let steps = [("egress", &self.egress), ("ingress", &self.ingress)]
            .into_iter()
            .filter_map(|(direction, step)| {
                let step = step.as_ref()?;
                let cells = [direction, verdict(step.allowed), &step.reason];
                Some(cells.map(str::to_owned).to_vec())
            });
        let mut text = format!(
            "{}: {from} -> {to} on {port}\n\n{}",
            verdict(self.allowed),
            table::lines(steps)
        );
        let steps = [&self.egress, &self.ingress].into_iter().flatten();
        let denying = steps
            .filter(|step| !step.allowed)
            .flat_map(|step| &step.policies);
        let denying = BTreeSet::from_iter(denying.map(String::as_str));
        if !denying.is_empty() {
            text += &format!(
                "\n\nthese policies select the pod, but have no rule that allows the connection: {}",
                Vec::from_iter(denying).join(", ")
            );
        }
        if !self.notes.is_empty() {
            text += &format!("\n\nnote: {}", self.notes.join("\nnote: "));
        }
        text
    }

    fn is_success(&self) -> bool {
        self.allowed
    }
}

impl Item for v1::Denial {
    const HEADER: &'static [&'static str] = &[
        "FROM",
        "TO",
        "PROTOCOL",
        "PORT",
        "DIRECTION",
        "ACTION",
        "PACKETS",
        "NODE",
        "LAST SEEN",
    ];
    const NONE: &'static str = "no denied connections are recorded";

    fn rows(&self) -> Vec<Vec<String>> {
        let end =
            |pod: &String, address: &String| if pod.is_empty() { address } else { pod }.clone();
        vec![vec![
            end(&self.source_pod, &self.source),
            end(&self.destination_pod, &self.destination),
            self.protocol.clone(),
            match self.port {
                0 => String::new(),
                port => port.to_string(),
            },
            if self.egress { "egress" } else { "ingress" }.to_owned(),
            if self.audited { "audited" } else { "dropped" }.to_owned(),
            self.packets.to_string(),
            self.node.clone(),
            moment(self.last_seen_ms),
        ]]
    }
}

impl Document for DenialList {
    fn text(&self) -> String {
        if self.items.is_empty() {
            v1::Denial::NONE.to_owned()
        } else {
            table::columns(v1::Denial::HEADER, self.items.iter().flat_map(Item::rows))
        }
    }

    fn left_out(&self) -> Vec<String> {
        super::if_any(
            self.dropped,
            "older records of traffic denied by NetworkPolicies are no longer kept",
        )
    }

    fn listed(&self) -> Option<Rows> {
        Some(Rows {
            key: "items",
            header: v1::Denial::HEADER,
            items: self.items.iter().map(Item::rows).collect(),
        })
    }
}
