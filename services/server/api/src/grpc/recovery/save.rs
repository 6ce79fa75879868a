//! Handles the call that creates a backup, and streams it to the client while it is being made.

use crate::grpc::principal::Caller;
use berth_domain::invariant;
use berth_proto::v1::SaveSnapshotResponse;
use berthd_leader::Backend;
use berthd_replica::backup::{self, BackupPiece, Source};
use berthd_replica::failure::Failure;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tracing::info;

pub(super) async fn save(
    backend: &Backend,
    caller: &Caller,
) -> Result<BoxStream<'static, Result<SaveSnapshotResponse, Status>>, Failure> {
    let (ledger, with_facts) = backend.reads.freeze().await?;
    // Log who requested the backup, because it does not change the ledger and so leaves no entry in
    // the history.
    info!(principal = %caller.principal, revision = ledger.revision().0, "creating a backup as requested");
    let member = backend.reads.read_stale(|_, status| status.member).await?;
    let frozen = ledger.clone();
    let checked = tokio::task::spawn_blocking(move || invariant::describe_all(&frozen));
    let frames = backup::frames(Source {
        ledger,
        with_facts,
        member,
        history: backend.reads.history().clone(),
    });
    // Send the result of the invariant check as part of the stream, so that the reply starts before
    // a large ledger has been checked.
    let warnings = stream::once(async {
        let violations = checked
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(SaveSnapshotResponse {
            violations,
            ..SaveSnapshotResponse::default()
        })
    })
    .try_filter(|message| std::future::ready(!message.violations.is_empty()));
    let responses = warnings.chain(
        ReceiverStream::new(frames).map(|frames| frames.map(response).map_err(Status::from)),
    );
    Ok(responses.boxed())
}

fn response(frames: BackupPiece) -> SaveSnapshotResponse {
    SaveSnapshotResponse {
        violations: Vec::new(),
        frames: frames.bytes,
        revision: frames.revision,
        history_through_revision: frames.history_through,
        digest: frames
            .digest
            .map_or_else(Bytes::new, |digest| Bytes::copy_from_slice(&digest)),
    }
}
