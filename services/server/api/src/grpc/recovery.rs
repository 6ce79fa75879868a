//! The gRPC service for backups and recoveries, including the nodes' reports of their pods after a
//! recovery. The larger calls have their own modules.

mod confirm;
mod copy;
mod merge;
mod report;
mod save;
mod state;

pub use report::decode_report;

use super::{decode, split_request};
use berth_domain::command::{Command, NoteCloud};
use berth_domain::id::ClusterId;
use berth_domain::outcome::{Answer, Outcome};
use berth_proto::v1::recovery_server::Recovery;
use berth_proto::v1::*;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};

#[derive(Clone)]
pub struct RecoveryService {
    backend: Backend,
}

// === impl RecoveryService ===

impl RecoveryService {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

/// Converts the result of a `ConfirmNode` command, from a node's report or an administrator's
/// confirmation, to its API reply.
fn confirm_response(answer: &Answer) -> Result<ConfirmNodeResponse, Failure> {
    let (adopted, strays, waiting) = match answer.result.clone()? {
        Outcome::Confirmed {
            adopted,
            strays,
            waiting,
        } => (adopted, strays, waiting),
        // This case cannot occur, because the ledger always answers this command with `Confirmed`.
        _ => (0, 0, 0),
    };
    Ok(ConfirmNodeResponse {
        adopted,
        strays,
        waiting,
        revision: answer.revision.0,
    })
}

#[tonic::async_trait]
impl Recovery for RecoveryService {
    type SaveSnapshotStream = BoxStream<'static, Result<SaveSnapshotResponse, Status>>;

    async fn save_snapshot(
        &self,
        request: Request<SaveSnapshotRequest>,
    ) -> Result<Response<Self::SaveSnapshotStream>, Status> {
        let (caller, _) = split_request(request)?;
        let frames = save::save(&self.backend, &caller).await?;
        Ok(Response::new(frames))
    }

    type CopyLedgerStream = BoxStream<'static, Result<CopyLedgerResponse, Status>>;

    async fn copy_ledger(
        &self,
        request: Request<CopyLedgerRequest>,
    ) -> Result<Response<Self::CopyLedgerStream>, Status> {
        let (_, request) = split_request(request)?;
        let messages = copy::copy(&self.backend, request).await?;
        Ok(Response::new(Box::pin(futures::stream::iter(
            messages.into_iter().map(Ok),
        ))))
    }

    async fn merge_copy(
        &self,
        request: Request<Streaming<MergeCopyRequest>>,
    ) -> Result<Response<MergeCopyResponse>, Status> {
        merge::merge(&self.backend, request.into_inner()).await?;
        Ok(Response::new(MergeCopyResponse {}))
    }

    async fn get_recovery(
        &self,
        request: Request<GetRecoveryRequest>,
    ) -> Result<Response<GetRecoveryResponse>, Status> {
        let (_, request) = split_request(request)?;
        let state = if request.stale {
            self.backend
                .reads
                .read_stale(|ledger, _| state::of(ledger))
                .await?
        } else {
            self.backend.reads.read(state::of).await?
        };
        Ok(Response::new(state))
    }

    async fn node_report(
        &self,
        request: Request<NodeReportRequest>,
    ) -> Result<Response<ConfirmNodeResponse>, Status> {
        let (caller, request) = split_request(request)?;
        Ok(Response::new(report::report(self, &caller, request).await?))
    }

    async fn reinstate(
        &self,
        request: Request<ReinstateRequest>,
    ) -> Result<Response<GetRecoveryResponse>, Status> {
        let (caller, request) = split_request(request)?;
        let change = decode::change(request.change).map_err(Failure::from)?;
        let cluster = decode::name("cluster_id", request.cluster_id.trim(), ClusterId::new);
        let command = self
            .backend
            .guard
            .reinstatement(cluster.map_err(Failure::from)?);
        let answer = self
            .backend
            .admission
            .propose(change.proposal(&caller, command));
        answer.await?.result.map_err(Failure::from)?;
        Ok(Response::new(self.backend.reads.read(state::of).await?))
    }

    async fn take_over(
        &self,
        request: Request<TakeOverRequest>,
    ) -> Result<Response<GetRecoveryResponse>, Status> {
        let (caller, request) = split_request(request)?;
        let change = decode::change(request.change).map_err(Failure::from)?;
        let proposal = change.proposal(&caller, Command::NoteCloud(NoteCloud::TakeOver));
        let answer = self.backend.admission.propose(proposal).await?;
        answer.result.map_err(Failure::from)?;
        Ok(Response::new(self.backend.reads.read(state::of).await?))
    }

    async fn confirm_node(
        &self,
        request: Request<ConfirmNodeRequest>,
    ) -> Result<Response<ConfirmNodeResponse>, Status> {
        let (caller, request) = split_request(request)?;
        Ok(Response::new(
            confirm::confirm(self, &caller, request).await?,
        ))
    }
}
