//! Carries an agent's [`LedgerPosition`] to the servers with each call, and theirs back.

use berth_proto::v1::LedgerPosition;
use http::HeaderMap;
use prost::Message;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};

const HEADER: &str = "berth-ledger-bin";
/// The `field` of a refusal NOT_LEADER from a cluster that a recovery has replaced.
pub const REPLACED_FIELD: &str = "ledger";

/// The caller's memory of the ledger. See [`crate::Client::tracking`].
pub trait LedgerTracker: Send + Sync {
    /// What to send with the next try.
    fn position(&self) -> LedgerPosition;

    /// Called before the caller gets a successful answer. None = the server is of an earlier release.
    fn answered(&self, position: Option<LedgerPosition>);

    /// This server belongs to a replaced cluster. The client goes on with the others.
    fn met_replaced(&self, endpoint: &str, message: &str);
}

/// None if there is no such header, or it cannot be read.
pub fn read(headers: &HeaderMap) -> Option<LedgerPosition> {
    let value = headers.get(HEADER)?.clone();
    let mut only = HeaderMap::with_capacity(1);
    only.insert(HEADER, value);
    get(&MetadataMap::from_headers(only))
}

/// Adds the header.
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
    // It differs from call to call, and would push the constant headers out of HPACK's table.
    value.set_sensitive(true);
    metadata.insert_bin(HEADER, value);
}
