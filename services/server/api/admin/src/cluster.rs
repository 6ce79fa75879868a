//! Handles the admin calls about the replicas: their status, transfers of the leadership, and the
//! digest that shows whether their ledgers agree.

use super::{AdminService, view};
use berth_domain::id::{MemberId, Reason};
use berth_domain::invariant;
use berth_domain::version::supported_versions;
use berth_proto::v1;
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_replica::codec::hex;
use berthd_replica::failure::Failure;
use tracing::info;

/// Returns this replica's own view of the cluster, which may be stale. It works without a leader,
/// because that is when it is needed most.
pub(super) async fn status(
    service: &AdminService,
    _caller: &Caller,
    _request: v1::ClusterStatusRequest,
) -> Result<v1::ClusterStatusResponse, Failure> {
    let mut status = service.backend.reads.read_stale(view::cluster).await?;
    status.history_through_revision = service.backend.reads.history().through().0;
    status.version = service.version.into();
    let versions = service.backend.reads.versions();
    status.version_waits_for = versions.wait_reason();
    status.member_versions = status
        .members
        .iter()
        .map(|member| {
            let is_me = member.id == status.member_id;
            let supported = if is_me {
                Some(supported_versions())
            } else {
                versions.supported_by(MemberId(member.id))
            };
            v1::MemberVersions {
                member_id: member.id,
                lowest: supported.map_or(0, |range| range.lowest.0),
                highest: supported.map_or(0, |range| range.highest.0),
            }
        })
        .collect();
    Ok(status)
}

pub(super) async fn transfer(
    service: &AdminService,
    caller: &Caller,
    request: v1::TransferLeadershipRequest,
) -> Result<v1::TransferLeadershipResponse, Failure> {
    let reason = decode::name("reason", &request.reason, Reason::new)?;
    let to = (request.to_member_id > 0).then_some(MemberId(request.to_member_id));
    if let Some(to) = to {
        require_voter(service, to).await?;
    }
    // Log who requested the transfer, because it does not change the ledger and so leaves no entry
    // in the history.
    info!(principal = %caller.principal, %reason, to = request.to_member_id, "transferring leadership as requested");
    let leader = service.backend.reads.transfer_leadership(to).await?;
    Ok(v1::TransferLeadershipResponse {
        leader_id: leader.0,
    })
}

/// Refuses a leadership transfer to a learner or an unknown member. Retrying would not help in
/// these cases, so the caller gets a final error immediately.
async fn require_voter(service: &AdminService, to: MemberId) -> Result<(), Failure> {
    let voters = service
        .backend
        .reads
        .read_stale(|_, status| status.membership.voters.clone())
        .await?;
    if voters.contains(&to.0) {
        return Ok(());
    }
    let ids: Vec<String> = voters.iter().map(ToString::to_string).collect();
    let reason = format!(
        "member {to} is not a voter and cannot become the leader; the voters are {}",
        ids.join(", ")
    );
    Err(Failure::Refused(decode::invalid("to_member_id", reason)))
}

/// Returns a checksum of this replica's ledger, and any violated invariants. It works on a snapshot
/// on a blocking thread, because reading a million rows would delay the raft thread.
pub(super) async fn digest(
    service: &AdminService,
    _caller: &Caller,
    _request: v1::LedgerDigestRequest,
) -> Result<v1::LedgerDigestResponse, Failure> {
    let frozen = service
        .backend
        .reads
        .read_stale(|ledger, status| (ledger.clone(), status.applied));
    let (ledger, applied_index) = frozen.await?;
    let read = tokio::task::spawn_blocking(move || v1::LedgerDigestResponse {
        revision: ledger.revision().0,
        applied_index,
        digest: hex(&ledger.digest()),
        chain_head: hex(&ledger.chain().0),
        violations: invariant::describe_all(&ledger),
    });
    read.await.map_err(|error| Failure::Unavailable {
        reason: format!(
            "cannot compute the ledger's checksum: {error}; try again, and report a bug if this persists"
        ),
    })
}
