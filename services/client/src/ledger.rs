//! Sends a [`LedgerPosition`] in a header of each call, and reads the servers' own position from
//! the response. The position says how much of the servers' database (the ledger) the caller has
//! seen.

use berth_proto::v1::LedgerPosition;
use http::HeaderMap;
use prost::Message;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};

const HEADER: &str = "berth-ledger-bin";
/// Marks a NOT_LEADER error that comes from a server of an obsolete cluster, which a recovery has
/// replaced with a new one. The server puts this value into the error's `field`.
pub const REPLACED_FIELD: &str = "ledger";

/// Remembers between calls how much of the servers' database (the ledger) the caller has seen. See
/// [`crate::Client::tracking`].
pub trait LedgerTracker: Send + Sync {
    /// Returns the ledger position to send with the next attempt.
    fn position(&self) -> LedgerPosition;

    /// Receives the server's ledger position, before a successful response is returned to the
    /// caller. `None` if the response has none.
    fn answered(&self, position: Option<LedgerPosition>);

    /// Called when a server turns out to belong to an obsolete cluster, which a recovery has
    /// replaced with a new one. The client then tries the other servers.
    fn met_replaced(&self, endpoint: &str, message: &str);
}

/// Reads the ledger position from HTTP headers. Returns `None` if the header is missing or invalid.
pub fn read(headers: &HeaderMap) -> Option<LedgerPosition> {
    let value = headers.get(HEADER)?.clone();
    let mut only = HeaderMap::with_capacity(1);
    only.insert(HEADER, value);
    get(&MetadataMap::from_headers(only))
}

/// Adds the ledger position to HTTP headers.
pub fn write(position: &LedgerPosition, headers: &mut HeaderMap) {
    let mut metadata = MetadataMap::from_headers(std::mem::take(headers));
    insert(position, &mut metadata);
    *headers = metadata.into_headers();
}

pub(crate) fn get(metadata: &MetadataMap) -> Option<LedgerPosition> {
    LedgerPosition::decode(metadata.get_bin(HEADER)?.to_bytes().ok()?).ok()
}

pub(crate) fn insert(position: &LedgerPosition, metadata: &mut MetadataMap) {
    let mut value = BinaryMetadataValue::from_bytes(&position.encode_to_vec());
    // Mark the header as sensitive, so that HPACK does not index it. It changes with every call,
    // and would evict the constant headers from the table.
    value.set_sensitive(true);
    metadata.insert_bin(HEADER, value);
}
