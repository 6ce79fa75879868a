//! Asks the raft leader for the list of members, and asks each server about the data on its disk.

use std::time::Duration;

use berth_client::Client;
use berth_conventions::rebuild::OPERATOR;
use berth_disks::{Disk, State};
use berth_operator_planner::{Facts, Leader, Member, Recovery};
use berth_proto::v1::{self, ListNodesRequest, MemberRole};
use futures::future;
use k8s_openapi::api::apps::v1::DaemonSet;
use kube::ResourceExt;
use kube::api::ListParams;
use tokio::time::timeout;

use super::apis::Apis;
use super::nodes;
use super::observe::Objects;
use crate::failure::with_timeout;
use crate::runner::TaskError;

/// How long the operator waits for a server's response before it continues without one.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// A raft member counts as caught up if it lags by at most this many log entries.
const LAG_MAX: u64 = 1_000;

pub async fn ask_leader(berth: &Client) -> Option<Leader> {
    let list = timeout(ANSWER_WITHIN, berth.list_members(Default::default()))
        .await
        .ok()?
        .ok()?;
    let newest_index = list.members.iter().map(|own| own.matched_index).max()?;
    let describe = |member: &v1::Member| {
        let leads = member.id == list.leader_id;
        let has_log =
            leads || member.recently_active && newest_index <= member.matched_index + LAG_MAX;
        Member {
            id: member.id,
            name: member.name.clone(),
            is_voter: member.role() == MemberRole::Voter,
            is_in_contact: leads || member.recently_active,
            // A member reports a `history_revision` of 0 while part of the history is missing.
            is_caught_up: has_log && member.history_revision > 0,
        }
    };
    let members = list
        .members
        .iter()
        .filter(|member| member.role() != MemberRole::Registered);
    let members = Vec::from_iter(members.map(describe));
    // A new leader has no name in the member list until it has registered itself. Treat the list as
    // incomplete until then, and return `None`.
    let is_whole = members
        .iter()
        .any(|own| own.id == list.leader_id && !own.name.is_empty());
    is_whole.then(|| Leader {
        cluster_id: list.cluster_id.clone(),
        member_id: list.leader_id,
        members,
        is_changing: list.changing,
        recovery: None,
    })
}

/// Adds each running server's description of its disk to `facts`.
pub async fn ask_servers(berth: &Client, facts: &mut Facts) {
    let clients = berth.within(ANSWER_WITHIN).each();
    let nodes = &facts.nodes;
    let servers = facts.servers.iter_mut().zip(&clients);
    future::join_all(servers.map(async |(server, (_, client))| {
        let pod = server
            .pod
            .as_ref()
            .filter(|own| own.failure.is_none() && !own.is_deleting)?;
        if nodes
            .get(pod.node.as_ref()?)
            .is_some_and(|node| node.is_silent())
        {
            return None;
        }
        let answer = client.get_disk(Default::default()).await.ok()?;
        let disk: Disk = serde_json::from_str(&answer.json).ok()?;
        // After etcd is restored, an old pod with the same name may still be running with a
        // different data folder. Ignore a reply from such a pod.
        let has_folder = disk.own.name.is_empty() || disk.own.name == server.volume()?.folder;
        let is_this_pod = disk.server == server.name && has_folder;
        server.disk = (is_this_pod && disk.state != State::Starting).then_some(disk);
        Some(())
    }))
    .await;
}

/// Adds the progress of the recovery to `facts`. The recovery is the last phase of a rebuild, in
/// which all nodes report their pods. Does nothing unless the raft cluster was created by an
/// automatic rebuild.
pub async fn ask_recovery(
    apis: &Apis,
    berth: &Client,
    objects: &Objects,
    facts: &mut Facts,
) -> Result<(), TaskError> {
    let Some(leader) = facts
        .leader
        .as_mut()
        .filter(|own| own.cluster_id.starts_with("rebuilt-"))
    else {
        return Ok(());
    };
    let berth = berth.within(ANSWER_WITHIN);
    let state = berth.get_recovery(Default::default()).await?.recovery;
    let Some(state) = state.filter(|own| own.ordered_by == OPERATOR) else {
        return Ok(());
    };
    let recovery = leader.recovery.insert(Recovery {
        is_closed: state.closed_revision > 0,
        waiting: state
            .waiting
            .iter()
            .map(|own| own.name.to_lowercase())
            .collect(),
        ..Recovery::default()
    });
    if recovery.is_closed {
        return Ok(());
    }
    // It is safe if a node registers just after this call. The servers then keep the recovery open
    // until that node has reported its pods.
    let registered = berth.list_all(ListNodesRequest::default()).await?.items;
    recovery
        .registered
        .extend(registered.iter().map(|own| own.name.to_lowercase()));
    let named = ListParams::default().fields("metadata.name=berth-agent");
    let agents = with_timeout(apis.namespaced::<DaemonSet>().list(&named))
        .await?
        .items
        .pop();
    let template = agents
        .and_then(|own| own.spec?.template.spec)
        .unwrap_or_default();
    for node in objects
        .nodes
        .iter()
        .filter(|node| nodes::is_selected(node, &template))
    {
        facts
            .nodes
            .entry(node.name_any())
            .and_modify(|own| own.has_agent = true);
    }
    Ok(())
}
