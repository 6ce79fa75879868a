//! Sends an agent's [`LedgerPosition`] to the servers in a header of each call, and reads the
//! servers' position from the response.

use berth_proto::v1::LedgerPosition;
use http::HeaderMap;
use prost::Message;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};

const HEADER: &str = "berth-ledger-bin";
/// The value of `field` in a NOT_LEADER refusal that comes from a cluster that a recovery has
/// replaced.
pub const REPLACED_FIELD: &str = "ledger";

/// Stores the caller's position in the ledger between calls. See [`crate::Client::tracking`].
pub trait LedgerTracker: Send + Sync {
    /// Returns the ledger position to send with the next attempt.
    fn position(&self) -> LedgerPosition;

    /// Receives the server's ledger position, before a successful response is returned to the
    /// caller. `None` if the server is too old to send one.
    fn answered(&self, position: Option<LedgerPosition>);

    /// Called when a server turns out to belong to a cluster that a recovery has replaced. The
    /// client then tries the other servers.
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
