//! Classifies a failed attempt as either the call's final result, or a reason to retry.

use std::error::Error as _;
use std::path::Path;
use std::time::Duration;

use berth_proto::v1::{Refusal, RefusalCode};
use tonic::{Code, Status};

use crate::Error;
use crate::details::refusal;
use crate::trust::{Distrust, chain};

pub(super) enum Verdict {
    /// The error is the call's result, and retrying would not help.
    Final(Error),
    /// The server is not the leader. `leader` is the leader's endpoint, if the server named it.
    NotLeader {
        leader: Option<String>,
        refusal: Box<Refusal>,
    },
    /// The server cannot serve the request now, and it should be retried later.
    NotNow {
        wait: Option<Duration>,
        refusal: Box<Refusal>,
    },
    /// The connection broke or the server went away, so it is unknown whether the request took
    /// effect.
    Broken(String),
    /// The server rejected our certificate, so the request had no effect.
    Distrust(Distrust),
    /// The timeout that was sent with the request has expired.
    TooLate,
}

/// Classifies the gRPC status of a failed attempt. `own` is the path of our certificate, for error
/// messages.
pub(super) fn classify(endpoint: &str, own: Option<&Path>, status: Status) -> Verdict {
    match refusal(&status) {
        Some(refusal) => classify_refusal(refusal),
        None => classify_status(endpoint, own, status),
    }
}

fn classify_refusal(refusal: Refusal) -> Verdict {
    match refusal.code() {
        RefusalCode::NotLeader => {
            let leader = refusal.leader_endpoint.clone();
            let leader = (!leader.is_empty()).then_some(leader);
            let refusal = Box::new(refusal);
            Verdict::NotLeader { leader, refusal }
        }
        RefusalCode::Busy
        | RefusalCode::Unavailable
        | RefusalCode::DiskLow
        | RefusalCode::OutcomeUnknown => {
            let advised = refusal.retry_after_ms;
            let wait = (advised > 0).then(|| Duration::from_millis(advised));
            let refusal = Box::new(refusal);
            Verdict::NotNow { wait, refusal }
        }
        _ => Verdict::Final(Error::Refused(Box::new(refusal))),
    }
}

fn classify_status(endpoint: &str, own: Option<&Path>, status: Status) -> Verdict {
    // tonic reports an expired request timeout with this text, both in the client and in the
    // server.
    let timed_out = status.message().contains("Timeout expired");
    if status.code() == Code::DeadlineExceeded || (status.code() == Code::Cancelled && timed_out) {
        return Verdict::TooLate;
    }
    let from_beneath = status.source().is_some();
    if from_beneath || matches!(status.code(), Code::Unavailable | Code::Cancelled) {
        if let Some(distrust) = status.source().and_then(|source| Distrust::of(source, own)) {
            return Verdict::Distrust(distrust);
        }
        // Prefer the underlying error's message, which is shorter and more specific than that of
        // the status.
        let cause = status.source().map(chain);
        return Verdict::Broken(cause.unwrap_or_else(|| status.message().to_owned()));
    }
    Verdict::Final(Error::Protocol {
        endpoint: endpoint.to_owned(),
        code: status.code(),
        message: status.message().to_owned(),
    })
}
