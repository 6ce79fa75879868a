//! Converts gRPC errors to HTTP responses, which consist of a status code and the API's `Refusal`
//! message as JSON.

use crate::json;
use crate::schema::POOL;
use axum::http::StatusCode;
use berth_client::Error;
use berth_proto::v1::{Refusal, RefusalCode};
use prost::Message;
use tonic::{Code, Status};

pub(crate) fn from_client_error(error: &Error) -> Status {
    let details = error
        .refusal()
        .map(Message::encode_to_vec)
        .unwrap_or_default();
    let code = match error {
        Error::Protocol { code, .. } => *code,
        Error::Distrusted { .. } => Code::Unauthenticated,
        Error::OutcomeUnknown { .. } | Error::DeadlineExceeded { sent: true, .. } => {
            Code::DeadlineExceeded
        }
        _ => Code::Unavailable,
    };
    Status::with_details(code, error.to_string(), details.into())
}

fn refusal(status: &Status) -> Refusal {
    let code = match status.code() {
        // If the status details contain no `Refusal`, then `ResourceExhausted` means that the
        // message was too large. We report that as an invalid request.
        Code::InvalidArgument | Code::OutOfRange | Code::ResourceExhausted => RefusalCode::Invalid,
        Code::NotFound | Code::Unimplemented => RefusalCode::NotFound,
        Code::PermissionDenied | Code::Unauthenticated => RefusalCode::Denied,
        Code::DeadlineExceeded => RefusalCode::OutcomeUnknown,
        _ => RefusalCode::Unavailable,
    };
    let decoded = Refusal::decode(status.details())
        .ok()
        .filter(|decoded| decoded.code != 0);
    decoded.unwrap_or_else(|| Refusal {
        code: code.into(),
        message: status.message().into(),
        ..Refusal::default()
    })
}

pub(crate) fn code(status: &Status) -> StatusCode {
    use RefusalCode as R;
    match refusal(status).code() {
        R::Invalid | R::OutOfRange => StatusCode::BAD_REQUEST,
        R::Denied if status.code() == Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        R::Denied => StatusCode::FORBIDDEN,
        R::NotFound => StatusCode::NOT_FOUND,
        R::Busy => StatusCode::TOO_MANY_REQUESTS,
        R::NotLeader | R::Unavailable | R::DiskLow => StatusCode::SERVICE_UNAVAILABLE,
        R::OutcomeUnknown | R::DeadlineTooShort => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::CONFLICT,
    }
}

/// Returns the HTTP response body for an error: `{"error": {...}}` on a single line.
pub(crate) fn body(status: &Status) -> Vec<u8> {
    let kind = POOL.get_message_by_name("berth.v1.Refusal");
    let text =
        kind.and_then(|kind| json::to_json_line(kind, &refusal(status).encode_to_vec(), "").ok());
    [
        b"{\"error\":",
        text.as_deref().unwrap_or(b"{}").trim_ascii_end(),
        b"}\n",
    ]
    .concat()
}
