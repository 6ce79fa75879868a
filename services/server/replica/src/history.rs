//! Stores the ledger's events in the background, and finds them by subject, such as an address or a
//! pod.
//!
//! The raft thread passes the events of each applied revision to a [`Feeder`], in order. A separate
//! thread encodes and stores them. Any thread can query them through a [`Reader`], whose results
//! are complete up to the requested revision.

mod address_events;
mod corrections;
mod feeder;
mod fetcher;
pub mod holdings;
mod lookup;
mod posting;
mod progress;
mod pruned;
mod reader;
mod retention;
pub mod tags;
mod text_search;
mod times;
mod vswitch_log;
mod walk;
mod who_has;
mod writer;

#[cfg(test)]
mod tests;

pub use corrections::{Correction, Corrections};
pub use feeder::{Feeder, Message};
pub use fetcher::{Fetched, Source};
pub use lookup::address_keys;
pub use posting::vswitch_of;
pub(crate) use progress::HistoryPosition;
pub use progress::{BACKLOG_MAX, Progress};
pub use pruned::CurrentState;
#[cfg(feature = "planted")]
pub use reader::Chains;
pub use reader::{Page, Query, Reader, Subject};
pub use reader::{blocking, unreadable};
pub use retention::Retention;
pub use text_search::{Words, reservation_change};
pub use vswitch_log::VSwitches;
pub use walk::Walk;
pub use who_has::WhoHas;
pub use writer::record;
pub use writer::{Reports, Writer};

use crate::codec;

/// A fatal error of the history. The process stops.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The history's files cannot be read or written, or are damaged.
    #[error(
        "cannot read or write the history in the data directory (check its disk and free space)"
    )]
    Store(#[from] berth_store::Error),
    /// An event group cannot be decoded by this version of the program.
    #[error(
        "cannot decode the history event at revision {revision} (run the same berthd version as the other servers)"
    )]
    Group {
        revision: u64,
        #[source]
        source: codec::Error,
    },
}
