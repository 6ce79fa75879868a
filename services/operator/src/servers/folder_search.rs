//! Asks all nodes which server data they have, including nodes on which no server runs.
//!
//! The agents' pods do not listen on a network port. So the question is published in the ConfigMap
//! that every node watches, and a node answers by creating an event. A node with nothing to say
//! answers only if the question names it.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_client::{Client, Options};
use berth_disks::folder;
use berth_disks::published::RECORD;
use berth_operator_node::files;
use berth_operator_planner::{Facts, Obstacle, Record, Report};
use berth_proto::v1::StatusRequest;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::events::v1::Event;
use kube::api::{ListParams, PostParams};
use kube::{Api, Resource, ResourceExt};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use super::apis::{Apis, save, value};
use super::hosts::CONFIG_MAP;
use crate::arguments::Arguments;
use crate::cluster;
use crate::events::{event_metadata, warning};
use crate::failure::{CONFLICT, Failure, with_timeout};
use crate::runner::{Runner, TaskError};

/// The label and annotation key that the operator uses to ask the nodes for their server data
/// folders.
///
/// To send a query, the operator sets this annotation on the ConfigMap berth-hosts to a query id. A
/// node responds by creating a Kubernetes event that has the query id in this label.
const SURVEY: &str = "berth.io/disk-survey";
/// An annotation that the operator sets on the ConfigMap berth-hosts when it asks the nodes for
/// their server data folders. A node that is listed here must respond even if it has no folders.
const NAMED: &str = "berth.io/disk-survey-nodes";
/// The annotation that holds a node's whole report about its disk. The node sets it on the
/// Kubernetes event that answers the operator's query.
const REPORT: &str = "berth.io/disk-report";
/// A prefix for the query id, which asks each node to also check whether its agent can reach a raft
/// leader. The operator adds the prefix only if it has not reached a leader at any time since its
/// previous query. That way, a brief election does not cause the nodes to create events.
const OUTAGE: &str = "outage-";
/// While there is no raft leader, the operator queries the nodes every `ASK_EVERY`, and reads their
/// responses every `READ_EVERY`.
const ASK_EVERY: Duration = Duration::from_secs(40);
const READ_EVERY: Duration = Duration::from_secs(4);
/// While there is a raft leader, the operator queries the nodes every `RENEW_EVERY`. The query must
/// be repeated because the responses are Kubernetes events, which expire after an hour.
///
/// The operator reads the responses more often, every `CHECK_EVERY`. That is because a node sends a
/// new response whenever it starts or its folders change.
const RENEW_EVERY: Duration = Duration::from_secs(1_800);
const CHECK_EVERY: Duration = Duration::from_secs(20);
/// The timeout for asking the local agent whether it has a leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Maps each node's name to its report.
type Reports = BTreeMap<String, Report>;

/// Asks the nodes about their disks, and collects the answers.
#[derive(Default)]
pub struct Survey {
    id: String,
    /// True if the operator has reached a raft leader since it last queried the nodes.
    has_seen_leader: bool,
    asked_at: Option<Instant>,
    read_at: Option<Instant>,
    /// The answers to the previous question. They stay in use until the nodes have had time to
    /// answer the current one.
    previous: Reports,
    current: Reports,
}

impl Survey {
    /// Reads the nodes' answers, asks again if that is due, and adds the reports to `facts`.
    pub async fn add_reports(&mut self, apis: &Apis, facts: &mut Facts) -> Result<(), Failure> {
        let is_older = |since: Option<Instant>, age| since.is_none_or(|own| own.elapsed() > age);
        let is_outage = facts.leader.is_none();
        self.has_seen_leader |= !is_outage;
        let is_settled = is_older(self.asked_at, ASK_EVERY);
        let read_every = if is_settled && !is_outage {
            CHECK_EVERY
        } else {
            READ_EVERY
        };
        if is_older(self.read_at, read_every) {
            self.current = self.read(apis).await?;
            self.read_at = Some(Instant::now());
        }
        if is_settled {
            self.previous.clear();
        }
        let hosts = facts.record.hosts.values().map(|host| host.node.as_str());
        let retained = facts
            .retained
            .iter()
            .filter_map(|own| own.reported_by.as_deref());
        let in_use = facts.servers.iter().filter_map(|server| server.node());
        let named =
            Vec::from_iter(BTreeSet::from_iter(hosts.chain(retained).chain(in_use))).join(" ");
        let mut map = apis.map(CONFIG_MAP).await?;
        // Send a new query if the ConfigMap holds another query's id, which happens after a restore
        // of etcd or of the namespace. Also repeat the query periodically, and more often during an
        // outage.
        let is_due = map.annotations().get(SURVEY) != Some(&self.id)
            || is_settled && (is_outage || self.id.starts_with(OUTAGE))
            || is_older(self.asked_at, RENEW_EVERY);
        if is_due || map.annotations().get(NAMED) != Some(&named) {
            let prefix = if is_outage && !self.has_seen_leader {
                OUTAGE
            } else {
                ""
            };
            let id = if is_due {
                format!("{prefix}{}", berth_client::request_id())
            } else {
                self.id.clone()
            };
            map.annotations_mut()
                .extend([(SURVEY.to_owned(), id.clone()), (NAMED.to_owned(), named)]);
            save(&apis.maps, CONFIG_MAP, map).await?;
            self.id = id;
        }
        if is_due {
            self.asked_at = Some(Instant::now());
            self.has_seen_leader = !is_outage;
            self.previous = std::mem::take(&mut self.current);
        }
        let parent = apis.volumes_folder.clone().unwrap_or_default();
        for (name, node) in &mut facts.nodes {
            node.report = self.current.get(name).or(self.previous.get(name)).cloned();
            if node.report.iter().any(|own| own.is_read_only) {
                node.obstacles
                    .push(Obstacle::ReadOnly(parent.to_string_lossy().into_owned()));
            }
        }
        Ok(())
    }

    async fn read(&self, apis: &Apis) -> Result<Reports, Failure> {
        let labelled = ListParams::default().labels(&format!("{SURVEY}={}", self.id));
        let listed = with_timeout(apis.namespaced::<Event>().list(&labelled)).await?;
        let mut events = listed.items;
        events.sort_by_key(|event| event.event_time.as_ref().map(|time| time.0));
        Ok(events.iter().filter_map(report_in).collect())
    }
}

/// Parses an event with which a node has responded. Returns the node's name and its report.
fn report_in(event: &Event) -> Option<(String, Report)> {
    // The annotation is a JSON map from a node's name to its report. An admission policy checks
    // only that the first key is the sender's node. So reject a map with more keys, which could
    // hold forged reports for other nodes.
    let text = event.annotations().get(REPORT)?;
    let mut reports: Reports = serde_json::from_str(text).ok()?;
    let (node, mut report) = reports.pop_first().filter(|_| reports.is_empty())?;
    // Keep only valid volume names, because a name becomes part of a PersistentVolume's host path.
    report
        .folders
        .retain(|found| folder::is_volume(&found.name));
    Some((node, report))
}

/// Returns the path of a file that describes the node's disk. The container that can see the disk
/// has no Kubernetes token, so it cannot answer the operator. That container writes this file
/// instead, and another container reads the file and sends the answer.
fn disk_file(socket: &Path) -> PathBuf {
    socket.with_file_name("server-disk.json")
}

/// Runs forever on a node, writing the state of the folder `volumes` to the file at `disk_file`.
pub async fn list_folders(volumes: Option<&Path>, socket: &Path) -> Infallible {
    let round = async || -> Result<(), TaskError> {
        let report = Report {
            folders: volumes.map(folder::list).transpose()?.unwrap_or_default(),
            is_read_only: volumes.is_some_and(files::is_read_only),
            ..Report::default()
        };
        Ok(files::update(
            &disk_file(socket),
            &json!(report).to_string(),
        )?)
    };
    Runner::new()
        .task("list the servers' folders on this node")
        .run(round)
        .await
}

/// Runs forever on a node, and responds to the operator's queries about the node's server data
/// folders. `hosts` provides the current ConfigMap `berth-hosts`, which carries the queries.
pub async fn answer(
    arguments: &Arguments,
    node: &str,
    socket: &Path,
    hosts: watch::Receiver<ConfigMap>,
) -> Infallible {
    let mut answered = (String::new(), Report::default());
    let changes = hosts.clone();
    let round = async || -> Result<(), TaskError> {
        let map = hosts.borrow().clone();
        let memory = remember(arguments, &map)?;
        let disk = serde_json::from_str(&files::read(&disk_file(socket))).ok();
        let Some((id, disk)) = map.annotations().get(SURVEY).zip(disk) else {
            return Ok(());
        };
        let has_leader = id.starts_with(OUTAGE) && reaches_a_leader(node, socket).await?;
        let report = Report {
            memory,
            has_leader,
            ..disk
        };
        let mut outline = (id.clone(), report.clone());
        for summary in outline
            .1
            .folders
            .iter_mut()
            .flat_map(|own| &mut own.summary)
        {
            *summary = summary.without_progress();
        }
        let is_named = map
            .annotations()
            .get(NAMED)
            .is_some_and(|all| all.split(' ').any(|own| own == node));
        let has_news = is_named
            || answered.0 == *id
            || Report {
                has_leader: false,
                ..report.clone()
            } != Report::default();
        if outline == answered || !has_news && !has_leader {
            return Ok(());
        }
        let note = format!("node {node} reports the data of Berth's servers that it has");
        let mut event = warning(map.object_ref(&()), "Survey", "DataFound", &note);
        event.type_ = Some("Normal".to_owned());
        // Many nodes may have nothing to report except that their agents reach a leader. One such
        // event is enough for the operator. So these nodes all use the same event name, which
        // depends only on the query's id.
        event.metadata = event_metadata(
            &map.object_ref(&()),
            (id, has_news.then(berth_client::request_id)),
        );
        event.labels_mut().insert(SURVEY.to_owned(), id.clone());
        let reports = json!({node: report}).to_string();
        event.annotations_mut().insert(REPORT.to_owned(), reports);
        let events =
            Api::default_namespaced(cluster::client(arguments.kubeconfig.as_deref()).await?);
        match with_timeout(events.create(&PostParams::default(), &event)).await {
            Err(failure) if !failure.has_status(CONFLICT) => return Err(failure.into()),
            _ => answered = outline,
        }
        Ok(())
    };
    let task = Runner::new().task("tell the operator which folders this node has");
    task.on(changes).run(round).await
}

/// Saves the operator's record of the raft cluster from `map` to a file on this node. If the file
/// already holds a newer record, that record is kept and returned.
fn remember(arguments: &Arguments, map: &ConfigMap) -> Result<Option<Record>, TaskError> {
    let published = serde_json::from_str(value(map, RECORD)).ok();
    let Some((hosts_file, published)) = arguments.berth.hosts_file.as_ref().zip(published) else {
        return Ok(None);
    };
    let file = hosts_file.with_extension(RECORD);
    let mut memory = serde_json::from_str(&files::read(&file)).unwrap_or_default();
    let newer = Record::remember(&mut memory, &published);
    files::update(&file, &json!(memory).to_string())?;
    Ok(newer)
}

/// Returns true if the node's agent reaches a raft leader. The agent's status has a revision above
/// 0 only if it came from a leader.
async fn reaches_a_leader(node: &str, socket: &Path) -> Result<bool, TaskError> {
    let agent = Client::new(Options::socket(&socket.to_string_lossy()))?.within(ANSWER_WITHIN);
    let request = StatusRequest {
        node: node.to_owned(),
        ..StatusRequest::default()
    };
    Ok(agent
        .status(request)
        .await
        .is_ok_and(|status| status.revision > 0))
}
