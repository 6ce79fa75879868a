//! Writes event groups in the background, and finds them by subject.
//!
//! The raft thread hands applied groups over in order ([`Feeder`]); one thread encodes and stores them; anyone reads them
//! through a [`Reader`], complete up to the revision asked for. Knows nothing of who asks and what for.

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
mod text_search;
mod times;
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
pub(crate) use progress::Place;
pub use progress::{BEHIND_MAX, Progress};
pub use pruned::Now;
pub use reader::{Page, Query, Reader, Subject};
pub use reader::{blocking, unreadable};
pub use retention::Retention;
pub use text_search::{Words, reservation_change};
pub use walk::Walk;
pub use who_has::WhoHas;
pub use writer::record;
pub use writer::{Reports, Writer};

use crate::codec;

/// The history cannot go on; the process stops.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk, or what is on it.
    #[error(
        "cannot read or write the history in the data directory (check its disk and free space)"
    )]
    Store(#[from] berth_store::Error),
    /// A stored group that this version cannot read.
    #[error(
        "cannot decode the history event at revision {revision} (run the same berthd version as the other servers)"
    )]
    Group {
        revision: u64,
        #[source]
        source: codec::Error,
    },
}
