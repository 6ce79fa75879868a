//! Handles the admin calls that list, promote and remove the members of the raft cluster.

use super::{AdminService, view};
use berth_domain::id::Revision;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded};
use berthd_api::grpc::principal::Caller;
use berthd_api::peer::{Audit, MemberList};
use berthd_replica::failure::Failure;

/// The maximum length of a member's name or ID in a request. A name can be as long as a Kubernetes
/// node name, and an ID is shorter.
const MEMBER_BYTES_MAX: usize = 253;

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListMembersRequest,
) -> Result<v1::ListMembersResponse, Failure> {
    let roll = if request.stale {
        service.membership.list_members_stale().await?
    } else {
        service.membership.list_members().await?
    };
    let status = &roll.status;
    Ok(v1::ListMembersResponse {
        members: members(service, &roll),
        leader_id: status.role.leader.unwrap_or_default(),
        cluster_id: service.membership.cluster().to_string(),
        revision: roll.revision.0,
        changing: !status.membership.voters_outgoing.is_empty(),
    })
}

pub(super) async fn promote(
    service: &AdminService,
    caller: &Caller,
    request: v1::PromoteMemberRequest,
) -> Result<v1::ChangeMemberResponse, Failure> {
    let audit = audit(caller, request.change)?;
    let member = member("member", &request.member)?;
    let replaces = match request.replaces.as_str() {
        "" => None,
        _ => Some(self::member("replaces", &request.replaces)?),
    };
    let done = service.membership.promote(member, replaces, audit).await?;
    change_response(service, done).await
}

pub(super) async fn remove(
    service: &AdminService,
    caller: &Caller,
    request: v1::RemoveMemberRequest,
) -> Result<v1::ChangeMemberResponse, Failure> {
    let audit = audit(caller, request.change)?;
    let member = member("member", &request.member)?;
    let done = service.membership.remove(member, request.force, audit);
    change_response(service, done.await?).await
}

async fn change_response(
    service: &AdminService,
    done: Revision,
) -> Result<v1::ChangeMemberResponse, Failure> {
    let roll = service
        .membership
        .list_members()
        .await
        .map_err(Failure::into_unknown_outcome)?;
    Ok(v1::ChangeMemberResponse {
        members: members(service, &roll),
        revision: done.0,
    })
}

fn members(service: &AdminService, roll: &MemberList) -> Vec<v1::Member> {
    let vitals_of = |id| service.membership.vitals(&roll.status, id);
    view::members(&roll.rows, &roll.status, vitals_of)
}

fn audit(caller: &Caller, change: Option<v1::Change>) -> Decoded<Audit> {
    let change = decode::change(change)?;
    Ok(Audit {
        principal: caller.principal.clone(),
        request_id: change.request_id,
        trace_id: caller.trace_id,
        reason: change.reason,
    })
}

fn member<'a>(field: &'static str, text: &'a str) -> Decoded<&'a str> {
    match text.len() {
        1..=MEMBER_BYTES_MAX => Ok(text),
        0 => Err(decode::invalid(
            field,
            "is missing: specify a member's name or id from `berthctl member list`",
        )),
        _ => Err(decode::invalid(
            field,
            format!("is longer than {MEMBER_BYTES_MAX} bytes"),
        )),
    }
}
