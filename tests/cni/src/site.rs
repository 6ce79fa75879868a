//! A site on one link: servers, nodes with an agent each, and a host outside. That the nodes share a kernel changes nothing between pods.

pub(crate) mod cloud;

use std::net::IpAddr;

use berth_testkit::namespace::Namespace;
use berth_testkit::process::{Cluster, Setup};
use tempfile::TempDir;

use crate::admin::Admin;
use crate::agent::Agent;
use crate::chain::{Network, Pod, addresses_in, plugins};
use crate::link::{network, two_hosts};
use cloud::Cloud;
pub use cloud::{CLOUD_ATTACHES_MS, CLOUD_DETACHES_MS};

/// The vSwitch without a cloud.
pub const ROUTED: &str = "routed";
/// The cloud's.
pub const VPC: &str = "vpc";

#[derive(Clone, Copy, Debug)]
pub struct Plan<'a> {
    /// Servers: 1 or 3.
    pub replicas: usize,
    /// Nodes without a cloud, "worker-1" first; they come first among the site's.
    pub routed: usize,
    /// What becomes of their static addresses: "manual", "lease".
    pub fencing: &'a str,
    /// How long a node's session lasts without a renewal, seconds; none = as shipped.
    pub session_ttl_s: Option<u64>,
    /// So many addresses each node keeps warm, and lends to its agent.
    pub warm: u32,
    /// Nodes in the simulated cloud, "cloud-1" first.
    pub in_cloud: usize,
    /// Their pool's mode: "shared", "exclusive".
    pub mode: &'a str,
}

pub struct Site {
    /// In the order of the plan.
    pub agents: Vec<Agent>,
    /// `CNI_PATH`
    pub plugins: TempDir,
    /// The servers.
    pub cluster: Cluster,
    pub admin: Admin,
    _cloud: Option<Cloud>,
    /// Has an address in both vSwitches.
    pub outside: Namespace,
    /// Last, so that nothing runs in it any more when it goes.
    _ground: Namespace,
}

// === impl Plan ===

impl Default for Plan<'_> {
    fn default() -> Self {
        Self {
            replicas: 1,
            routed: 2,
            fencing: "manual",
            session_ttl_s: None,
            warm: 0,
            in_cloud: 0,
            mode: "shared",
        }
    }
}

// === impl Site ===

impl Site {
    /// Enters the site's namespace with the calling thread; see [`berth_testkit::namespace::apart`].
    pub fn new(plan: Plan<'_>) -> Self {
        let (ground, outside) = two_hosts();
        ground.enter();
        let cloud = (plan.in_cloud > 0).then(|| Cloud::start(plan.in_cloud));
        let mut setup = Setup::default();
        if plan.replicas > 1 {
            // The drill reports what users see of a lost quorum.
            setup = setup.shipped_ticks();
        }
        if let Some(ttl_s) = plan.session_ttl_s {
            setup = setup.flag("--session-ttl-s", &ttl_s.to_string());
        }
        if let Some(cloud) = &cloud {
            setup = cloud.told(setup);
        }
        let cluster = Cluster::start_with(plan.replicas, &setup);
        let cluster = cluster.unwrap_or_else(|error| panic!("{error}"));
        let admin = Admin::of(cluster.endpoints());
        admin.wait_for_version();
        let subnet = ("198.51.100.0/24", "198.51.100.1");
        admin.create_fenced_vswitch(ROUTED, "a", subnet, plan.fencing);
        let endpoints = cluster.endpoints().join(",");
        let mut agents: Vec<Agent> = (1..=plan.routed)
            .map(|number| {
                let name = format!("worker-{number}");
                admin.register_warm_node(&name, "a", plan.warm);
                Agent::start(&name, &endpoints, &[])
            })
            .collect();
        if plan.in_cloud > 0 {
            cloud::furnish(&admin, (plan.mode, plan.warm), &outside);
        }
        agents.extend((1..=plan.in_cloud).map(|number| {
            let name = format!("cloud-{number}");
            let identity = cloud::register(&admin, &name, number);
            Agent::identified(&name, &identity, &endpoints, &[])
        }));
        Self {
            agents,
            plugins: plugins(),
            cluster,
            admin,
            _cloud: cloud,
            outside,
            _ground: ground,
        }
    }

    /// From now on the link does for the host outside what a VPC does: whoever has the address is reached, without an announcement.
    pub fn deliver_as_a_cloud(&self, address: IpAddr) {
        let all = "ff:ff:ff:ff:ff:ff";
        let address = address.to_string();
        let known = [
            "neigh",
            "replace",
            &address,
            "lladdr",
            all,
            "dev",
            "eth0",
            "nud",
            "permanent",
        ];
        self.outside.ip(&known);
    }

    /// The network of this node's pods, whose calls end after so long.
    pub fn network(&self, at: usize, deadline_ms: u64) -> Network<'_> {
        let mut network = network(&self.plugins, &self.agents[at], "bridge");
        network.config()["ipam"]["deadline_ms"] = deadline_ms.into();
        network
    }

    /// ADD on this node; what was refused is cleared away, as a runtime does.
    pub fn add(&self, at: usize, pod: &Pod, deadline_ms: u64) -> Result<IpAddr, String> {
        self.add_to(&self.network(at, deadline_ms), at, pod)
    }

    /// The same to a network that was changed.
    pub fn add_to(&self, network: &Network<'_>, at: usize, pod: &Pod) -> Result<IpAddr, String> {
        let answer = network.add(pod);
        if answer.exit == 0 {
            let given = addresses_in(&answer.json.expect("a result")).remove(0);
            let address = given.split('/').next().expect("an address");
            return Ok(address.parse().expect("an address"));
        }
        self.delete(at, pod);
        Err(answer
            .json
            .map_or(answer.log, |refusal| refusal.to_string()))
    }

    /// DEL on this node, which must be acknowledged.
    pub fn delete(&self, at: usize, pod: &Pod) {
        let answer = self
            .network(at, 20_000)
            .del(pod, &pod.namespace.path(), None);
        assert_eq!(answer.exit, 0, "{:?}\n{}", answer.json, answer.log);
    }
}
