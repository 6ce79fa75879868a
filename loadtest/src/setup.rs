//! Before a load: vSwitches, nodes, and the facts that a Kubernetes side would report.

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
use crate::cluster::{Cluster, PATIENCE, names};
pub(crate) use crate::error::failed;
use crate::random::mix;
use plan::Plan;
use ranges::Ranges;

/// How the names of everything begin that the scenarios make.
pub(crate) const PREFIX: &str = "load";
/// The simulated Kubernetes cluster of a kept run without a source of facts. A cluster that had one once waits for it to come back.
const CLUSTER_WITHOUT_FACTS: &str = "load-without-facts";
/// The CNI network's name.
pub(crate) const NETWORK: &str = "pod-network";
/// All pods live here.
pub(crate) const NAMESPACE: &str = "load-pods";
/// All nodes booted once.
pub(crate) const BOOT_ID: &str = "5b1c9d0e-7f42-4a86-9d13-2c60f7e8ab94";
/// For the plan of a closed loop: ADDs of fast servers, and the DELs of the clean-up.
pub(crate) const FASTEST_PER_SECOND: u64 = 100_000;
/// Servers that can apply this cluster version keep a load test apart.
const ISOLATING_VERSION: u32 = 7;
/// Of one replica; one that does not answer must not hold the others up.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Nodes are registered so many at a time: thousands of them should not take as many disk syncs.
const REGISTERED_TOGETHER: usize = 64;

/// What a load needs to begin.
pub(crate) struct Prepared {
    /// Tells this run's ids from all others'.
    pub(crate) run: u64,
    /// Follows the leader.
    pub(crate) client: Client,
    /// Where the leader was when the load began.
    pub(crate) leader: String,
    /// That leader's term.
    pub(crate) term: u64,
    pub(crate) cluster_id: String,
    pub(crate) version: String,
    pub(crate) members: usize,
    pub(crate) nodes: Vec<Node>,
    pub(crate) subnets: Vec<Subnet>,
    /// The simulated Kubernetes cluster, for every key and claim.
    pub(crate) cluster: String,
    /// For more clients.
    pub(crate) options: Options,
    prefix: String,
    warm_target: u32,
    facts: Option<FactsSession>,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// Its zone's vSwitch, by place.
    pub(crate) vswitch: usize,
}

/// As it was made: name and range may differ from the wanted ones, but not the size.
#[derive(Clone, Debug)]
pub(crate) struct Subnet {
    pub(crate) name: String,
    /// With a comma if it has both families.
    pub(crate) cidr: String,
}

/// What stays after a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    Nothing,
    /// Everything, if nobody else uses the cluster and no earlier run is in the way.
    OnOwnCluster,
    /// Everything. Where that cannot be, the run is refused.
    Always,
}

pub(crate) struct Wanted<'a> {
    /// How the names of vSwitches, zones and nodes begin if they are kept.
    pub(crate) prefix: &'a str,
    pub(crate) cidrs: &'a [String],
    pub(crate) nodes: u32,
    pub(crate) warm_target: u32,
    /// 0 = the server's default.
    pub(crate) cooling_ms: u64,
    pub(crate) seed: u64,
    /// Pods that are known before the first ADD. None = no source of facts at all.
    pub(crate) facts: Option<Vec<Report>>,
    /// An estimate of all ADDs and DELs, for the plan.
    pub(crate) calls: u64,
    pub(crate) keep: Keep,
}

/// Makes the subnets and nodes. [`Cluster::run`] or [`Cluster::finish`] removes them.
pub(crate) async fn prepare(cluster: &Cluster, wanted: Wanted<'_>) -> Result<Prepared, Error> {
    let zones = (0..wanted.cidrs.len())
        .cycle()
        .take(wanted.nodes as usize)
        .collect();
    prepare_in_zones(cluster, wanted, zones).await
}

/// As [`prepare`]; `zones` has the index of each node's subnet.
pub(crate) async fn prepare_in_zones(
    cluster: &Cluster,
    wanted: Wanted<'_>,
    zones: Vec<usize>,
) -> Result<Prepared, Error> {
    let (client, options) = (cluster.client()?, cluster.options());
    let (leader, status) = leader(&client, &options.endpoints).await?;
    let plan = begin(cluster, &client, &wanted, (&leader, &status)).await?;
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

/// All that comes before the first change: the plan, the user's consent, and the arrangements for the clean-up.
async fn begin(
    cluster: &Cluster,
    client: &Client,
    wanted: &Wanted<'_>,
    (leader, status): (&str, &ClusterStatusResponse),
) -> Result<Plan, Error> {
    let found = Inventory::read(client).await?;
    let plan = Plan::new(wanted, &found, leader.starts_with("https://"))?;
    if found.is_shared() {
        let has_old_member = status.cluster_version < ISOLATING_VERSION
            && status
                .member_versions
                .iter()
                .any(|one| one.highest < ISOLATING_VERSION);
        if found.status.is_none() || has_old_member {
            return Err(Error::Refused(
                "others use this cluster, and servers before 0.4.0 cannot keep a load test from real nodes and pods; upgrade all of them, \
                 or use --local".into(),
            ));
        }
        let mut text = plan.text(wanted, &found, leader);
        text.extend(cluster.warning.iter().map(|line| format!("\n  {line}")));
        cluster.confirm(&text).await?;
    }
    if let Some(line) = &plan.note {
        note(line);
    }
    if found.status.is_some() {
        cluster.announce(&plan.prefix).await?;
    }
    if names::is_temporary(&plan.prefix) {
        cluster.remove_afterwards(&plan.prefix);
    }
    Ok(plan)
}

/// Whoever says that it leads: by a given endpoint if there is one, else by the one that the others name.
pub(crate) async fn leader(
    client: &Client,
    given: &[String],
) -> Result<(String, ClusterStatusResponse), Error> {
    let until = Instant::now() + PATIENCE;
    let (mut reason, mut named) = ("none of these servers is the leader".to_owned(), None);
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
                    let leader = status.members.iter().find(|one| one.id == status.leader_id);
                    named = leader.map(|one| one.client_endpoint.clone());
                }
                Err(source) if matches!(source, berth_client::Error::Distrusted { .. }) => {
                    return Err(failed("connect", source));
                }
                Err(error) => reason = error.to_string(),
            }
        }
        sleep(LOOK_EVERY).await;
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
            .any(|row| row.name == name && ranges::of(row) == own)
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

/// Wall clock, ms since 1970.
pub(crate) fn now_ms() -> u64 {
    now_ns() / 1_000_000
}

/// Two runs must not use the same ids: what one has bound the other would be refused.
fn now_ns() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.map_or(0, |since| since.as_nanos() as u64)
}

// === impl Prepared ===

impl Prepared {
    pub(crate) async fn add_node(&self, node: &Node) -> Result<(), Error> {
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

    /// Its pods end with it.
    pub(crate) async fn remove_node(&self, node: &Node) -> Result<(), Error> {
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
            .buffer_unordered(REGISTERED_TOGETHER)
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
            let settled = session.settled(PATIENCE).await;
            settled.map_err(|source| failed("report the simulated Kubernetes objects", source))?;
            self.facts = Some(session);
        }
        Ok(())
    }

    /// A fact has changed; nobody hears it without a source.
    pub(crate) fn report(&self, fact: impl FnOnce() -> Report) {
        if let Some(facts) = &self.facts {
            facts.report(fact());
        }
    }

    /// How the container ids of this run begin.
    pub(crate) fn ids(&self) -> String {
        let mut id = crate::target::container_id(self.run, 0);
        id.truncate(id.len() - 16);
        id
    }
}
