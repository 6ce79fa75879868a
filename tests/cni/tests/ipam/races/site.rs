//! Where the races are run: servers, nodes with their agents, and a third host, each in a network namespace of its own on one link.

use berth_cni_tests::admin::{Admin, until};
use berth_cni_tests::agent::Agent;
use berth_cni_tests::chain::{Network, Pod, addresses_in, plugins};
use berth_cni_tests::lan::{self, Lan};
use berth_cni_tests::link::network;
use berth_cni_tests::witness::Witness;
use berth_proto::v1::CreateVSwitchRequest;
use berth_testkit::namespace::Namespace;
use berth_testkit::polling::wait_for;
use berth_testkit::process::{Cluster, Setup};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

/// Renewed every three seconds, silent after nine, ended after fifteen: a stall does not end a living node's session.
const SESSION_TTL_S: &str = "12";
/// The servers' number on the link; the third host's; the first node's.
const SERVERS: u8 = 1;
const THIRD: u8 = 50;
const NODES: u8 = 11;

/// What a race needs.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// One, or three.
    pub replicas: usize,
    pub nodes: usize,
    /// Of the pods' network, with its gateway; both families separated by commas.
    pub subnet: (&'static str, &'static str),
    /// "manual" or "lease".
    pub fencing: &'static str,
    /// 0 = the default.
    pub cooling_ms: u64,
    /// Of every agent.
    pub options: &'static [&'static str],
    /// Of the servers.
    pub setup: Setup,
}

/// See the module. The test's own thread is where the servers are.
pub struct Site {
    pub nodes: Vec<Node>,
    pub admin: Admin,
    pub cluster: Cluster,
    plugins: TempDir,
    pub third: Namespace,
    _servers: Namespace,
    _lan: Lan,
}

pub struct Node {
    pub name: String,
    pub agent: Agent,
    pub host: Namespace,
}

impl Default for Wanted {
    fn default() -> Self {
        Self {
            replicas: 1,
            nodes: 2,
            subnet: ("198.51.100.0/24", "198.51.100.1"),
            fencing: "manual",
            cooling_ms: 0,
            options: &[],
            setup: Setup::default(),
        }
    }
}

// === impl Wanted ===

impl Wanted {
    /// Static addresses fall silent with their nodes' sessions. No node probes an address before its first use: the fence alone is judged.
    pub fn fenced(nodes: usize) -> Self {
        Self {
            nodes,
            fencing: "lease",
            options: &["--probe-ms", "0"],
            ..Self::default()
        }
    }
}

// === impl Site ===

impl Site {
    /// Everything serves when this returns. Call it on a thread that is the test's alone.
    pub fn new(wanted: &Wanted) -> Self {
        let lan = Lan::new();
        let (servers, third) = (lan.host("servers", SERVERS), lan.host("third", THIRD));
        servers.enter();
        let at = lan::address(SERVERS).parse().expect("an address");
        let mut setup = wanted.setup.clone().listening_at(at);
        if wanted.replicas > 1 {
            // These races replace leaders anyway.
            setup = setup.shipped_ticks();
        }
        let setup = setup
            .flag("--session-ttl-s", SESSION_TTL_S)
            .flag("--cluster-version-hold-off-s", "0");
        let cluster = Cluster::start_with(wanted.replicas, &setup);
        let cluster = cluster.unwrap_or_else(|error| panic!("{error}"));
        let admin = Admin::of(cluster.endpoints());
        admin.wait_for_version();
        let vswitch = CreateVSwitchRequest {
            name: "zone-a".to_owned(),
            zone: "a".to_owned(),
            fencing: wanted.fencing.to_owned(),
            cooling_ms: wanted.cooling_ms,
            ..CreateVSwitchRequest::default()
        };
        admin.create_vswitch_of(wanted.subnet, vswitch);
        let endpoints = cluster.endpoints().join(",");
        let nodes = (NODES..).take(wanted.nodes).map(|number| {
            let (host, name) = (lan.node("node", number), format!("worker-{number}"));
            admin.register_node(&name, "a");
            let agent = host.inside(|| Agent::start(&name, &endpoints, wanted.options));
            Node { name, agent, host }
        });
        Self {
            nodes: nodes.collect(),
            admin,
            cluster,
            plugins: plugins(),
            third,
            _servers: servers,
            _lan: lan,
        }
    }

    /// The pods' network as this node has it.
    pub fn network(&self, node: usize) -> Network<'_> {
        let mut network = network(&self.plugins, &self.nodes[node].agent, "bridge");
        network.config()["ipam"]["vswitch"] = "zone-a".into();
        network.config()["ipam"]["deadline_ms"] = 60_000.into();
        network
    }

    /// The same by another way to its agent.
    pub fn network_by(&self, node: usize, endpoint: &str) -> Network<'_> {
        let mut network = self.network(node);
        network.config()["ipam"]["endpoints"] = vec![endpoint].into();
        network
    }

    /// ADD as a runtime does it: the pod's first address, or why it has none; then all is cleared away.
    pub fn add(&self, node: usize, pod: &Pod) -> Result<String, String> {
        self.add_by(node, pod, &self.network(node))
    }

    /// The same with everything that the main plugin says.
    pub fn result(&self, node: usize, pod: &Pod) -> Result<Value, String> {
        self.result_by(node, pod, &self.network(node))
    }

    fn result_by(&self, node: usize, pod: &Pod, network: &Network<'_>) -> Result<Value, String> {
        let answer = self.nodes[node].host.inside(|| network.add(pod));
        let json = answer.json.expect("a result or an error");
        if answer.exit == 0 {
            return Ok(json);
        }
        self.del(node, pod);
        Err(json.to_string())
    }

    /// The same by a runtime that waits for so long only.
    pub fn add_within(&self, node: usize, pod: &Pod, patience_ms: u64) -> Result<String, String> {
        let mut network = self.network(node);
        network.config()["ipam"]["deadline_ms"] = patience_ms.into();
        self.add_by(node, pod, &network)
    }

    /// The same by another way.
    pub fn add_by(&self, node: usize, pod: &Pod, network: &Network<'_>) -> Result<String, String> {
        let result = self.result_by(node, pod, network)?;
        Ok(bare(&addresses_in(&result).remove(0)))
    }

    /// Asserts that the pod gets no address, for this reason. An ADD that waits hears the reason only just before its deadline, so
    /// a stall can hide it. Then the runtime asks again, and must be refused again.
    #[track_caller]
    pub fn assert_refused(&self, node: usize, pod: &Pod, reason: &str) {
        wait_for(reason, || {
            let refusal = self.add_within(node, pod, 1_500).expect_err(reason);
            if refusal.contains(reason) {
                Ok(())
            } else {
                Err(refusal)
            }
        });
    }

    /// Waits until the servers have this sandbox's DEL. The agent acknowledges it earlier if they are slow.
    #[track_caller]
    pub fn await_released(&self, pod: &Pod) {
        until("the DEL is delivered", || self.held_by(pod).is_empty());
    }

    /// DEL, which never fails.
    pub fn del(&self, node: usize, pod: &Pod) {
        self.del_by(node, pod, &self.network(node));
    }

    /// The same by another way.
    pub fn del_by(&self, node: usize, pod: &Pod, network: &Network<'_>) {
        let host = &self.nodes[node].host;
        let answer = host.inside(|| network.del(pod, &pod.namespace.path(), None));
        assert_eq!(answer.exit, 0, "{:?}\n{}", answer.json, answer.log);
    }

    /// What this sandbox has, as the servers say.
    pub fn held_by(&self, pod: &Pod) -> Vec<String> {
        let held = self.admin.addresses_of(&pod.container_id);
        held.iter().map(|address| bare(address)).collect()
    }

    /// Which server leads, by its place.
    pub fn leader(&self) -> usize {
        let endpoints = self.cluster.endpoints();
        let leads = |endpoint: &String| Admin::new(endpoint).leads();
        wait_for("a leader", || endpoints.iter().position(leads))
    }

    /// Holds one server as it is, or lets it go on.
    pub fn signal_server(&mut self, at: usize, signal: Signal) {
        self.cluster.members()[at]
            .signal(signal)
            .expect("it is ours");
    }

    /// Until every server knows who leads, and that one serves.
    pub fn await_servers(&mut self) {
        let ready = self.cluster.wait_until_ready();
        ready.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Until a renewal of this node's session is confirmed that began after now.
    pub fn renewed(&self, node: usize) {
        let name = &self.nodes[node].name;
        for _ in 0..2 {
            let mut before = 0;
            until("the session is renewed", || {
                let ago = self.admin.heard_ms_ago(name).unwrap_or(u64::MAX);
                std::mem::replace(&mut before, ago) > ago
            });
        }
    }

    /// The third host asks for this address from now on.
    pub fn witness(&self, address: &str) -> Witness {
        Witness::of(&self.third, address)
    }

    /// When the servers gave this sandbox what it has, ms since 1970.
    pub fn bound_ms(&self, pod: &Pod) -> u64 {
        let allocation = self.admin.allocation_of(&pod.container_id);
        allocation.expect("it is bound").bound_wall_ms
    }
}

// === impl Node ===

impl Node {
    /// Its agent reaches no server any more; its pods speak on.
    pub fn cut_off(&self) {
        lan::cut(&self.host, SERVERS);
    }

    /// Its agent reaches only this one of the servers.
    pub fn reaches_only(&self, endpoints: &[String], at: usize) {
        let port = |endpoint: &String| endpoint.rsplit(':').next().map(str::to_owned);
        let others = endpoints
            .iter()
            .enumerate()
            .filter(|(place, _)| *place != at);
        let ports: Vec<String> = others.filter_map(|(_, endpoint)| port(endpoint)).collect();
        lan::cut_ports(&self.host, SERVERS, &ports);
    }

    /// It does again.
    pub fn mend(&self) {
        lan::mend(&self.host);
    }
}

fn bare(address: &str) -> String {
    address.split('/').next().unwrap_or_default().to_owned()
}
