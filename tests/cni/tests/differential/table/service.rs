//! Draws a Service and its changes from a seed, and converts it into the operator's facts.

use std::net::{IpAddr, Ipv6Addr};

use berth_cni_tests::paths::POD_CIDRS;
use berth_cni_tests::paths::kubernetes;
use berth_cni_tests::paths::services::{SERVICE_PORT, cluster_ips, endpoints};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{LoadBalancerFact, ServiceEndpoint};
use berth_testkit::random::Random;

use super::cluster::{BACKENDS, Host, ZONES};

pub const ROUNDS: usize = 4;
/// Seeds have Service numbers below this. A Service's addresses and ports follow from its number.
pub const NUMBERS: u16 = 200;
pub const ENDPOINTS_MAX: u64 = 4;
/// The networks of the first outside host, of the first node, and of the pods.
const SOURCE_RANGES: [&str; 6] = [
    "10.79.8.0/24",
    "fd00:79:8::/64",
    "10.79.1.0/24",
    "fd00:79:1::/64",
    POD_CIDRS[0],
    POD_CIDRS[1],
];

/// A Service with a TCP and a UDP port, as it is in one round.
#[derive(Clone, Debug, Default)]
pub struct Service {
    pub number: u16,
    /// 0 stands for IPv4, and 1 for IPv6.
    pub families: Vec<usize>,
    pub exists: bool,
    pub kind: Kind,
    pub has_external_ip: bool,
    pub internal_local: bool,
    pub external_local: bool,
    pub has_affinity: bool,
    pub source_ranges: Vec<&'static str>,
    pub endpoints: Vec<Endpoint>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    ClusterIp,
    NodePort,
    LoadBalancer,
}

#[derive(Clone, Copy, Debug)]
pub struct Endpoint {
    pub host: Host,
    pub state: State,
    /// The index of the node whose zone the endpoint's hint names.
    zone_hint: Option<usize>,
    node_hint: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Ready,
    Starting,
    /// Terminating, but still serving.
    Draining,
    /// Terminating, and no longer serving.
    Stopped,
}

/// Returns the seed's Service in each round.
pub fn draw(seed: u64) -> [Service; ROUNDS] {
    let random = &mut Random::new(seed);
    let families: [&[usize]; 4] = [&[0, 1], &[1, 0], &[0], &[1]];
    let mut service = Service {
        number: (seed % u64::from(NUMBERS)) as u16,
        families: random.pick(&families).to_vec(),
        ..Service::default()
    };
    std::array::from_fn(|round| {
        if round == 0 || !service.exists || random.chance(500) {
            service.draw_settings(random);
        }
        if round == 0 || random.chance(750) {
            service.draw_endpoints(random);
        }
        service.clone()
    })
}

impl Service {
    /// Draws only combinations that the API server accepts.
    fn draw_settings(&mut self, random: &mut Random) {
        use Kind::{ClusterIp, LoadBalancer, NodePort};
        self.exists = random.chance(900);
        self.kind = *random.pick(&[ClusterIp, NodePort, LoadBalancer, LoadBalancer]);
        self.has_external_ip = random.chance(600);
        self.internal_local = random.chance(300);
        self.external_local =
            (self.kind != ClusterIp || self.has_external_ip) && random.chance(500);
        self.has_affinity = random.chance(300);
        let has_ranges = self.kind == LoadBalancer && random.chance(600);
        let ranges = SOURCE_RANGES
            .into_iter()
            .filter(|_| has_ranges && random.chance(400));
        self.source_ranges = ranges.collect();
    }

    fn draw_endpoints(&mut self, random: &mut Random) {
        // The last value of each list leaves some endpoints without a hint.
        let zone_hints_per_mille = *random.pick(&[0, 0, 1_000, 1_000, 700]);
        let node_hints_per_mille = *random.pick(&[0, 0, 0, 1_000, 700]);
        let ready_per_mille = *random.pick(&[1_000, 700, 300]);
        let mut hosts = BACKENDS.to_vec();
        self.endpoints.clear();
        for _ in 0..random.between(0, ENDPOINTS_MAX) {
            let host = hosts.swap_remove(random.below(hosts.len() as u64) as usize);
            let state = if random.chance(ready_per_mille) {
                State::Ready
            } else {
                *random.pick(&[
                    State::Starting,
                    State::Draining,
                    State::Draining,
                    State::Stopped,
                ])
            };
            let mut hint = |per_mille| random.chance(per_mille).then(|| random.below(2) as usize);
            self.endpoints.push(Endpoint {
                host,
                state,
                zone_hint: hint(zone_hints_per_mille),
                node_hint: hint(node_hints_per_mille),
            });
        }
    }

    /// Returns true if the Service exists, but has no endpoint that could take a call.
    pub fn lacks_backends(&self) -> bool {
        self.exists && !self.endpoints.iter().any(Endpoint::is_serving)
    }

    /// Returns a copy without affinity, at other addresses. Calls to the copy show all backends
    /// that affinity may choose.
    pub fn without_affinity(&self) -> Self {
        Self {
            number: self.number + NUMBERS,
            has_affinity: false,
            ..self.clone()
        }
    }

    pub fn cluster_ips(&self) -> [IpAddr; 2] {
        cluster_ips(256 + self.number)
    }

    pub fn external_ips(&self) -> [IpAddr; 2] {
        public_addresses(self.number)
    }

    pub fn balancer_ips(&self) -> [IpAddr; 2] {
        public_addresses(1_024 + self.number)
    }

    pub fn node_port(&self) -> u16 {
        30_000 + self.number
    }

    pub fn health_port(&self) -> u16 {
        31_000 + self.number
    }

    /// Returns the Service and its slice, or nothing if the Service does not exist.
    pub fn facts(&self, addresses: impl Fn(Host) -> [IpAddr; 2]) -> Vec<Report> {
        if !self.exists {
            return Vec::new();
        }
        let in_families =
            |both: [IpAddr; 2]| Vec::from_iter(self.families.iter().map(|family| both[*family]));
        let texts = |both, is_used: bool| {
            let used = in_families(both).into_iter().filter(|_| is_used);
            Vec::from_iter(used.map(|ip| ip.to_string()))
        };
        let name = format!("service-{}", self.number);
        let mut fact = kubernetes::service(&name, &in_families(self.cluster_ips()), SERVICE_PORT);
        let is_balanced = self.kind == Kind::LoadBalancer;
        let has_health_port = is_balanced && self.external_local;
        let balancer = LoadBalancerFact {
            addresses: texts(self.balancer_ips(), is_balanced),
            source_ranges: self.source_ranges.iter().map(ToString::to_string).collect(),
            health_check_port: if has_health_port {
                self.health_port().into()
            } else {
                0
            },
        };
        fact.external_ips = texts(self.external_ips(), self.has_external_ip);
        fact.external_ips.extend(balancer.addresses.clone());
        fact.load_balancer = Some(balancer);
        fact.internal_local = self.internal_local;
        fact.external_local = self.external_local;
        fact.affinity_seconds = if self.has_affinity { 10_800 } else { 0 };
        for port in fact
            .ports
            .iter_mut()
            .filter(|_| self.kind != Kind::ClusterIp)
        {
            port.node_port = self.node_port().into();
        }
        let all = self.endpoints.iter().map(|endpoint| {
            let own = in_families(addresses(endpoint.host));
            Vec::from_iter(own.into_iter().map(|address| endpoint.fact(address)))
        });
        vec![Report::Service(fact), endpoints(&name, all)]
    }
}

impl Endpoint {
    pub fn ready(host: Host) -> Self {
        Self {
            host,
            state: State::Ready,
            zone_hint: None,
            node_hint: None,
        }
    }

    fn is_serving(&self) -> bool {
        matches!(self.state, State::Ready | State::Draining)
    }

    fn fact(self, address: IpAddr) -> ServiceEndpoint {
        let node_name = |at: usize| format!("node-{}", at + 1);
        ServiceEndpoint {
            address: address.to_string(),
            node: self.host.node().map(node_name).unwrap_or_default(),
            ready: self.state == State::Ready,
            serving: self.is_serving(),
            terminating: matches!(self.state, State::Draining | State::Stopped),
            for_zones: Vec::from_iter(self.zone_hint.map(|at| ZONES[at].to_owned())),
            for_nodes: Vec::from_iter(self.node_hint.map(node_name)),
        }
    }
}

fn public_addresses(number: u16) -> [IpAddr; 2] {
    let [high, low] = number.to_be_bytes();
    let ipv6 = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 1, number);
    [[198, 18, high, low].into(), ipv6.into()]
}
