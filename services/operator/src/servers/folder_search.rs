//! Asks all nodes which server data folders they have on disk, including nodes on which no server
//! runs.
//!
//! The request is published in the ConfigMap that every node watches, and a node answers by
//! creating an event. Nodes without such folders do not answer.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_disks::{Folder, folder};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::events::v1::Event;
use kube::api::{ListParams, PostParams};
use kube::{Api, Resource, ResourceExt};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use super::apis::{Apis, save};
use super::hosts::CONFIG_MAP;
use crate::arguments::Arguments;
use crate::cluster;
use crate::events::{event_metadata, warning};
use crate::failure::{CONFLICT, FORBIDDEN, Failure, with_timeout};
use crate::runner::{Runner, TaskError};
use berth_operator_node::files;

/// The key with which the operator asks the nodes for their server data folders. The operator sets
/// it as an annotation on the ConfigMap berth-hosts. Each node answers with an event that uses this
/// key twice: as a label with the request's id, and as an annotation with the folder list.
const SURVEY: &str = "berth.io/disk-survey";
/// How long the nodes have to answer a request for their data folders.
pub const OPEN_FOR: Duration = Duration::from_secs(20);
/// How often the nodes are asked again while the cluster has a leader. The answers are Kubernetes
/// events, which expire after an hour, so the interval is well below that.
const RENEW_EVERY: Duration = Duration::from_secs(1_800);
/// The shortest interval between two reads of the nodes' answers.
const READ_EVERY: Duration = Duration::from_secs(4);

/// Maps each node's name to the server data folders on its disk.
pub type Folders = BTreeMap<String, Vec<Folder>>;

/// Asks the nodes for their server data folders, and collects the answers.
#[derive(Default)]
pub struct Survey {
    id: String,
    opened_at: Option<Instant>,
    read_at: Option<Instant>,
    /// The answers to the previous request. They stay in use until the nodes have had time to
    /// answer the current one.
    previous: Folders,
    /// The answers to the current request. It is `None` if RBAC forbids reading them, because the
    /// operator's role comes from an earlier Helm chart.
    current: Option<Folders>,
}

impl Survey {
    /// Reads the nodes' answers, asks again if that is due, and returns the known folders. Returns
    /// `None` if the operator lacks permission to read the answers.
    pub async fn update(
        &mut self,
        apis: &Apis,
        is_urgent: bool,
    ) -> Result<Option<Folders>, Failure> {
        let is_older =
            |since: Option<Instant>, age| since.is_none_or(|since| since.elapsed() > age);
        let is_open = is_urgent || !is_older(self.opened_at, OPEN_FOR * 3);
        if is_older(
            self.read_at,
            if is_open { READ_EVERY } else { OPEN_FOR * 3 },
        ) {
            self.current = self.read(apis).await?;
            self.read_at = Some(Instant::now());
        }
        let Some(current) = self.current.clone() else {
            return Ok(None);
        };
        if is_older(
            self.opened_at,
            if is_urgent { OPEN_FOR * 2 } else { RENEW_EVERY },
        ) {
            let id = berth_client::request_id();
            let mut map = apis.map(CONFIG_MAP).await?;
            map.annotations_mut().insert(SURVEY.to_owned(), id.clone());
            save(&apis.maps, CONFIG_MAP, map).await?;
            self.id = id;
            self.opened_at = Some(Instant::now());
            self.previous = current.clone();
        } else if is_older(self.opened_at, OPEN_FOR * 3) {
            self.previous.clear();
        }
        Ok(Some(
            self.previous.clone().into_iter().chain(current).collect(),
        ))
    }

    async fn read(&self, apis: &Apis) -> Result<Option<Folders>, Failure> {
        let labelled = ListParams::default().labels(&format!("{SURVEY}={}", self.id));
        let events = match with_timeout(apis.namespaced::<Event>().list(&labelled)).await {
            Err(failure) if failure.has_status(FORBIDDEN) => return Ok(None),
            events => events?,
        };
        let answers = events
            .iter()
            .filter_map(|event| event.annotations().get(SURVEY));
        let mut all = Folders::from_iter(
            answers
                .flat_map(|text| serde_json::from_str::<Folders>(text))
                .flatten(),
        );
        // Keep only valid volume names, because a name becomes part of a PersistentVolume's host
        // path.
        for folders in all.values_mut() {
            folders.retain(|found| folder::is_volume(&found.name));
        }
        Ok(Some(all))
    }
}

/// Returns the path of the file that passes the node's list of data folders from one container to
/// another. The container that can see the node's disk has no Kubernetes token, so it cannot answer
/// the operator itself. It writes the list next to the agent's socket, where the container with the
/// token reads it.
fn list_file(socket: &Path) -> PathBuf {
    socket.with_file_name("server-folders.json")
}

/// Runs forever on a node, writing the server data folders in `volumes` to the file at `list_file`.
pub async fn list_folders(volumes: Option<&Path>, socket: &Path) -> Infallible {
    let Some(volumes) = volumes else {
        return std::future::pending().await;
    };
    let round = async || -> Result<(), TaskError> {
        let folders = json!(folder::list(volumes)?);
        Ok(files::update(&list_file(socket), &folders.to_string())?)
    };
    Runner::new()
        .task("list the servers' folders on this node")
        .run(round)
        .await
}

/// Runs forever on a node, and answers each request for its data folders once. `hosts` provides the
/// current ConfigMap `berth-hosts`, which carries the request.
pub async fn answer(
    arguments: &Arguments,
    node: &str,
    socket: &Path,
    hosts: watch::Receiver<ConfigMap>,
) -> Infallible {
    let mut answered = String::new();
    let round = async || -> Result<(), TaskError> {
        let map = hosts.borrow().clone();
        let folders = files::read_json(&list_file(socket));
        let question = map.annotations().get(SURVEY);
        let Some(id) = question.filter(|id| **id != answered && folders.get(0).is_some()) else {
            return Ok(());
        };
        let note = format!("node {node} has data of Berth's servers");
        let mut event = warning(map.object_ref(&()), "Survey", "DataFound", &note);
        event.type_ = Some("Normal".to_owned());
        event.metadata = event_metadata(&map.object_ref(&()), [id, node]);
        event.labels_mut().insert(SURVEY.to_owned(), id.clone());
        event
            .annotations_mut()
            .insert(SURVEY.to_owned(), json!({node: folders}).to_string());
        let events =
            Api::default_namespaced(cluster::client(arguments.kubeconfig.as_deref()).await?);
        match with_timeout(events.create(&PostParams::default(), &event)).await {
            Err(failure) if !failure.has_status(CONFLICT) => return Err(failure.into()),
            _ => answered.clone_from(id),
        }
        Ok(())
    };
    Runner::new()
        .task("tell the operator which folders this node has")
        .run(round)
        .await
}
