//! Displays the pods that were refused an address.

use berth_proto::v1;
use serde::Serialize;

use super::{Item, moment};
use crate::output::Document;
use crate::output::listing::Rows;
use crate::output::table;

/// The pods that were refused an address, combined from all servers.
#[derive(Debug, Serialize)]
pub struct RefusalList {
    /// The refused pods, with the most recent refusal first.
    pub items: Vec<v1::RefusedPod>,
    /// Notes about what may be missing from the list. See [`Document::left_out`].
    #[serde(skip)]
    pub left_out: Vec<String>,
}

impl Item for v1::RefusedPod {
    const HEADER: &'static [&'static str] =
        &["POD", "NODE", "REASON", "COUNT", "FIRST", "LAST", "MESSAGE"];
    const NONE: &'static str = "no refused pods are recorded";

    fn rows(&self) -> Vec<Vec<String>> {
        let pod = format!("{}/{}", self.namespace, self.pod);
        vec![vec![
            pod.trim_start_matches('/').to_owned(),
            self.node.clone(),
            self.reason.clone(),
            self.count.to_string(),
            moment(self.first_wall_ms),
            moment(self.last_wall_ms),
            self.message.clone(),
        ]]
    }
}

impl Document for RefusalList {
    fn text(&self) -> String {
        if self.items.is_empty() {
            v1::RefusedPod::NONE.to_owned()
        } else {
            table::columns(
                v1::RefusedPod::HEADER,
                self.items.iter().flat_map(Item::rows),
            )
        }
    }

    fn listed(&self) -> Option<Rows> {
        Some(Rows {
            key: "items",
            header: v1::RefusedPod::HEADER,
            items: self.items.iter().map(Item::rows).collect(),
        })
    }

    fn left_out(&self) -> Vec<String> {
        self.left_out.clone()
    }
}
