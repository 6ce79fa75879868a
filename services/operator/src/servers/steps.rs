//! Carries out the membership steps that the `votes` module has chosen, and creates events that
//! explain why a server moves or stays.

use berth_client::Client;
use berth_proto::v1::{Change, ListMembersResponse, PromoteMemberRequest, RemoveMemberRequest};
use kube::Resource;

use super::apis::{Apis, delete};
use super::snapshot::{Snapshot, members_named};
use super::votes::{Layout, NodeState, Role, Step};
use crate::runner::TaskError;

pub async fn take(
    apis: &Apis,
    berth: &Client,
    step: Step,
    snapshot: &Snapshot,
    list: &ListMembersResponse,
) -> Result<(), TaskError> {
    let (Step::Promote(name) | Step::Remove(name) | Step::Discard(name)) = &step;
    let server = snapshot.server(name).ok_or("the server has no pod")?;
    // Identify the member by its id, so that a delayed call cannot affect a later member with the
    // same name.
    let member = members_named(list, name)
        .last()
        .map(|member| member.id.to_string())
        .unwrap_or_default();
    let change = |reason: &str| {
        Some(Change {
            reason: reason.to_owned(),
            ..Change::default()
        })
    };
    let (reason, note) = match &step {
        Step::Promote(_) => {
            let note = "this server takes the vote, because the only voter or its node is leaving";
            berth
                .promote_member(PromoteMemberRequest {
                    change: change(note),
                    member,
                    replaces: String::new(),
                })
                .await?;
            ("VoteMoved", note)
        }
        Step::Remove(_) => {
            let note = "this server leaves the Berth cluster, because a node is leaving; it will join again when it has a usable node";
            berth
                .remove_member(RemoveMemberRequest {
                    change: change(note),
                    member,
                    force: false,
                })
                .await?;
            ("MemberRemoved", note)
        }
        Step::Discard(_) => {
            delete(&apis.claims, &server.claim).await?;
            (
                "ServerMoved",
                "this server will start with a new volume on a usable node, and copy its data from the other servers",
            )
        }
    };
    apis.report(server.pod.object_ref(&()), reason, note).await;
    Ok(())
}

/// Creates warning events for voters that cannot be scheduled and that the operator cannot move.
pub async fn report_stranded(apis: &Apis, snapshot: &Snapshot, layout: &Layout) {
    let voters = Vec::from_iter(
        layout
            .replicas
            .iter()
            .filter(|replica| replica.role == Some(Role::Voter)),
    );
    for voter in voters
        .iter()
        .filter(|replica| replica.is_tied && !replica.is_scheduled)
    {
        let note = match voter.place {
            NodeState::Deleted => {
                "this server's node was deleted, but it can move only while the other voters are a healthy majority. Bring them back. If \
                 they are gone, the events of the StatefulSet berth show the rebuild; without those, run `kubectl berth recover`"
            }
            NodeState::Cordoned if voters.len() == 1 => {
                "this server is the only voter, and its data are on a cordoned node, so new pods wait. Uncordon that node, and drain it \
                 again when another can take the vote. If you delete the Node instead, the cluster is rebuilt and may lose its history"
            }
            _ => continue,
        };
        if let Some(server) = snapshot.server(&voter.name) {
            apis.report(server.pod.object_ref(&()), "ServerNotMoved", note)
                .await;
        }
    }
}
