//! One node, and what a container runtime and kube-proxy do on it.

use std::net::{IpAddr, SocketAddr};

use berth_testkit::namespace::Namespace;
use berth_testkit::process::program;
use berth_testkit::shell::run;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::bpf::{Bpf, OtherBuild, all_nodes_have_v2};
use super::ip;
use super::packets::PORT;
use crate::admin::until;
use crate::agent::Agent;
use crate::chain::{Network, Pod, addresses_in, plugins};
use crate::plugin::Answer;
use crate::runtime::Containerd;

/// Node-local DNS listens here.
pub const LOCAL_DNS: &str = "169.254.20.10";

pub struct Node {
    /// The agent that runs on the node.
    pub agent: Agent,
    /// The node's network namespace.
    pub namespace: Namespace,
    plugins: TempDir,
    waits_for_fast_path: bool,
    /// Keys of its pods' configuration, beside the usual ones.
    pub keys: Value,
    /// For DataPath V2. Last, so that it outlives the agent.
    pub bpf: Bpf,
}

/// A pod whose ADD succeeded.
pub struct Running {
    /// The sandbox that got the interface.
    pub pod: Pod,
    /// What the plugin printed.
    pub result: Value,
    /// IPv4 first.
    pub addresses: Vec<IpAddr>,
}

/// What a plugin printed that must succeed.
#[track_caller]
pub fn succeeded(answer: Answer) -> Value {
    assert_eq!(answer.exit, 0, "{:?} {}", answer.json, answer.log);
    answer.json.unwrap_or_default()
}

/// The addresses in a result.
pub fn given(result: &Value) -> Vec<IpAddr> {
    addresses_in(result)
        .iter()
        .filter_map(|text| text.split('/').next()?.parse().ok())
        .collect()
}

/// See [`Node::serve`].
pub fn service_rules(service: SocketAddr, backend: IpAddr, masquerade: bool) -> String {
    let family = if backend.is_ipv6() { "ip6" } else { "ip" };
    let mark = if masquerade {
        "meta mark set meta mark | 0x4000"
    } else {
        ""
    };
    let rule = format!(
        "{family} daddr {} tcp dport {} {mark} dnat {family} to {}",
        service.ip(),
        service.port(),
        SocketAddr::new(backend, PORT)
    );
    format!(
        "add table inet services; delete table inet services; table inet services {{ \
         chain passing {{ type nat hook prerouting priority -100; {rule}; }}; \
         chain own {{ type nat hook output priority -100; {rule}; }}; \
         chain source {{ type nat hook postrouting priority 100; meta mark & 0x4000 != 0 meta mark set meta mark ^ 0x4000 masquerade; }}; }}"
    )
}

/// Shortens a line of `ip -brief link`. A kernel worker sets that state some time after the link has come up.
fn without_operational_state(line: &str) -> String {
    let mut words = Vec::from_iter(line.split_whitespace());
    words.remove(1);
    words.join(" ").replace("NO-CARRIER,", "")
}

/// Nearly everything that is done with a pod is done in its namespace.
impl std::ops::Deref for Running {
    type Target = Namespace;

    fn deref(&self) -> &Namespace {
        &self.pod.namespace
    }
}

impl Node {
    pub(super) fn start(
        number: usize,
        namespace: Namespace,
        endpoint: &str,
        options: &[&str],
        other_build: Option<&OtherBuild>,
    ) -> Self {
        let bpf = Bpf::new(other_build);
        let program =
            other_build.map_or_else(|| program("berth-agent"), |build| build.agent.clone());
        let own = bpf.options();
        let version = Vec::from_iter(all_nodes_have_v2().then_some("--data-path=v2"));
        let options = &[options, &own.each_ref().map(String::as_str), &version].concat();
        let agent = namespace.inside(|| {
            // The strictest that distributions ship.
            for links in ["all", "default", "eth0"] {
                std::fs::write(format!("/proc/sys/net/ipv4/conf/{links}/rp_filter"), "1")
                    .expect("root may set it");
            }
            Agent::with_program(
                program,
                &format!("node-{number}"),
                &format!("i-{number}"),
                endpoint,
                options,
            )
        });
        Self {
            agent,
            namespace,
            plugins: plugins(),
            waits_for_fast_path: all_nodes_have_v2(),
            keys: Value::Null,
            bpf,
        }
    }

    /// Calls a plugin on this node. `more` replaces keys of the usual configuration, and adds to those of `ipam`.
    pub fn cni<T: Send>(&self, more: &Value, call: impl FnOnce(&mut Network<'_>) -> T + Send) -> T {
        let mut config = json!({
            "cniVersion": "1.0.0", "name": "pods", "type": "berth-cni",
            "node_cidrs": ["172.16.0.0/16", "fd00:16::/112"],
            "ipam": {"socket": self.agent.socket(), "deadline_ms": 100_000},
        });
        for (key, value) in [&self.keys, more]
            .into_iter()
            .filter_map(Value::as_object)
            .flatten()
        {
            match (config[key].as_object_mut(), value) {
                (Some(known), Value::Object(added)) => known.extend(added.clone()),
                _ => config[key] = value.clone(),
            }
        }
        self.namespace
            .inside(|| call(&mut Network::new(self.plugins.path(), config)))
    }

    /// A real runtime on this node, with `berth-cni` as its main plugin.
    pub fn containerd(&self) -> Containerd {
        let plugin = json!({"type": "berth-cni", "ipam": {"socket": self.agent.socket()}});
        self.namespace
            .inside(|| Containerd::with(self.plugins.path(), &plugin))
    }

    /// A new pod in the usual network.
    pub fn run(&self, name: &str) -> Running {
        self.run_with(Pod::new(name), &Value::Null)
    }

    /// See [`Self::cni`].
    pub fn run_with(&self, pod: Pod, more: &Value) -> Running {
        let running = self.add(pod, more);
        let interfaces = running.result["interfaces"]
            .as_array()
            .into_iter()
            .flatten();
        let mut names = interfaces.filter_map(|value| value["name"].as_str());
        if self.waits_for_fast_path && names.any(|name| name.starts_with("berth")) {
            until("the pod is on the fast path", || self.is_fast(&running));
        }
        running
    }

    /// The same, but it returns with the ADD.
    pub fn add(&self, pod: Pod, more: &Value) -> Running {
        let result = succeeded(self.cni(more, |network| network.add(&pod)));
        Running {
            addresses: given(&result),
            result,
            pod,
        }
    }

    pub fn check(&self, running: &Running) -> Answer {
        self.cni(&Value::Null, |network| {
            network.check(&running.pod, &running.result)
        })
    }

    /// DEL, which must succeed.
    pub fn stop(&self, running: &Running) {
        succeeded(self.cni(&Value::Null, |network| {
            network.del(&running.pod, &running.path(), None)
        }));
    }

    /// Starts the agent again after it was killed.
    pub fn restart_agent(&mut self) {
        self.namespace.inside(|| self.agent.restart());
    }

    /// Runs `nft`.
    pub fn nft(&self, script: &str) -> String {
        self.namespace.inside(|| run("nft", &[script]))
    }

    /// Deletes the guards' blackhole routes, as an agent of 0.9.0 does when it starts. A missing
    /// nftables table then lets all packets through.
    pub fn lift_guards(&self) {
        for family in ["-4", "-6"] {
            let flush = format!("{family} route flush table all proto 95");
            ip(&self.namespace, &flush);
        }
    }

    /// Returns the families in which an nftables table has this name.
    pub fn table_families(&self, name: &str) -> Vec<String> {
        let family = |line: &str| {
            let (family, table) = line.strip_prefix("table ")?.split_once(' ')?;
            (table == name).then(|| family.to_owned())
        };
        self.nft("list tables").lines().filter_map(family).collect()
    }

    /// Lists the nftables table with this name, in all of its families.
    pub fn list_table(&self, name: &str) -> String {
        let families = self.table_families(name).into_iter();
        families
            .map(|family| self.nft(&format!("list table {family} {name}")))
            .collect()
    }

    /// Makes the agent believe that the node has kube-proxy, so that it writes no table for Services.
    /// Call it before the node gets a list of Services.
    pub fn pretend_kube_proxy(&self) {
        self.nft("table ip kube-proxy {}");
    }

    /// Replaces the node's Services with one, by the rules that kube-proxy writes. It masquerades a NodePort.
    pub fn serve(&self, service: SocketAddr, backend: IpAddr, masquerade: bool) {
        self.nft(&service_rules(service, backend, masquerade));
    }

    /// Its veths, rules, routes, permanent neighbours and nftables. Without what the kernel gives every link that is up, as ENIs stay.
    pub fn state(&self) -> Vec<String> {
        let lists = [
            "rule",
            "-6 rule",
            "route show table all",
            "neigh show proxy",
            "neigh show nud permanent",
        ];
        let all = lists.map(|list| ip(&self.namespace, list)).concat() + &self.nft("list ruleset");
        let links = ip(&self.namespace, "-brief link");
        let links = links.lines().filter(|line| !line.starts_with("eth"));
        let mut lines: Vec<String> = all
            .lines()
            .filter(|line| !line.contains("proto kernel"))
            .map(str::to_owned)
            .chain(links.map(without_operational_state))
            .collect();
        lines.sort();
        lines
    }
}
