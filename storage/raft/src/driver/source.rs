//! The interface for downloading a snapshot's chunks from the member that offered the snapshot. The
//! application implements it.

use crate::log_store::SnapshotMeta;
use bytes::Bytes;
use std::error::Error as StdError;

/// Downloads snapshots from other members. It is called on a dedicated thread, so it may block.
pub trait SnapshotSource: Send + 'static {
    /// Downloads the snapshot `meta` from member `from`, starting at chunk number `first`. Passes
    /// each chunk, in order, to the callback `chunk`. `first` is above 0 when an interrupted
    /// download is resumed. The earlier chunks may have come from a different member.
    ///
    /// An implementation must stop at the first error, including one returned by the callback. It
    /// must also put a timeout on every wait, because this member cannot catch up while a download
    /// hangs.
    fn fetch(
        &mut self,
        from: u64,
        meta: &SnapshotMeta,
        first: u32,
        chunk: &mut dyn FnMut(Bytes) -> Result<(), FetchError>,
    ) -> Result<(), FetchError>;
}

/// The error of a failed snapshot download. The leader will offer the snapshot again.
#[derive(Debug, thiserror::Error)]
#[error("the snapshot download failed")]
pub struct FetchError(#[source] pub Box<dyn StdError + Send + Sync>);
