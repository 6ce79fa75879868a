//! Handles the call that reads this replica's whole history and verifies it against the ledger.

use berth_domain::Ledger;
use berth_domain::id::Revision;
use berth_domain::invariant::Violation;
use berth_proto::v1::VerifyHistoryResponse;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::history::{Query, Reader, Walk};
use futures::stream::{BoxStream, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// The maximum number of progress messages that are buffered before the client reads them.
const BUFFERED_MAX: usize = 4;

type Sender = mpsc::Sender<Result<VerifyHistoryResponse, Failure>>;

pub(super) async fn verify(
    backend: &Backend,
    replay: bool,
) -> Result<BoxStream<'static, Result<VerifyHistoryResponse, Status>>, Failure> {
    let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
    let history = backend.reads.history().clone();
    let (sender, receiver) = mpsc::channel(BUFFERED_MAX);
    tokio::spawn(async move {
        let verdict = walk(&ledger, &history, replay, &sender).await;
        if sender.send(verdict).await.is_err() {
            tracing::debug!("nobody waits for the history's verdict any more");
        }
    });
    let responses = ReceiverStream::new(receiver).map(|response| response.map_err(Status::from));
    Ok(responses.boxed())
}

/// Verifies the history up to the ledger's revision, and returns the final result. Sends a progress
/// message after each batch of events.
async fn walk(
    ledger: &Ledger,
    history: &Reader,
    replay: bool,
    sender: &Sender,
) -> Result<VerifyHistoryResponse, Failure> {
    let until = ledger.revision();
    let _whole = history.suspend_retention();
    let first = history.wait_for_whole_history(until).await?;
    let mut walk = Walk::new(first, replay.then(|| ledger.cluster().clone()));
    let mut after = Revision(first.0.saturating_sub(1));
    while after < until {
        let groups = history
            .encoded_after(after, until, Query::LIMIT_MAX)
            .await?;
        // Decode, hash and replay on a blocking thread, because this is too much CPU work for the
        // thread that serves the API.
        let walked = tokio::task::spawn_blocking(move || {
            let followed = groups.iter().try_for_each(|(revision, body)| {
                let group = Reader::decode_group_body(*revision, body)?;
                Ok(walk.verify_next(&group)?)
            });
            followed.map(|()| walk)
        });
        walk = match walked.await.map_err(|error| Failure::Unavailable {
            reason: format!("cannot finish verifying the history: {error}; try again, and report a bug if it recurs"),
        })? {
            Ok(walk) => walk,
            Err(WalkError::Violation(violation)) => return Ok(verdict(until, violation)),
            Err(WalkError::Failure(failure)) => return Err(failure),
        };
        after = walk.last_checked().0;
        let progress = VerifyHistoryResponse {
            revision: after.0,
            until_revision: until.0,
            groups: walk.groups(),
            ..Default::default()
        };
        if sender.send(Ok(progress)).await.is_err() {
            // The client has disconnected, so stop verifying.
            break;
        }
    }
    if walk.last_checked() != (until, ledger.chain()) {
        let (revision, _) = walk.last_checked();
        let what = format!(
            "this server's history is inconsistent: its hash at its last revision, {revision}, does not match the ledger's"
        );
        return Ok(verdict(until, Violation { id: "H3", what }));
    }
    let ledger = ledger.clone();
    let given = tokio::task::spawn_blocking(move || (walk.reproduces(&ledger), walk.groups()));
    let (given, groups) = given.await.map_err(|error| Failure::Unavailable {
        reason: format!("cannot compare the replayed history with the ledger: {error}; try again, and report a bug if it recurs"),
    })?;
    Ok(match given {
        Ok(replayed) => VerifyHistoryResponse {
            revision: until.0,
            until_revision: until.0,
            done: true,
            violations: Vec::new(),
            replayed,
            groups,
        },
        Err(violation) => verdict(until, violation),
    })
}

/// The reason why the verification of the history stopped early: either it found an inconsistency,
/// or it could not read the history.
enum WalkError {
    Violation(Violation),
    Failure(Failure),
}

impl From<Violation> for WalkError {
    fn from(violation: Violation) -> Self {
        Self::Violation(violation)
    }
}

impl From<Failure> for WalkError {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

fn verdict(until: Revision, violation: Violation) -> VerifyHistoryResponse {
    VerifyHistoryResponse {
        until_revision: until.0,
        done: true,
        violations: vec![violation.to_string()],
        ..Default::default()
    }
}
