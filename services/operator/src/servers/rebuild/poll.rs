//! Asks all nodes whether they object to a rebuild. A node objects if its agent still reaches a
//! leader, or if it has seen newer state than Kubernetes now has.
//!
//! The agents do not listen on a network port. So the question is published in a ConfigMap that
//! every node watches, and a node objects by creating an event.

use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use berth_client::{Client, Options};
use berth_proto::v1::StatusRequest;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::events::v1::Event;
use kube::{Resource, ResourceExt};
use tokio::sync::watch;

use crate::arguments::Arguments;
use crate::cluster;
use crate::events::{warn_once, warning};
use crate::failure::{Failure, with_timeout};
use crate::runner::{Runner, TaskError};
use crate::servers::apis::{Apis, save};
use crate::servers::hosts::CONFIG_MAP;
use crate::servers::snapshot::Timers;
use berth_operator_node::files;

/// The annotation with which the operator asks the nodes whether they object to a rebuild. It is
/// set on the ConfigMap berth-hosts, and its value is an event name. A node objects by creating
/// that event, for example if its agent still reaches a leader.
const POLL: &str = "berth.io/leader-poll";
/// An annotation that the operator sets on the ConfigMap berth-hosts. It holds the time at which
/// the servers last moved, in milliseconds since 1970. Each node remembers the newest value, so an
/// older value tells it that etcd was restored from a backup.
const MOVED_AT: &str = "berth.io/members-moved-at";
/// How long the operator waits for nodes to object to a rebuild. Each node checks its agent several
/// times in this period. If a node objects, the operator asks again and waits another period.
const OPEN_FOR: Duration = Duration::from_secs(30);
/// The timeout for asking the local agent whether it has a leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Asks the nodes whether they object to a rebuild, or checks the answers if it has already asked.
/// Returns the reason why the rebuild must wait. Returns `None` once no node has objected for the
/// whole of `OPEN_FOR`.
pub(super) async fn objection(apis: &Apis, timers: &mut Timers) -> Result<Option<String>, Failure> {
    let mut map = apis.map(CONFIG_MAP).await?;
    let mut cause =
        "the agents are being asked whether they have a leader. A rebuild then starts by itself"
            .to_owned();
    if let Some(name) = map.annotations().get(POLL) {
        if timers.lasted(name) < OPEN_FOR {
            return Ok(Some(cause));
        }
        match with_timeout(apis.namespaced::<Event>().get_opt(name)).await? {
            Some(event) => cause = event.note.unwrap_or_default(),
            None => return Ok(None),
        }
    }
    map.annotations_mut().insert(
        POLL.to_owned(),
        format!("berth-poll-{}", berth_client::request_id()),
    );
    save(&apis.maps, CONFIG_MAP, map).await?;
    Ok(Some(cause))
}

/// Records the current time in the ConfigMap `berth-hosts`, as the time at which the raft members
/// last moved. Each node remembers the newest such time. If it later sees an older one, it knows
/// that etcd was restored from a backup.
pub async fn record_move(apis: &Apis) -> Result<(), Failure> {
    let mut map = apis.map(CONFIG_MAP).await?;
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let stamp = now_ms.max(moved_at(&map).unwrap_or(0).saturating_add(1));
    map.annotations_mut()
        .insert(MOVED_AT.to_owned(), stamp.to_string());
    save(&apis.maps, CONFIG_MAP, map).await.map(drop)
}

fn moved_at(map: &ConfigMap) -> Option<u64> {
    map.annotations().get(MOVED_AT)?.parse().ok()
}

/// Returns true if etcd was restored from a backup. The ConfigMap records when the servers last
/// moved, and this node keeps the newest such time in `file`. After a restore, the ConfigMap's time
/// is older than the one in the file.
fn was_etcd_restored(map: &ConfigMap, file: &Path) -> Result<bool, TaskError> {
    let Some(stamp) = moved_at(map) else {
        return Ok(false);
    };
    let newest = files::read(file).parse().unwrap_or(0).max(stamp);
    files::update(file, &newest.to_string())?;
    Ok(stamp < newest)
}

pub(super) async fn close(apis: &Apis) -> Result<(), Failure> {
    let mut map = apis.map(CONFIG_MAP).await?;
    if map.annotations_mut().remove(POLL).is_some() {
        save(&apis.maps, CONFIG_MAP, map).await?;
    }
    Ok(())
}

/// Runs forever on a node, and answers when the operator asks whether it may rebuild the cluster.
/// The node objects if its agent still reaches a leader, or if etcd was restored. `hosts` provides
/// the current ConfigMap `berth-hosts`, which carries the question.
pub async fn answer(
    arguments: &Arguments,
    node: &str,
    socket: &Path,
    hosts: watch::Receiver<ConfigMap>,
) -> Infallible {
    let round = async || -> Result<(), TaskError> {
        let map = hosts.borrow().clone();
        let is_restored = match &arguments.berth.hosts_file {
            Some(file) => was_etcd_restored(&map, &file.with_extension("moved-at"))?,
            None => false,
        };
        let Some(name) = map.annotations().get(POLL) else {
            return Ok(());
        };
        let agent = Client::new(Options::socket(&socket.to_string_lossy()))?.within(ANSWER_WITHIN);
        let status = agent
            .status(StatusRequest {
                node: node.to_owned(),
                ..StatusRequest::default()
            })
            .await;
        // A nonzero revision shows that the agent reached a leader, because only a leader's answer
        // includes one.
        let note = if status.is_ok_and(|status| status.revision > 0) {
            format!(
                "the agent of node {node} still has a leader. Repair the network, or switch the deleted servers' machines off"
            )
        } else if is_restored {
            format!(
                "node {node} remembers a move of the servers that Kubernetes has forgotten, so etcd was restored. Bring back the \
                 nodes that last ran servers. If they are gone, run `kubectl berth recover` or `kubectl berth restore`"
            )
        } else {
            return Ok(());
        };
        let mut event = warning(map.object_ref(&()), "Rebuild", "RebuildVetoed", &note);
        event.metadata.name = Some(name.clone());
        warn_once(
            &cluster::client(arguments.kubeconfig.as_deref()).await?,
            event,
        )
        .await;
        Ok(())
    };
    Runner::new()
        .task("tell the operator whether the agent has a leader")
        .run(round)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a node notices a restore of etcd, until a leader has confirmed the members again.
    #[test]
    fn a_node_remembers_the_last_move() {
        let folder = tempfile::tempdir().expect("a folder");
        let objects = |stamp: u64| {
            let mut map = ConfigMap::default();
            map.annotations_mut()
                .insert(MOVED_AT.to_owned(), stamp.to_string());
            was_etcd_restored(&map, &folder.path().join("moved-at")).expect("a file")
        };
        assert_eq!(
            [1, 2, 2, 1, 1, 3].map(objects),
            [false, false, false, true, true, false]
        );
    }
}
