//! Builds the errors that the agent returns to the CNI plugin. They all have the type `Refusal`. An
//! error from the servers already has that type and is passed on unchanged. Other failures are
//! converted.

use berth_client::Error;
use berth_proto::v1::{Refusal, RefusalCode};
use prost::Message;
use tonic::{Code, Status};

/// Creates a refusal that originates in the agent.
pub fn refusal(code: RefusalCode, message: impl Into<String>) -> Box<Refusal> {
    Box::new(Refusal {
        code: code.into(),
        message: message.into(),
        ..Refusal::default()
    })
}

/// Converts a failed call to the servers into an error for the CNI plugin. If the servers gave a
/// specific reason, it is passed on. Any other failure becomes `Unavailable`, which the plugin
/// retries until its own deadline.
pub fn from_client_error(error: Error) -> Box<Refusal> {
    match error {
        Error::Refused(refusal)
        | Error::DeadlineExceeded {
            refusal: Some(refusal),
            ..
        } if refusal.code() != RefusalCode::NotLeader => refusal,
        error @ (Error::Unreachable { .. } | Error::DeadlineExceeded { .. }) => refusal(
            RefusalCode::Unavailable,
            format!(
                "{error}; check that the Berth servers are running, and that this node can reach them"
            ),
        ),
        error => refusal(RefusalCode::Unavailable, error.to_string()),
    }
}

/// Converts a data path error into a refusal. Its `field` tells the plugin whether the CNI
/// environment or the configuration is at fault.
pub fn from_link_error(error: berth_datapath::Error) -> Box<Refusal> {
    use berth_datapath::Error as E;
    let (code, field) = match error {
        E::Sandbox(_) => (RefusalCode::Invalid, "attachment.interface"),
        E::Config(_) | E::Unsupported { .. } => (RefusalCode::Invalid, "link"),
        E::EniMissing(_) => (RefusalCode::EniMissing, ""),
        E::Broken(_) | E::System { .. } => (RefusalCode::LinkBroken, ""),
    };
    Box::new(Refusal {
        field: field.to_owned(),
        ..*refusal(code, error.to_string())
    })
}

/// Converts a refusal into a gRPC status. The details hold the whole refusal, and the status code
/// only shows whether the call can be retried.
pub fn status(refusal: &Refusal) -> Status {
    let code = match refusal.code() {
        RefusalCode::Busy
        | RefusalCode::Unavailable
        | RefusalCode::DiskLow
        | RefusalCode::OutcomeUnknown => Code::Unavailable,
        _ => Code::FailedPrecondition,
    };
    Status::with_details(
        code,
        refusal.message.clone(),
        refusal.encode_to_vec().into(),
    )
}
