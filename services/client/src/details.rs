//! Encodes and decodes Berth's error details (a `Refusal`) in the gRPC header
//! `grpc-status-details-bin`. There are two encodings. The standard one wraps the `Refusal` in a
//! `google.rpc.Status`. A client whose user agent begins with `berth/` or `tonic/` gets the bare
//! `Refusal`, because the manual promises that to programs built with tonic.

use berth_proto::v1::{Refusal, RefusalCode};
use prost::Message;
use prost_types::Any;
use tonic::Status;
use tonic_types::Status as RpcStatus;

const TYPE_URL: &str = "type.googleapis.com/berth.v1.Refusal";

/// Converts a status to gRPC's standard format for error details. The input's details must be a
/// bare `Refusal`, which this wraps in a `google.rpc.Status`. A status without details is returned
/// unchanged.
pub fn standard(status: Status) -> Status {
    if status.details().is_empty() {
        return status;
    }
    let details = RpcStatus {
        code: status.code().into(),
        message: status.message().to_owned(),
        details: vec![Any {
            type_url: TYPE_URL.to_owned(),
            value: status.details().to_vec(),
        }],
    };
    Status::with_details(
        status.code(),
        status.message(),
        details.encode_to_vec().into(),
    )
}

/// Extracts Berth's error details (a `Refusal`) from a gRPC status, or returns `None` if it has
/// none.
///
/// Accepts both a bare `Refusal` and one that is wrapped in a `google.rpc.Status`. The server
/// chooses the encoding based on our user agent, but a proxy may have replaced that header.
pub fn refusal(status: &Status) -> Option<Refusal> {
    let details = RpcStatus::decode(status.details()).unwrap_or_default();
    let wrapped = details.details.iter().find(|any| any.type_url == TYPE_URL);
    let refusal = Refusal::decode(wrapped.map_or(status.details(), |any| &any.value)).ok()?;
    // Accept a code that we do not know, because it may come from a newer server. But if the code
    // is missing altogether, the details did not come from Berth.
    (refusal.code != RefusalCode::Unspecified as i32).then_some(refusal)
}
