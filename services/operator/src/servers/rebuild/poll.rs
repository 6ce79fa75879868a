//! Asks the agents whether one of them still has a leader. They have no port, so the question travels in the ConfigMap that their nodes
//! watch, and an objection is an event.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use berth_client::{Client, Options};
use berth_proto::v1::StatusRequest;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::events::v1::Event;
use kube::{Resource, ResourceExt};
use tokio::sync::watch;

use crate::arguments::Arguments;
use crate::cluster;
use crate::events::{warn_once, warning};
use crate::failure::{Failure, within};
use crate::runner::{Runner, TaskError};
use crate::servers::apis::{Apis, save};
use crate::servers::hosts::CONFIG_MAP;
use crate::servers::snapshot::Timers;

/// Set by the operator on the ConfigMap berth-hosts before a rebuild: the name of the event by which a node with a leader objects.
const POLL: &str = "berth.io/leader-poll";
/// Each node asks its agent several times in this period. It is also the pause between two polls.
const OPEN_FOR: Duration = Duration::from_secs(30);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Opens a poll if none is open. Returns none once one has lasted without an objection.
pub(super) async fn objection(apis: &Apis, timers: &mut Timers) -> Result<Option<String>, Failure> {
    let mut map = apis.map(CONFIG_MAP).await?;
    let mut cause =
        "the agents are being asked whether they have a leader. It then starts by itself"
            .to_owned();
    if let Some(name) = map.annotations().get(POLL) {
        if timers.lasted(name) < OPEN_FOR {
            return Ok(Some(cause));
        }
        match within(apis.of::<Event>().get_opt(name)).await? {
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

pub(super) async fn close(apis: &Apis) -> Result<(), Failure> {
    let mut map = apis.map(CONFIG_MAP).await?;
    if map.annotations_mut().remove(POLL).is_some() {
        save(&apis.maps, CONFIG_MAP, map).await?;
    }
    Ok(())
}

/// Answers for the agent of one node. `hosts` follows the ConfigMap.
pub async fn answer(
    arguments: &Arguments,
    node: &str,
    socket: &Path,
    hosts: watch::Receiver<ConfigMap>,
) -> Infallible {
    let round = async || -> Result<(), TaskError> {
        let map = hosts.borrow().clone();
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
        // Only a leader's answer has a revision.
        if status.is_ok_and(|status| status.revision > 0) {
            let note = format!(
                "the agent of node {node} still has a leader. Repair the network, or switch the deleted servers' machines off"
            );
            let mut event = warning(map.object_ref(&()), ("Rebuild", "AgentHasLeader"), &note);
            event.metadata.name = Some(name.clone());
            warn_once(
                &cluster::client(arguments.kubeconfig.as_deref()).await?,
                event,
            )
            .await;
        }
        Ok(())
    };
    Runner::new()
        .task("tell the operator whether the agent has a leader")
        .run(round)
        .await
}
