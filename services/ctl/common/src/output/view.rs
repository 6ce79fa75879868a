//! Defines how each kind of result is displayed: the columns of its table and the format of its
//! cells.
//!
//! The JSON output is the API's own message (see `proto/tests/generated/json.rs`). If a result
//! needs more fields, a struct in this module wraps the message and adds them.

pub mod allocation;
pub mod bgp;
pub mod capacity;
pub mod check;
pub mod claim;
pub mod claim_template;
pub mod cloud;
pub mod eni;
pub mod event;
pub mod explanation;
pub mod facts;
pub mod finding;
pub mod flow;
pub mod holder;
pub mod holders;
pub mod holding;
pub mod identity;
pub mod job;
pub mod login;
pub mod member;
pub mod network_policy;
pub mod node;
pub mod plan;
pub mod pod_networking;
pub mod pool;
pub mod preflight;
pub mod quota;
pub mod raft;
pub mod rebuild;
pub mod recovery;
pub mod refusal;
pub mod releases;
pub mod removal;
pub mod session;
pub mod snapshot;
pub mod state;
pub mod status;
pub mod usage;
pub mod verification;
pub mod version;
pub mod vswitch;
mod wording;

use berth_client::{Client, Error as CallError, PagedRequest};
use serde::Serialize;

use crate::output::Document;
use crate::output::listing::Rows;
use crate::output::table;
use crate::time::{Moment, zone};

/// An object that can be shown as an item of a list.
pub trait Item: Serialize {
    /// The names of the table's columns.
    const HEADER: &'static [&'static str];
    /// Returns the item's rows in the table. Most items have exactly one.
    fn rows(&self) -> Vec<Vec<String>>;
    /// Rewrites one row for people. See [`Document::reword`].
    fn reword_row(_cells: &mut [String]) {}
    fn in_full(&self) -> String {
        table::columns(Self::HEADER, reworded_rows(self))
    }
    /// The message to print if a list of these items is empty.
    const NONE: &'static str;
}

fn reworded_rows<T: Item + ?Sized>(item: &T) -> Vec<Vec<String>> {
    let mut rows = item.rows();
    rows.iter_mut().for_each(|cells| T::reword_row(cells));
    rows
}

impl<T: Item> Document for T {
    fn text(&self) -> String {
        self.in_full()
    }

    fn reword(&self, cells: &mut [String]) {
        T::reword_row(cells);
    }

    fn listed(&self) -> Option<Rows> {
        Some(Rows {
            key: "",
            header: T::HEADER,
            items: vec![self.rows()],
        })
    }
}

/// A list result. Its JSON has the form `{"items": [...], "revision": 12}`.
#[derive(Debug, Default, Serialize)]
pub struct List<T> {
    /// The items, in the order in which the server returned them.
    pub items: Vec<T>,
    /// The ledger revision at which the last page was read.
    pub revision: u64,
    /// True if each item should be shown in detail rather than as a table row.
    #[serde(skip)]
    pub in_full: bool,
    /// The message to print instead of `Item::NONE` if the list is empty, for example because the
    /// request was filtered.
    #[serde(skip)]
    pub none: Option<&'static str>,
    /// Notes about what is missing from the list. See [`Document::left_out`].
    #[serde(skip)]
    pub left_out: Vec<String>,
}

// === impl List ===

impl<T> List<T> {
    /// Creates a list from a single page of items.
    pub fn new(items: Vec<T>, revision: u64) -> Self {
        Self {
            items,
            revision,
            in_full: false,
            none: None,
            left_out: Vec::new(),
        }
    }

    /// Fetches all pages of a paged request, and collects their items.
    pub async fn fetch(
        client: &Client,
        request: impl PagedRequest<Item = T>,
    ) -> Result<Self, CallError> {
        let rows = client.list_all(request).await?;
        Ok(Self::new(rows.items, rows.revision))
    }

    /// Appends a page of items, and updates the revision.
    pub fn extend(&mut self, page: Vec<T>, revision: u64) {
        self.items.extend(page);
        self.revision = revision;
    }
}

impl<T: Item> Document for List<T> {
    fn text(&self) -> String {
        if self.items.is_empty() {
            return self.none.unwrap_or(T::NONE).to_owned();
        }
        if self.in_full {
            let full: Vec<String> = self.items.iter().map(Item::in_full).collect();
            return full.join("\n\n");
        }
        table::columns(T::HEADER, self.items.iter().flat_map(reworded_rows))
    }

    fn reword(&self, cells: &mut [String]) {
        T::reword_row(cells);
    }

    fn has_sentences(&self) -> bool {
        self.in_full
    }

    fn listed(&self) -> Option<Rows> {
        Some(Rows {
            key: "items",
            header: T::HEADER,
            items: self.items.iter().map(Item::rows).collect(),
        })
    }

    fn left_out(&self) -> Vec<String> {
        self.left_out.clone()
    }
}

/// Returns a note that tells the user how many items were omitted. The note is `count` followed by
/// the text `what`. The returned list is empty if `count` is 0.
pub fn if_any(count: u64, what: &str) -> Vec<String> {
    Vec::from_iter((count > 0).then(|| format!("{count} {what}")))
}

/// Formats a time in milliseconds since 1970 in the user's time zone. Returns an empty string for
/// 0, which means that the time is not set.
pub fn moment(wall_ms: u64) -> String {
    match wall_ms {
        0 => String::new(),
        _ => zone::shown(&Moment(wall_ms).rfc3339()),
    }
}

fn yes_or_no(answer: bool) -> String {
    if answer { "yes" } else { "no" }.to_owned()
}
