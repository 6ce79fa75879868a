//! Reads the servers' Kubernetes objects once per round, and derives each server's state from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_proto::v1::{ListMembersResponse, Member};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use kube::ResourceExt;
use tokio::time::Instant;

use super::apis::Apis;
use super::disks::Inventory;
use super::plan::Server;
use super::record::{Host, Members};
use super::volumes::{folder_of, pinned_to};
use super::votes::{Layout, NodeState, Replica, Role};
use super::{is_ready, node_of, nodes, scale};
use crate::failure::{Failure, with_timeout};

/// How long the operator waits before it reacts to a deleted Node, or to a cluster that has exactly
/// two voters. The wait gives an administrator time to undo the deletion by restarting the kubelet,
/// or to finish a manual membership change.
const GRACE: Duration = Duration::from_secs(30);
/// If a server stays unscheduled for this long although there are free nodes, those nodes are no
/// longer considered available for servers. They may be full, or in the wrong zone.
const SCHEDULED_WITHIN: Duration = Duration::from_secs(60);
/// When all nodes are being drained, the operator waits this long for new nodes before it starts to
/// remove voters. It is better to move the servers to new nodes, because the ledger's history would
/// be lost with the last server.
const NEW_NODES_WITHIN: Duration = Duration::from_secs(120);
/// How long a free node may take to become ready. After that it is considered broken, and no longer
/// counts as available for a server.
const READY_WITHIN: Duration = Duration::from_secs(180);
/// The most raft log entries by which a member may lag and still count as healthy.
const LAG_MAX: u64 = 1_000;

/// Measures how long named conditions have been true across consecutive rounds. A condition's timer
/// restarts if any round does not record it. That also happens if the round fails before it checks
/// the condition.
#[derive(Default)]
pub struct Timers {
    previous: BTreeMap<String, Instant>,
    current: BTreeMap<String, Instant>,
}

impl Timers {
    pub fn next_round(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    /// Records that the condition holds in this round, and returns how long it has held without
    /// interruption.
    pub fn lasted(&mut self, condition: &str) -> Duration {
        let since = self
            .previous
            .get(condition)
            .copied()
            .unwrap_or_else(Instant::now);
        self.current
            .entry(condition.to_owned())
            .or_insert(since)
            .elapsed()
    }
}

/// The Kubernetes objects and disk reports on which one round of server management is based.
#[derive(Default)]
pub struct Snapshot {
    pub set: StatefulSet,
    pub template: PodSpec,
    /// The servers that have both a pod and a PVC, ordered by name.
    pub servers: Vec<Server>,
    /// The server pods whose PVC is missing or being deleted, each with the PVC's uid if it still
    /// exists.
    pub unclaimed: Vec<(Pod, Option<String>)>,
    pub nodes: Vec<Arc<Node>>,
    pub operators: Vec<Pod>,
    pub inventory: Inventory,
    /// True if the operator provisions the servers' volumes itself.
    pub makes_volumes: bool,
}

impl Snapshot {
    /// Reads the servers' StatefulSet, pods, PVCs and volumes. Returns `None` if the StatefulSet
    /// does not exist.
    pub async fn read(
        apis: &Apis,
        nodes: Vec<Arc<Node>>,
        operators: Vec<Pod>,
    ) -> Result<Option<Self>, Failure> {
        let Some(set) = apis.stateful_set().await? else {
            return Ok(None);
        };
        let mut servers = Vec::new();
        let mut unclaimed = Vec::new();
        for pod in with_timeout(apis.pods.list(&apis.selector)).await? {
            match with_timeout(apis.claims.get_opt(&format!("data-{}", pod.name_any()))).await? {
                Some(claim) if claim.metadata.deletion_timestamp.is_none() => {
                    let volume = match claim
                        .spec
                        .as_ref()
                        .and_then(|spec| spec.volume_name.as_ref())
                    {
                        Some(name) => with_timeout(apis.volumes.get_opt(name)).await?,
                        None => None,
                    };
                    let hostname = volume.as_ref().and_then(pinned_to).map(str::to_owned);
                    let node = nodes
                        .iter()
                        .find(|node| Some(nodes::hostname(node)) == hostname.as_deref());
                    servers.push(Server {
                        volume_node: node.map(|node| node.name_any()),
                        folder: volume
                            .and_then(|volume| folder_of(&volume, apis))
                            .unwrap_or_default(),
                        disk: None,
                        pod,
                        claim,
                        hostname,
                    });
                }
                claim => unclaimed.push((pod, claim.and_then(|claim| claim.uid()))),
            }
        }
        let template = set
            .spec
            .as_ref()
            .and_then(|spec| spec.template.spec.clone())
            .unwrap_or_default();
        Ok(Some(Self {
            set,
            template,
            servers,
            unclaimed,
            nodes,
            operators,
            inventory: Inventory::default(),
            makes_volumes: apis.volumes_folder.is_some(),
        }))
    }

    pub fn server(&self, name: &str) -> Option<&Server> {
        self.servers
            .iter()
            .find(|server| server.pod.name_any() == name)
    }

    pub fn node(&self, is_it: impl Fn(&Node) -> bool) -> Option<&Node> {
        self.nodes
            .iter()
            .map(|node| &**node)
            .find(|node| is_it(node))
    }

    pub fn node_named(&self, name: &str) -> Option<&Node> {
        self.node(|node| node.metadata.name.as_deref() == Some(name))
    }

    /// Returns the Node that the server runs on, or that its volume is restricted to.
    pub fn node_for(&self, server: &Server) -> Option<&Node> {
        match &server.hostname {
            Some(hostname) => self.node(|node| nodes::hostname(node) == hostname),
            None if server.is_placed() => {
                self.node(|node| node.metadata.name.as_deref() == server.node())
            }
            None => None,
        }
    }

    pub fn host_of(&self, server: &Server) -> Option<Host> {
        let node = self.node_for(server)?;
        Some(Host {
            node: node.name_any(),
            node_uid: node.uid(),
            machine: nodes::machine(node),
            addresses: nodes::addresses(node),
            claim_uid: server.claim.uid(),
            folder: server.folder.clone(),
            is_local: server.hostname.is_some(),
        })
    }

    /// Returns the number of servers whose pods have a node.
    pub fn scheduled(&self) -> usize {
        self.servers
            .iter()
            .filter_map(|server| node_of(&server.pod))
            .count()
    }

    /// Returns the nodes that could run a server and do not have one.
    pub fn free_nodes(&self) -> impl Iterator<Item = &Node> {
        let taken = Vec::from_iter(
            self.servers
                .iter()
                .filter_map(|server| self.node_for(server))
                .map(Node::name_any),
        );
        self.nodes.iter().map(|node| &**node).filter(move |node| {
            nodes::is_usable(node, &self.template) && !taken.contains(&node.name_any())
        })
    }

    /// Returns the servers' `--min-voters` setting. The leader promotes learners only when the
    /// result would be at least this many voters.
    pub fn min_voters(&self) -> usize {
        let mut variables = self
            .template
            .containers
            .iter()
            .flat_map(|container| &container.env)
            .flatten();
        let variable = variables.find(|variable| variable.name == "BERTH_MIN_VOTERS");
        variable
            .and_then(|variable| variable.value.as_ref()?.parse().ok())
            .unwrap_or(1)
    }

    /// Builds the membership to store in Kubernetes, from the leader's member list. Each member's
    /// host is updated only if the member is ready and in contact with the leader. Otherwise it
    /// keeps the host in `recorded`.
    pub fn members(&self, list: &ListMembersResponse, recorded: &Members) -> Members {
        let mut members = Members::from_member_list(&list.members);
        for name in members.voters.union(&members.learners) {
            let server = self.server(name).filter(|server| {
                is_ready(&server.pod)
                    && members_named(list, name).all(|member| is_in_contact(list, member))
            });
            let host = server
                .and_then(|server| self.host_of(server))
                .or_else(|| recorded.hosts.get(name).cloned());
            members.hosts.extend(host.map(|host| (name.clone(), host)));
        }
        members.retiring.clone_from(&recorded.retiring);
        members.placements.clone_from(&recorded.placements);
        members
    }

    /// Summarizes the state of the servers and nodes, from which the operator decides which servers
    /// should be raft voters. `list` is the leader's member list. Without it, no server counts as
    /// healthy.
    pub fn layout(
        &self,
        members: &Members,
        list: Option<&ListMembersResponse>,
        timers: &mut Timers,
    ) -> Layout {
        let mut names =
            BTreeSet::from_iter(self.servers.iter().map(|server| server.pod.name_any()));
        names.extend(members.voters.union(&members.learners).cloned());
        // A member that was listed when the cluster was created, but never started, is a voter
        // without a name. While such a voter exists, no server counts as healthy.
        let has_nameless_voter =
            list.is_some_and(|list| members_named(list, "").any(|member| member.role == "voter"));
        let replica = |name: String| {
            let server = self.server(&name);
            let is_voter = members.voters.contains(&name);
            Replica {
                role: members.contains(&name).then_some(if is_voter {
                    Role::Voter
                } else {
                    Role::Learner
                }),
                place: self.place(&name, members, timers),
                is_scheduled: server.is_some_and(|server| node_of(&server.pod).is_some()),
                is_tied: server.is_some_and(Server::is_tied),
                is_healthy: !has_nameless_voter
                    && server.is_some_and(|server| server.is_running() && is_ready(&server.pod))
                    && list.is_some_and(|list| {
                        members_named(list, &name).all(|member| is_caught_up(list, member))
                    }),
                is_retiring: server
                    .and_then(|server| server.claim.uid())
                    .is_some_and(|uid| members.retiring.contains(&uid)),
                name,
            }
        };
        let replicas = names.into_iter().map(replica).collect();
        let has_ready_node = self.free_nodes().any(nodes::is_ready);
        let is_starting =
            |node: &&Node| timers.lasted(&format!("{:?} starts", node.uid())) < READY_WITHIN;
        let is_spare_starting =
            !has_ready_node && self.free_nodes().filter(is_starting).count() > 0;
        let has_free_node =
            (has_ready_node || is_spare_starting) && scale::wanted(&self.set) != Some(1);
        let has_usable_node = self
            .nodes
            .iter()
            .any(|node| nodes::is_usable(node, &self.template));
        let is_waiting = has_free_node && !self.servers.iter().all(Server::is_placed);
        let is_refused = is_waiting && timers.lasted("a server waits") > SCHEDULED_WITHIN;
        Layout {
            replicas,
            has_spare_node: has_free_node && !is_refused,
            is_spare_starting,
            must_shrink: self.must_shrink(timers),
            expects_nodes: !has_usable_node
                && timers.lasted("no node is usable") < NEW_NODES_WITHIN,
            is_operator_evicted: self.operators.iter().any(|pod| node_of(pod).is_none()),
            is_pair_overdue: members.voters.len() == 2
                && self.min_voters() > 2
                && timers.lasted("two voters") > GRACE,
        }
    }

    /// Returns true if the operator can start a server on any data folder of any node. For that,
    /// the operator must provision the volumes itself, and must be able to list the nodes' folders.
    pub fn can_place(&self) -> bool {
        self.inventory.is_surveyed && self.makes_volumes
    }

    /// Returns true if the StatefulSet should be scaled down. That is the case if a server has been
    /// waiting for a node for some time, no node is free, and none is likely to come back.
    fn must_shrink(&self, timers: &mut Timers) -> bool {
        let may_return = self
            .node(|node| nodes::is_cordoned(node) || nodes::is_unreachable(node))
            .is_some();
        let patience = if may_return {
            NEW_NODES_WITHIN
        } else {
            GRACE / 2
        };
        self.can_place()
            && scale::follows_nodes(&self.set)
            && self.free_nodes().count() == 0
            && !self.servers.iter().all(Server::is_placed)
            && timers.lasted("a server has no node") > patience
    }

    fn place(&self, name: &str, members: &Members, timers: &mut Timers) -> NodeState {
        // The server's pod is being recreated, so its future node is unknown.
        let Some(server) = self.server(name) else {
            return NodeState::Doubtful;
        };
        let node = match members.hosts.get(name) {
            _ if server.is_placed() => self.node_for(server),
            Some(host) => self.node(|node| host.matches(node)),
            // Treat a member without a recorded host as if its Node had been deleted. This state
            // comes from an earlier release, which recorded no hosts and deleted a server's PVC
            // when its Node was deleted.
            None if members.contains(name) => None,
            None => return NodeState::Nowhere,
        };
        match node {
            None if timers.lasted(&format!("{name} has no Node")) > GRACE => NodeState::Deleted,
            Some(node) if nodes::is_unreachable(node) && node_of(&server.pod).is_some() => {
                NodeState::Doubtful
            }
            Some(node) if nodes::is_cordoned(node) => NodeState::Cordoned,
            Some(node) if nodes::is_usable(node, &self.template) => NodeState::Usable,
            _ => NodeState::Doubtful,
        }
    }
}

/// Returns the raft members with this name. There can be two: a server that has lost its data joins
/// as a new member, and then replaces the old voter of the same name.
pub fn members_named<'a>(
    list: &'a ListMembersResponse,
    name: &'a str,
) -> impl Iterator<Item = &'a Member> {
    list.members
        .iter()
        .filter(move |member| member.name == name && member.role != "registered")
}

fn is_in_contact(list: &ListMembersResponse, member: &Member) -> bool {
    member.recently_active || member.id == list.leader_id
}

/// Returns true if the member is in contact with the leader, has nearly all of the raft log, and
/// has the ledger's complete history. A member reports a `history_revision` of 0 while part of the
/// history is missing.
fn is_caught_up(list: &ListMembersResponse, member: &Member) -> bool {
    let has_log = member.id == list.leader_id
        || list
            .members
            .iter()
            .all(|other| other.matched_index <= member.matched_index + LAG_MAX);
    is_in_contact(list, member) && has_log && member.history_revision > 0
}
