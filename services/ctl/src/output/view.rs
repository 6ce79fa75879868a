//! What is shown: of each kind the columns of its table and how a cell is written. JSON is the API's own message, see
//! `proto/tests/generated/json.rs`; where more is to be said, the struct here has the message and what comes beside it.

pub mod allocation;
pub mod bgp;
pub mod capacity;
pub mod check;
pub mod claim;
pub mod claim_template;
pub mod cloud;
pub mod csv_import;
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
pub mod import;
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
pub mod takeover;
pub mod terway;
pub mod usage;
pub mod verification;
pub mod version;
pub mod vswitch;

use berth_client::{Client, Error as CallError, PagedRequest};
use serde::Serialize;

use crate::output::Document;
use crate::output::listing::Rows;
use crate::output::table;
use crate::time::{Moment, zone};

/// One thing of a list.
pub trait Item: Serialize {
    /// The columns' names.
    const HEADER: &'static [&'static str];
    /// The lines it takes in a table.
    fn rows(&self) -> Vec<Vec<String>>;
    fn in_full(&self) -> String {
        table::columns(Self::HEADER, self.rows())
    }
    /// What a list without any says.
    const NONE: &'static str;
}

impl<T: Item> Document for T {
    fn text(&self) -> String {
        self.in_full()
    }

    fn listed(&self) -> Option<Rows> {
        Some(Rows {
            key: "",
            header: T::HEADER,
            items: vec![self.rows()],
        })
    }
}

/// `{"items": [...], "revision": 12}`
#[derive(Debug, Default, Serialize)]
pub struct List<T> {
    /// In the server's order.
    pub items: Vec<T>,
    /// The revision that the last page was true at.
    pub revision: u64,
    /// Show every field instead of a line each.
    #[serde(skip)]
    pub in_full: bool,
    /// What it says without any, if only some were asked for.
    #[serde(skip)]
    pub none: Option<&'static str>,
    /// See [`Document::left_out`].
    #[serde(skip)]
    pub left_out: Vec<String>,
}

// === impl List ===

impl<T> List<T> {
    /// Of one page.
    pub fn of(items: Vec<T>, revision: u64) -> Self {
        Self {
            items,
            revision,
            in_full: false,
            none: None,
            left_out: Vec::new(),
        }
    }

    /// Fetches all pages of a listing.
    pub async fn fetch(
        client: &Client,
        request: impl PagedRequest<Item = T>,
    ) -> Result<Self, CallError> {
        let rows = client.list_all(request).await?;
        Ok(Self::of(rows.items, rows.revision))
    }

    /// Adds a page.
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
        let rows = self.listed().unwrap_or_default();
        table::columns(T::HEADER, rows.items.into_iter().flatten())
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

/// The sentence about so many that a list lacks, if there are any.
pub(crate) fn if_any(count: u64, what: &str) -> Vec<String> {
    Vec::from_iter((count > 0).then(|| format!("{count} {what}")))
}

/// As the clocks show it where the reader is; 0 = there is no such moment.
pub(crate) fn moment(wall_ms: u64) -> String {
    match wall_ms {
        0 => String::new(),
        _ => zone::shown(&Moment(wall_ms).rfc3339()),
    }
}

fn yes_or_no(answer: bool) -> String {
    if answer { "yes" } else { "no" }.to_owned()
}
