//! Clusters in which `berth-cni` is the main plugin. Each node is a network namespace, in the simulated VPC, on one link, or behind a router.

pub mod bpf;
pub mod demo;
pub mod egress;
pub mod kube_proxy;
pub mod kubernetes;
mod mounts;
pub mod node;
pub mod office;
pub mod overlay;
pub mod packets;
pub mod router;
pub mod services;
pub mod speed;

use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use berth_cloud_sim::http::Server;
use berth_cloud_sim::links::{Links, OUTSIDE, OUTSIDE_IPV4};
use berth_cloud_sim::request::Request;
use berth_cloud_sim::setup::{SecurityGroup, VSwitch};
use berth_cloud_sim::{ECS, Simulator};
use berth_testkit::is_long_run;
use berth_testkit::namespace::Namespace;
use berth_testkit::process::{Cluster, Setup};
use serde_json::Value;

use crate::berthctl;
use crate::lan::{self, Lan};
use crate::site::cloud::{self, Cloud, INSTANCE_TYPE, ZONE};
use bpf::OtherBuild;
use node::Node;

/// Of routed pods.
pub const POD_CIDRS: [&str; 2] = ["10.88.0.0/22", "fd00:88::/64"];

/// Nodes, and one server on a host outside. The vSwitch is "pods", and has both families.
pub struct World {
    /// "node-1" first.
    pub nodes: Vec<Node>,
    /// Once it is set, the nodes that join run its agent. After the nodes, so that it outlives them.
    other_build: Option<OtherBuild>,
    /// The one server that all nodes ask.
    pub cluster: Cluster,
    /// The network namespace of the server's host.
    pub outside: Namespace,
    /// Last, so that nothing runs on it any more when it goes.
    ground: Ground,
}

enum Ground {
    Vpc {
        cloud: Server,
        _api: Cloud,
        _links: Links,
    },
    Lan {
        lan: Lan,
    },
    Office {
        lan: Lan,
        far: Namespace,
    },
    /// The outside host is the router.
    Router,
}

/// The first variant of a test. The long run gets all, also when it repeats the tests with DataPath V2.
pub fn variants<T>(all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let is_repeat = std::env::var(bpf::DATA_PATH_VARIABLE).is_ok_and(|version| version == "v2");
    let count = if is_long_run() || is_repeat {
        usize::MAX
    } else {
        1
    };
    all.into_iter().take(count)
}

/// The addresses of a host or a pod, IPv4 first.
pub fn addresses(host: &Namespace) -> Vec<IpAddr> {
    let shown = ip(host, "-brief addr show eth0 scope global");
    shown
        .split_whitespace()
        .filter_map(|word| word.split('/').next()?.parse().ok())
        .collect()
}

/// `ip` with these words.
pub fn ip(host: &Namespace, line: &str) -> String {
    host.ip(&Vec::from_iter(line.split_whitespace()))
}

impl World {
    /// A node for each of these flags of `berthctl pool set`. The security group "sg-db" admits only its own members.
    /// No pool has the cloud's vSwitch "vsw-apart".
    pub fn in_vpc(pools: &[&str]) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        mounts::isolate_test();
        let mut region = cloud::region(pools.len());
        (
            region.times.attach_ms,
            region.times.detach_ms,
            region.times.delete_ms,
        ) = (200, 200, 0);
        // Have the VPC drop every packet that leaves by the wrong ENI, so that the tests notice.
        region.new_enis_check_sources = true;
        region.security_groups.push(SecurityGroup {
            id: "sg-db".into(),
            vpc: "vpc-built-in".into(),
        });
        region.vswitches.push(VSwitch {
            id: "vsw-apart".into(),
            cidr: "10.4.0.0/24".parse().expect("a CIDR"),
            ipv6_cidr: "2408:4005:300:4::/64".parse().ok(),
            ..region.vswitches[0].clone()
        });
        // The catalogue does not know whether this type can have a trunk.
        for kind in &mut region.instance_types {
            (kind.trunk, kind.total) = (true, kind.enis + 16);
        }
        let cloud = Server::new(Simulator::new(region, 7));
        let prefix = format!(
            "berth-{}-vpc{}",
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        let links = Links::plug(&cloud, &prefix).expect("root may make links");
        let host = |name: &str| Namespace::existing(links.namespace(name));
        let (outside, machines): (_, Vec<_>) = (
            host(OUTSIDE),
            (1..=pools.len())
                .map(|number| host(&format!("i-{number}")))
                .collect(),
        );
        let api = outside.inside(|| Cloud::serve(cloud.clone()));
        let setup = api.told(Setup::default().listening_at(OUTSIDE_IPV4));
        let mut world = Self::start(
            outside,
            &setup,
            Ground::Vpc {
                cloud,
                _api: api,
                _links: links,
            },
        );
        world.berthctl(&format!("vswitch create pods --zone {ZONE} --cidr 10.1.0.0/20 --ipv6-cidr 2408:4005:300:1::/64 --network vpc --cloud-id vsw-i"));
        for (at, (flags, machine)) in pools.iter().zip(machines).enumerate() {
            world.berthctl(&format!(
                "pool set pool-{at} --vswitch pods --security-group sg-built-in {flags}"
            ));
            world.join(
                machine,
                &format!("--instance-type {INSTANCE_TYPE} --pool pool-{at}"),
                &[],
            );
        }
        world
    }

    /// Nodes on one link, on which the outside host has a route to the pods.
    pub fn routed(nodes: u8) -> Self {
        Self::routed_with(nodes, Setup::default())
    }

    /// Like [`Self::routed`], with other settings of the server.
    pub fn routed_with(nodes: u8, setup: Setup) -> Self {
        mounts::isolate_test();
        let lan = Lan::new();
        let outside = lan.host("outside", 9);
        let setup = setup.listening_at(lan::address(9).parse().expect("an address"));
        let mut world = Self::start(outside, &setup, Ground::Lan { lan });
        world.berthctl(&format!(
            "vswitch create pods --zone {ZONE} --cidr {} --ipv6-cidr {}",
            POD_CIDRS[0], POD_CIDRS[1]
        ));
        for cidr in POD_CIDRS {
            ip(&world.outside, &format!("route add {cidr} dev eth0"));
        }
        for number in 1..=nodes {
            let machine = world.machine_on_link(number);
            world.join(machine, "", &["--pod-cidr", &POD_CIDRS.join(",")]);
        }
        world
    }

    /// One more machine on the link of [`Self::routed`]. The outside host is its gateway.
    pub fn machine_on_link(&self, number: u8) -> Namespace {
        let Ground::Lan { lan } = &self.ground else {
            panic!("this world has no shared link")
        };
        let machine = lan.host("node", number);
        ip(&machine, "route add default via 10.78.0.9");
        ip(&machine, "route add default via fd00:51::ff9");
        machine
    }

    fn start(outside: Namespace, setup: &Setup, ground: Ground) -> Self {
        let cluster = outside
            .inside(|| Cluster::start_with(1, setup))
            .unwrap_or_else(|error| panic!("{error}"));
        Self {
            nodes: Vec::new(),
            other_build: None,
            cluster,
            outside,
            ground,
        }
    }

    fn join(&mut self, machine: Namespace, flags: &str, options: &[&str]) {
        let number = self.nodes.len() + 1;
        self.berthctl(&format!(
            "node register node-{number} --zone {ZONE} --identity i-{number} {flags}"
        ));
        self.nodes.push(Node::start(
            number,
            machine,
            &self.cluster.endpoints()[0],
            options,
            self.other_build.as_ref(),
        ));
    }

    /// The answer of a command that must succeed.
    pub fn berthctl(&self, line: &str) -> Value {
        let endpoints = self.cluster.endpoints();
        self.outside.inside(|| berthctl::run(&endpoints, line))
    }

    /// Looks at the simulated cloud, or changes it.
    pub fn cloud<T>(&self, work: impl FnOnce(&mut Simulator) -> T) -> T {
        let Ground::Vpc { cloud, .. } = &self.ground else {
            panic!("this world has no cloud")
        };
        cloud.with(work)
    }

    /// A cloud call that Berth does not know of; whether it succeeded.
    pub fn by_hand(&self, action: &str, parameters: &[(&str, &str)]) -> bool {
        let parameters = parameters
            .iter()
            .chain(&[("RegionId", "cn-hangzhou")])
            .map(|(key, value)| (key.to_string(), value.to_string()));
        let request = Request {
            version: ECS.into(),
            action: action.into(),
            parameters: parameters.collect(),
            signer: "sim-key".into(),
        };
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("after 1970");
        self.cloud(|cloud| cloud.handle(now.as_millis() as u64, &request))
            .status
            == 200
    }
}
