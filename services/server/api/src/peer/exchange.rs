//! Handles one incoming stream from another replica. It checks the first frame (the greeting), and
//! then passes each further frame to the local replica.

use super::greeting::check_certificate;
use super::{Greeting, LocalMember, Rejection, Replica};
use berth_proto::peer::v1::{ExchangeEnd, Frame};
use futures::{Stream, TryStreamExt};
use std::time::Duration;
use tonic::Status;
use tracing::{info, warn};

/// How long to wait for a stream's first frame. A replica sends it immediately, and a client that
/// sends nothing must not keep a stream open forever.
const GREETING_WITHIN: Duration = Duration::from_secs(10);

/// Receives another replica's frames until its stream ends. `certificate` is the name in the
/// sender's certificate, and is empty without TLS.
pub(crate) async fn receive(
    local_member: &LocalMember,
    replica: &dyn Replica,
    certificate: &str,
    mut frames: impl Stream<Item = Result<Frame, Status>> + Unpin,
) -> Result<ExchangeEnd, Status> {
    let first = tokio::time::timeout(GREETING_WITHIN, frames.try_next()).await.map_err(|_| {
        let seconds = GREETING_WITHIN.as_secs();
        Status::deadline_exceeded(format!(
            "the connecting server did not identify itself within {seconds} s; if this repeats, check its load and the network between the servers"
        ))
    })??.unwrap_or_default();
    let greeted = greet(local_member, replica, certificate, &first);
    let greeting = greeted.map_err(|rejection| {
        warn!(member = first.from, reason = %rejection, "rejected a connection from another server");
        if matches!(rejection, Rejection::NoMember(_)) {
            replica.report_membership_conflict();
        }
        Status::permission_denied(rejection.to_string())
    })?;
    info!(member = %greeting.from, "accepted a connection from another server");
    while let Some(frame) = frames.try_next().await? {
        // Check the sender again for each frame, because a member can be removed, or get a new data
        // directory, while its stream is open.
        require_admitted(replica, &greeting)?;
        if let Some(vitals) = frame.vitals {
            replica.record_vitals(greeting.from, vitals.into());
        }
        replica.receive(greeting, frame.messages);
    }
    Ok(ExchangeEnd {})
}

fn greet(
    local_member: &LocalMember,
    replica: &dyn Replica,
    certificate: &str,
    first: &Frame,
) -> Result<Greeting, Rejection> {
    let greeting = Greeting::read(local_member, first)?;
    let name = replica.admit(greeting.from, greeting.store)?;
    check_certificate(greeting.from, &name, certificate)?;
    let member = greeting.from;
    let applies = replica.record_versions(member, greeting.applies);
    applies.map_err(|reason| Rejection::CannotApply { member, reason })?;
    Ok(greeting)
}

fn require_admitted(replica: &dyn Replica, greeting: &Greeting) -> Result<(), Status> {
    match replica.admit(greeting.from, greeting.store) {
        Ok(_) => Ok(()),
        Err(rejection) => Err(Status::permission_denied(rejection.to_string())),
    }
}
