//! The operator's calls for the copy of the claims and settings that it keeps in Kubernetes.

use super::link::{Connection, request};
use crate::history::Committed;
use crate::make;
use berth_domain::merge::{Fork, Offer};
use berth_proto::v1::recovery_server::Recovery;
use berth_proto::v1::{CopyLedgerRequest, CopyLedgerResponse};
use berthd_api::grpc::authorisation::Role;
use berthd_leader::{Backend, guard};
use berthd_replica::backup::copy::decode;
use futures::TryStreamExt;
use std::sync::Arc;
use tonic::Status;

/// Asks the leader for a newer copy than `stored`, and returns the leader's reply. If the leader
/// has lost data and asks for the stored copy instead, this function also sends that copy.
pub async fn exchange_copy(
    connection: Connection,
    committed: Arc<Committed>,
    stored: Vec<CopyLedgerResponse>,
    checked_revision: u64,
) -> Result<Vec<CopyLedgerResponse>, Status> {
    let message = CopyLedgerRequest {
        stored: stored.first().and_then(|first| first.copy.clone()),
        checked_revision,
        cluster: make::cluster().to_string(),
        only_compare: false,
    };
    let header = message.stored.clone();
    let call = connection
        .recovery
        .copy_ledger(request(Role::Operator, message));
    let reply: Vec<CopyLedgerResponse> = call.await?.into_inner().try_collect().await?;
    if let Some(first) = reply.first().filter(|first| first.is_wanted) {
        let parts = Vec::from_iter(stored.iter().skip(1).map(|next| next.part.to_vec()));
        let is_dismissed = header.is_none();
        let copy = header
            .filter(|_| first.is_behind)
            .map(|header| decode(&header, &parts).expect("an intact copy").ledger);
        let offer = Offer {
            cluster: make::cluster(),
            copy,
            is_dismissed,
            shown: Vec::new(),
        };
        merge(&connection.backend, &committed, offer).await?;
    }
    Ok(reply)
}

/// Merges the offer as the `MergeCopy` handler does. The real handler cannot be used, because it
/// reads the history from disk, and the simulation keeps the history in `committed`.
async fn merge(backend: &Backend, committed: &Committed, offer: Offer) -> Result<(), Status> {
    let has_forked = match &offer.copy {
        Some(copy) => {
            let position = guard::encode(&copy.position());
            backend.guard.has_forked(&position).await
        }
        None => false,
    };
    let (ledger, _) = backend.reads.freeze().await?;
    let mut fork = Fork::new(&offer, &ledger);
    for (_, group) in committed.groups().range(..=ledger.revision()).rev() {
        if fork.visit(group).is_break() {
            break;
        }
    }
    Ok(backend.guard.merge(offer, has_forked, fork).await?)
}
