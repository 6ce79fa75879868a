//! Displays holdings. A holding records that a pod, claim or reservation held an address, and from
//! when to when.

use berth_proto::v1::{self, HoldingKind};
use serde::Serialize;

use super::{moment, wording};
use crate::output::listing::Rows;
use crate::output::{Document, table};
use crate::time::zone;

/// The columns of the list of holdings. All fields are listed explicitly, so that CSV output always
/// has the same columns, even if it is empty.
const HEADER: &[&str] = &[
    "ADDRESS",
    "KIND",
    "HOLDER",
    "NODE",
    "VSWITCH",
    "FROM",
    "UNTIL",
    "END_CAUSE",
    "CLUSTER",
    "NAMESPACE",
    "POD",
    "POD_UID",
    "WORKLOAD",
    "INTERFACE",
    "CONTAINER_ID",
    "CLAIM",
    "OWNER",
    "BEGAN_EARLIER",
    "END_REASON",
    "ENDED_BY",
    "END_REVISION",
];
/// The number of leading columns of `HEADER` that the default table shows.
const TABLE_COLUMNS: usize = 8;

/// The result of `berthctl holdings`: who held which address at any time during a period.
#[derive(Debug, Default, Serialize)]
pub struct Holdings {
    pub items: Vec<v1::Holding>,
    /// The start of the queried period as an absolute time, or `None` if the period has no start.
    /// The field `until` is the period's end.
    pub since: Option<String>,
    pub until: Option<String>,
    /// The time at which the retained history begins, or `None` if no history has been deleted yet.
    pub kept_since: Option<String>,
    pub gaps: Vec<v1::HistoryGap>,
    pub revision: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
}

impl Document for Holdings {
    fn text(&self) -> String {
        if self.items.is_empty() {
            return "no matching holdings".into();
        }
        let line = |holding: &v1::Holding| {
            let until = match holding.until_wall_ms {
                0 => "still held".to_owned(),
                wall_ms => moment(wall_ms),
            };
            let mut cells = table_cells(holding, beginning(holding), until);
            self.reword(&mut cells);
            cells
        };
        table::columns(&HEADER[..TABLE_COLUMNS], self.items.iter().map(line))
    }

    fn listed(&self) -> Option<Rows> {
        Some(Rows {
            key: "items",
            header: HEADER,
            items: self
                .items
                .iter()
                .map(|holding| vec![cells(holding)])
                .collect(),
        })
    }

    fn reword(&self, cells: &mut [String]) {
        if let [_, kind, holder, ..] = cells
            && HoldingKind::from(kind.as_str()) == HoldingKind::Claim
        {
            *holder = wording::claim_name(holder);
        }
    }

    fn has_sentences(&self) -> bool {
        false
    }

    fn table_columns(&self) -> Option<usize> {
        Some(TABLE_COLUMNS)
    }

    fn left_out(&self) -> Vec<String> {
        self.gaps
            .iter()
            .map(|gap| with_local_times(&gap.message))
            .collect()
    }

    fn hints(&self) -> &[String] {
        &self.hints
    }
}

fn table_cells(holding: &v1::Holding, from: String, until: String) -> Vec<String> {
    vec![
        holding.address.clone(),
        holding.kind.clone(),
        holder(holding),
        holding.node.clone(),
        holding.vswitch.clone(),
        from,
        until,
        holding.end_cause.clone(),
    ]
}

fn cells(holding: &v1::Holding) -> Vec<String> {
    let mut cells = table_cells(
        holding,
        moment(holding.from_wall_ms),
        moment(holding.until_wall_ms),
    );
    let end_revision = (holding.end_revision > 0).then(|| holding.end_revision.to_string());
    cells.extend([
        holding.cluster.clone(),
        holding.namespace.clone(),
        holding.pod.clone(),
        holding.pod_uid.clone(),
        holding.workload.clone(),
        holding.interface.clone(),
        holding.container_id.clone(),
        holding.claim.clone(),
        holding.owner.clone(),
        holding.began_earlier.to_string(),
        holding.end_reason.clone(),
        holding.ended_by.clone(),
        end_revision.unwrap_or_default(),
    ]);
    cells
}

/// Returns the name of the pod, claim, reservation owner or node that held the address.
pub fn holder(holding: &v1::Holding) -> String {
    match holding.kind() {
        HoldingKind::Claim => holding.claim.clone(),
        HoldingKind::Reservation => holding.owner.clone(),
        HoldingKind::Node => holding.node.clone(),
        _ if holding.pod.is_empty() => holding.container_id.clone(),
        _ => format!("{}/{}", holding.namespace, holding.pod),
    }
}

/// Like [`holder`], but names a claim as users type it.
pub fn short_holder(holding: &v1::Holding) -> String {
    match holding.kind() {
        HoldingKind::Claim => wording::claim_name(&holding.claim),
        _ => holder(holding),
    }
}

/// Formats the time at which the holder got the address. If we only know that it already had the
/// address at a certain time, the result is "before" followed by that time.
pub fn beginning(holding: &v1::Holding) -> String {
    let before = if holding.began_earlier { "before " } else { "" };
    format!("{before}{}", moment(holding.from_wall_ms))
}

/// Converts the timestamps in a message from the server to the user's time zone.
pub fn with_local_times(sentence: &str) -> String {
    let word = |word: &str| {
        let time = word.trim_end_matches([',', ';', ':', '.']);
        format!("{}{}", zone::shown(time), &word[time.len()..])
    };
    sentence.split(' ').map(word).collect::<Vec<_>>().join(" ")
}
