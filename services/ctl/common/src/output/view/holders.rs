//! Displays the result of `berthctl whohas` for a range, with one line per address.

use berth_proto::json::state_name;
use berth_proto::v1;
use serde::Serialize;

use super::allocation::pod_name;
use super::wording;
use super::{Item, List, holding, moment};
use crate::output::listing::Rows;
use crate::output::{Document, table};

/// The text before a claim's name in the HOLDER column.
const CLAIM_PREFIX: &str = "claim ";

/// The states of the addresses in a range.
///
/// If an address has a previous holder, the default table shows it in a separate LAST HOLDER
/// column. It must not appear under HOLDER, because scripts read that column as the current holder.
#[derive(Debug, Serialize)]
pub struct Holders(pub List<v1::WhoHasResponse>);

impl Document for Holders {
    fn text(&self) -> String {
        let items = &self.0.items;
        if items.iter().all(|item| item.last_holding.is_none()) {
            return self.0.text();
        }
        let line = |item: &v1::WhoHasResponse| {
            let mut cells = super::reworded_rows(item).concat();
            cells.push(
                item.last_holding
                    .as_ref()
                    .map(holding::short_holder)
                    .unwrap_or_default(),
            );
            cells
        };
        let header = [v1::WhoHasResponse::HEADER, &["LAST HOLDER"]].concat();
        table::columns(&header, items.iter().map(line))
    }

    fn listed(&self) -> Option<Rows> {
        self.0.listed()
    }

    fn reword(&self, cells: &mut [String]) {
        self.0.reword(cells);
    }

    fn left_out(&self) -> Vec<String> {
        self.0.left_out()
    }
}

impl Item for v1::WhoHasResponse {
    const HEADER: &'static [&'static str] =
        &["ADDRESS", "STATE", "HOLDER", "NODE", "VSWITCH", "SINCE"];
    const NONE: &'static str =
        "no address in this range is in use: each is free or outside all vSwitches";

    fn rows(&self) -> Vec<Vec<String>> {
        let node = self
            .allocation
            .as_ref()
            .map(|allocation| allocation.node.clone());
        vec![vec![
            self.address.clone(),
            state_name(self.state).unwrap_or_default(),
            holder(self),
            node.unwrap_or_default(),
            self.vswitch.clone(),
            moment(self.since_wall_ms),
        ]]
    }

    fn reword_row(cells: &mut [String]) {
        wording::reword_column(Self::HEADER, cells, "HOLDER", |holder| {
            match holder.strip_prefix(CLAIM_PREFIX) {
                Some(name) => format!("{CLAIM_PREFIX}{}", wording::claim_name(name)),
                None => holder.to_owned(),
            }
        });
    }
}

fn holder(answer: &v1::WhoHasResponse) -> String {
    match (&answer.allocation, &answer.reservation) {
        (Some(allocation), _) => match pod_name(allocation) {
            name if name.is_empty() => {
                allocation
                    .attachment
                    .clone()
                    .unwrap_or_default()
                    .container_id
            }
            name => name,
        },
        (None, Some(reservation)) => format!("reserved for {}", reservation.owner),
        (None, None) if !answer.claim.is_empty() => format!("{CLAIM_PREFIX}{}", answer.claim),
        (None, None) if answer.host.is_empty() => answer.withheld_reason.clone(),
        (None, None) => answer.host.clone(),
    }
}
