//! Prepares a cluster for a load test. It creates the vSwitches and nodes, and reports the
//! Kubernetes state that an operator would.

mod plan;
pub(crate) mod ranges;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use berth_client::{Client, FactsSession, FactsSource, Options};
use berth_conventions::output::note;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{
    ClusterStatusRequest, ClusterStatusResponse, CreateVSwitchRequest, NodeFact, RefusalCode,
    RegisterNodeRequest,
};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::cluster::inventory::{self, Inventory};
use crate::cluster::removal::{self, change};
use crate::cluster::{Cluster, SETUP_DEADLINE, names};
pub use crate::error::failed;
use crate::random::mix;
use plan::Plan;
use ranges::Ranges;

/// The name prefix of the vSwitches, zones and nodes of a scenario, if the run leaves them in
/// place.
pub const PREFIX: &str = "load";
/// The name of the simulated Kubernetes cluster for runs that send only ADDs, without reporting
/// pods as an operator would. It is used if the run leaves its objects in place.
///
/// These runs cannot share a name with runs that do report pods. Once a cluster has had an
/// operator, the servers wait for that operator to return.
const CLUSTER_WITHOUT_FACTS: &str = "load-without-facts";
/// The name of the CNI network in the simulated ADDs.
pub const NETWORK: &str = "pod-network";
/// The namespace of all simulated pods.
pub const NAMESPACE: &str = "load-pods";
/// The boot id of all simulated nodes. It is constant because they never reboot.
pub const BOOT_ID: &str = "5b1c9d0e-7f42-4a86-9d13-2c60f7e8ab94";
/// The rate of calls that a closed-loop round is assumed to reach. It is used to estimate the
/// number of calls in the plan that the user confirms. It is high enough for the ADDs of fast
/// servers plus the DELs of the clean-up.
pub const FASTEST_PER_SECOND: u64 = 100_000;
/// The timeout for asking one server whether it is the leader. It is short so that an unresponsive
/// server does not delay asking the others.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The pause between two attempts to find the leader.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The number of nodes that are registered concurrently. This lets the servers batch them, so
/// thousands of nodes do not need thousands of disk syncs.
const CONCURRENT_REGISTRATIONS: usize = 64;

/// A cluster that has been prepared for a load test, with its subnets, nodes and client.
pub struct Prepared {
    /// A random number that makes this run's container ids and uids differ from those of other
    /// runs.
    pub run: u64,
    /// A client that automatically follows the leader.
    pub client: Client,
    /// The endpoint of the server that was the leader when the load began.
    pub leader: String,
    /// The raft term when the load began.
    pub term: u64,
    pub cluster_id: String,
    pub version: String,
    pub members: usize,
    pub nodes: Vec<Node>,
    pub subnets: Vec<Subnet>,
    /// The name of the simulated Kubernetes cluster. It is sent with every ADD and DEL, and is part
    /// of every claim's name.
    pub cluster: String,
    /// The connection options, for creating further clients.
    pub options: Options,
    prefix: String,
    warm_target: u32,
    facts: Option<FactsSession>,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub name: String,
    /// The index of the vSwitch in the node's zone.
    pub vswitch: usize,
}

/// A subnet as it was actually created. Its name and address range may differ from those requested,
/// but it has the requested size.
#[derive(Clone, Debug)]
pub struct Subnet {
    pub name: String,
    /// The subnet's CIDR, or both CIDRs separated by a comma if it is dual-stack.
    pub cidr: String,
}

/// Whether a run's subnets and nodes are left on the cluster afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    Nothing,
    /// Keep the subnets and nodes if only load tests use the cluster, and they do not conflict with
    /// an earlier run's objects. Otherwise create temporary ones.
    OnOwnCluster,
    /// Always keep the subnets and nodes, and refuse to run if that is not possible.
    Always,
}

/// The subnets, nodes and Kubernetes state that a load test needs on the cluster.
pub struct Requirements<'a> {
    /// The name prefix for the vSwitches, zones and nodes, if they are kept after the run.
    pub prefix: &'a str,
    pub cidrs: &'a [String],
    pub nodes: u32,
    pub warm_target: u32,
    /// The cooling period before a released address is reused. 0 selects the servers' default.
    pub cooling_ms: u64,
    pub seed: u64,
    /// The pods to report to the servers before the first ADD. If `None`, the run reports no
    /// Kubernetes state at all.
    pub facts: Option<Vec<Report>>,
    /// The estimated total number of ADDs and DELs, for the plan that the user confirms.
    pub calls: u64,
    pub keep: Keep,
}

/// Creates the subnets and nodes for a load test. Unless they are to be kept, [`Cluster::run`] or
/// [`Cluster::finish`] removes them.
pub async fn prepare(cluster: &Cluster, wanted: Requirements<'_>) -> Result<Prepared, Error> {
    let zones = (0..wanted.cidrs.len())
        .cycle()
        .take(wanted.nodes as usize)
        .collect();
    prepare_in_zones(cluster, wanted, zones).await
}

/// Like [`prepare`], but `zones` gives the index of each node's subnet.
pub async fn prepare_in_zones(
    cluster: &Cluster,
    wanted: Requirements<'_>,
    zones: Vec<usize>,
) -> Result<Prepared, Error> {
    let client = cluster.client()?;
    let options = cluster.options();
    let (leader, status) = leader(&client, &options.endpoints).await?;
    let plan = begin(cluster, &client, &wanted, &leader).await?;
    let mut subnets = Vec::new();
    for at in 0..plan.subnets.len() {
        subnets.push(create_subnet(&client, &plan, at, wanted.cooling_ms).await?);
    }
    let mut prepared = Prepared {
        run: mix(wanted.seed ^ now_ns()),
        client,
        leader,
        term: status.term,
        cluster_id: status.cluster_id,
        version: status.version,
        members: options.endpoints.len().max(status.members.len()),
        nodes: Vec::new(),
        subnets,
        cluster: match &wanted.facts {
            _ if names::is_temporary(&plan.prefix) => plan.prefix.clone(),
            Some(_) => names::KEPT_CLUSTER.to_owned(),
            None => CLUSTER_WITHOUT_FACTS.to_owned(),
        },
        options,
        prefix: plan.prefix,
        warm_target: wanted.warm_target,
        facts: None,
    };
    prepared.populate(zones, wanted.facts).await?;
    Ok(prepared)
}

/// Does everything that must precede the first change to the cluster. It makes the plan, gets the
/// user's consent if others use the cluster, and registers the run for clean-up.
async fn begin(
    cluster: &Cluster,
    client: &Client,
    wanted: &Requirements<'_>,
    leader: &str,
) -> Result<Plan, Error> {
    let found = Inventory::read(client).await?;
    let plan = Plan::new(wanted, &found, leader.starts_with("https://"))?;
    if found.is_shared() {
        let mut text = plan.text(wanted, &found, leader);
        text.extend(cluster.warning.iter().map(|line| format!("\n  {line}")));
        cluster.confirm(&text).await?;
    }
    if let Some(line) = &plan.note {
        note(line);
    }
    cluster.mark_active(&plan.prefix).await?;
    if names::is_temporary(&plan.prefix) {
        cluster.remove_afterwards(&plan.prefix);
    }
    Ok(plan)
}

/// Finds the server that reports itself as the leader, and returns its endpoint and status. It
/// tries the `given` endpoints first. If one of those servers names another server as the leader,
/// it also tries that one.
pub async fn leader(
    client: &Client,
    given: &[String],
) -> Result<(String, ClusterStatusResponse), Error> {
    let until = Instant::now() + SETUP_DEADLINE;
    let mut reason = "none of these servers is the leader".to_owned();
    let mut named = None;
    while Instant::now() < until {
        for endpoint in given.iter().cloned().chain(named.take()) {
            let asked = async {
                client
                    .only(&endpoint)?
                    .within(ANSWER_WITHIN)
                    .cluster_status(ClusterStatusRequest {})
                    .await
            };
            match asked.await {
                Ok(status) if status.leader_id != 0 && status.leader_id == status.member_id => {
                    return Ok((endpoint, status));
                }
                Ok(status) => {
                    let leader = status
                        .members
                        .iter()
                        .find(|member| member.id == status.leader_id);
                    named = leader.map(|member| member.client_endpoint.clone());
                }
                Err(source) if matches!(source, berth_client::Error::Distrusted { .. }) => {
                    return Err(failed("connect", source));
                }
                Err(error) => reason = error.to_string(),
            }
        }
        sleep(POLL_EVERY).await;
    }
    Err(Error::Unreachable {
        endpoints: given.join(","),
        reason: format!(
            "{reason}; name the servers with --endpoints or --context, or add --local to start some"
        ),
    })
}

async fn create_subnet(
    client: &Client,
    plan: &Plan,
    at: usize,
    cooling_ms: u64,
) -> Result<Subnet, Error> {
    let name = names::vswitch(&plan.prefix, at);
    let mut own: Ranges = plan.subnets[at].clone();
    loop {
        let (ipv4, ipv6) = own.split_at(own.partition_point(|range| range.addr().is_ipv4()));
        let request = CreateVSwitchRequest {
            change: change(),
            name: name.clone(),
            zone: names::zone(&plan.prefix, at),
            ipv4_cidr: ranges::text(ipv4),
            ipv6_cidr: ranges::text(ipv6),
            cooling_ms,
            ..Default::default()
        };
        let Err(source) = client.create_vswitch(request).await else {
            break;
        };
        let all = inventory::vswitches(client).await?;
        if all
            .iter()
            .any(|row| row.name == name && ranges::from_vswitch(row) == own)
        {
            break;
        }
        let mut taken = ranges::taken(&all);
        if !names::is_temporary(&name) || ranges::are_free(&own, &taken) {
            return Err(failed(format!("create vSwitch {name}"), source));
        }
        own = ranges::spare(&own, &mut taken)?;
        note(&format!(
            "The range of {name} was taken meanwhile; using {}.",
            ranges::text(&own)
        ));
    }
    Ok(Subnet {
        name,
        cidr: ranges::text(&own),
    })
}

fn node_fact(node: &Node, gone: bool) -> Report {
    Report::Node(NodeFact {
        name: node.name.clone(),
        gone,
        ..Default::default()
    })
}

/// Returns the wall-clock time in milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    now_ns() / 1_000_000
}

/// Returns the wall-clock time in nanoseconds. It is mixed into each run's ids to make them unique.
/// The servers would refuse an ADD whose ids an earlier run has already used.
fn now_ns() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.map_or(0, |since| since.as_nanos() as u64)
}

// === impl Prepared ===

impl Prepared {
    pub async fn add_node(&self, node: &Node) -> Result<(), Error> {
        self.report(|| node_fact(node, false));
        let request = RegisterNodeRequest {
            change: change(),
            name: node.name.clone(),
            zone: names::zone(&self.prefix, node.vswitch),
            identity: names::identity(&node.name),
            warm_target: self.warm_target,
            ..RegisterNodeRequest::default()
        };
        match self.client.register_node(request).await {
            Err(source) if source.code() != RefusalCode::AlreadyExists => {
                Err(failed(format!("register node {}", node.name), source))
            }
            _ => Ok(()),
        }
    }

    /// Removes the node, which also releases its pods' addresses.
    pub async fn remove_node(&self, node: &Node) -> Result<(), Error> {
        removal::remove_node(&self.client, &node.name).await?;
        self.report(|| node_fact(node, true));
        Ok(())
    }

    async fn populate(
        &mut self,
        zones: Vec<usize>,
        pods: Option<Vec<Report>>,
    ) -> Result<(), Error> {
        let node = |(number, vswitch)| Node {
            name: names::node(&self.prefix, number),
            vswitch,
        };
        self.nodes = zones.into_iter().enumerate().map(node).collect();
        stream::iter(self.nodes.iter().map(|node| self.add_node(node)))
            .buffer_unordered(CONCURRENT_REGISTRATIONS)
            .try_collect::<()>()
            .await?;
        if let Some(pods) = pods {
            let facts = self
                .nodes
                .iter()
                .map(|node| node_fact(node, false))
                .chain(pods);
            let session =
                FactsSource::new(&self.cluster, "loadtest").start(self.client.clone(), facts);
            let settled = session.settled(SETUP_DEADLINE).await;
            settled.map_err(|source| failed("report the simulated Kubernetes objects", source))?;
            self.facts = Some(session);
        }
        Ok(())
    }

    /// Reports a change of the simulated Kubernetes state to the servers. It does nothing if this
    /// run reports no such state.
    pub fn report(&self, fact: impl FnOnce() -> Report) {
        if let Some(facts) = &self.facts {
            facts.report(fact());
        }
    }

    /// Returns the prefix that all container ids of this run share.
    pub fn container_id_prefix(&self) -> String {
        let mut id = crate::target::container_id(self.run, 0);
        id.truncate(id.len() - 16);
        id
    }
}
