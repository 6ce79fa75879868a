//! What the agent answers when it cannot do what was asked: the servers' own words where there are some, else its own.

use berth_client::Error;
use berth_proto::v1::{Refusal, RefusalCode};
use prost::Message;
use tonic::{Code, Status};

/// One of the agent's own.
pub fn refusal(code: RefusalCode, message: impl Into<String>) -> Box<Refusal> {
    Box::new(Refusal {
        code: code.into(),
        message: message.into(),
        ..Refusal::default()
    })
}

/// What a call to the servers ended with. The shim asks again until its own deadline if that can help.
pub fn of_error(error: Error) -> Box<Refusal> {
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

/// What the data path said. The field tells the plugin whether its environment or its configuration is at fault.
pub fn of_link(error: berth_datapath::Error) -> Box<Refusal> {
    use berth_datapath::Error as E;
    let (code, field) = match error {
        E::Sandbox(_) => (RefusalCode::Invalid, "attachment.interface"),
        E::Config(_) => (RefusalCode::Invalid, "link"),
        E::EniMissing(_) => (RefusalCode::EniMissing, ""),
        E::Broken(_) | E::System { .. } => (RefusalCode::LinkBroken, ""),
    };
    Box::new(Refusal {
        field: field.to_owned(),
        ..*refusal(code, error.to_string())
    })
}

/// As it goes over the wire: the details say all, the code only whether to ask again.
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
