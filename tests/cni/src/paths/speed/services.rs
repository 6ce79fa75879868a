//! What a new connection costs among 5,000 Services, at the socket and by rules like kube-proxy's; how soon a changed endpoint holds; and
//! the agent's memory. Each case has two nodes in mode `shared`.

use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use berth_proto::v1::facts_report::Report;
use berth_testkit::shell::run;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};
use serde_json::json;

use super::{PODS, ROUNDS, agent_kib, call, medians, processor_us};
use crate::admin::{PATIENCE, until};
use crate::chain::Pod;
use crate::paths::World;
use crate::paths::kubernetes::{Kubernetes, endpoint};
use crate::paths::node::{Node, Running};
use crate::paths::packets::{PORT, listen};
use crate::paths::services::{
    Backend, SERVICE_PORT, ask, cluster_ips, endpoints, frontends, service,
};

const SERVICES: u16 = 5_000;
const FEW_SERVICES: u16 = 10;
const ENDPOINTS_PER_SERVICE: u8 = 10;
/// The number of the Service whose endpoint changes.
const CHANGING: u16 = 2;
/// The number of the one that is called: in the middle of iptables' list.
const CALLED: u16 = SERVICES / 2;
const CONNECTIONS_PER_ROUND: u32 = 20;
const CHANGES: usize = 51;
/// The backend of rules that must not be used.
const NOWHERE: [u8; 4] = [10, 1, 15, 250];

struct Case {
    listener: TcpListener,
    /// By node. The ones in the middle talk.
    pods: [Vec<Running>; 2],
    world: World,
}

/// IPv4 only.
pub fn measure() -> Section {
    let mut cases = [(); 4].map(|()| Case::new());
    let [v2, nftables, v2_beside_iptables, iptables] = &mut cases;
    let kubernetes = v2.world.translate();
    let changing = ["one", "other"].map(|name| Backend::start(&v2.world, 1, name));
    kubernetes.report((CHANGING..=FEW_SERVICES).flat_map(filler));
    let among_few_ms = change_ms(&kubernetes, v2.client(), &changing);
    kubernetes.report((FEW_SERVICES + 1..=SERVICES).flat_map(filler));
    kubernetes.report([endpoints(&name(CALLED), [vec![endpoint(1, v2.backend())]])]);
    // kube-proxy runs beside V2 too, so both sides of a ratio have the same kind and number of rules.
    v2.load("nft", &["-f"], &nftables_rules(NOWHERE.into()));
    nftables.load("nft", &["-f"], &nftables_rules(nftables.backend()));
    iptables.load("iptables-restore", &[], &iptables_rules(iptables.backend()));
    // A snapshot needs the most memory.
    v2.world.nodes[0].agent.stop();
    v2.world.nodes[0].restart_agent();
    let among_many_ms = change_ms(&kubernetes, v2.client(), &changing);
    v2.world.nodes.iter().for_each(Node::wait_for_fast_path);
    let agent_mb = agent_kib(&v2.world.nodes[0], "VmHWM") * 1_024.0 / 1e6;
    let second = v2_beside_iptables.world.translate();
    second.report((CHANGING..=SERVICES).flat_map(filler));
    let backend = endpoint(1, v2_beside_iptables.backend());
    second.report([endpoints(&name(CALLED), [vec![backend]])]);
    v2_beside_iptables.load("iptables-restore", &[], &iptables_rules(NOWHERE.into()));
    v2_beside_iptables
        .world
        .nodes
        .iter()
        .for_each(Node::wait_for_fast_path);
    let connection_us: [f64; 4] = medians(ROUNDS, |at| cases[at].connection_us());
    let compare = |title: &str, at: usize, target: f64| {
        let pair_us = [connection_us[at], connection_us[at + 1]];
        Row::new(title, "µs", ["V2", "V1"], pair_us).ratio("V2", "V1", AtMost(target))
    };
    let rows = [
        compare("new connection, beside nftables rules", 0, 0.75),
        compare("new connection, beside iptables rules", 2, 0.30),
        Row::new(
            "a changed endpoint holds",
            "ms",
            ["5,000 Services", "10 Services"],
            [among_many_ms, among_few_ms],
        )
        .target(AtMost(10.0)),
        Row::single("the agent's peak with 50,000 endpoints", "MB", agent_mb).target(AtMost(100.0)),
    ];
    Section::new("Services", rows).note(
        "Medians, between pods of two nodes in mode shared, with 30 pods each and 5,000 Services. A connection's figure is the processor \
         time of both ends to connect, exchange a byte and close. A change runs from the operator's report until a new connection \
         reaches the new endpoint.",
    )
}

fn name(number: u16) -> String {
    format!("service-{number}")
}

/// A Service with one TCP port, and endpoints that nobody calls.
fn filler(number: u16) -> [Report; 2] {
    let mut fact = service(&name(number), number);
    fact.ports.truncate(1);
    fact.cluster_ips.truncate(1);
    let [high, low] = number.to_be_bytes();
    let all =
        (0..ENDPOINTS_PER_SERVICE).map(|at| vec![endpoint(1, [10, 100 + at, high, low].into())]);
    [Report::Service(fact), endpoints(&name(number), all)]
}

fn change_ms(kubernetes: &Kubernetes, client: &Running, backends: &[Backend; 2]) -> f64 {
    let change_to = |backend: &Backend, pause: Duration| {
        let begun = Instant::now();
        kubernetes.report([endpoints(&name(CHANGING), [backend.ready()])]);
        let answer = || ask(client, frontends(CHANGING)[0]);
        while !answer().is_ok_and(|answer| answer.backend == backend.pod.pod.name) {
            assert!(begun.elapsed() < PATIENCE, "the endpoint did not change");
            std::thread::sleep(pause);
        }
        begun.elapsed().as_secs_f64() * 1e3
    };
    // Until this has come through, the node may be busy with earlier updates.
    change_to(&backends[0], Duration::from_millis(50));
    let mut turns = backends.iter().cycle().skip(1);
    let [median] = medians(CHANGES, |_| {
        change_to(turns.next().expect("a cycle"), Duration::from_micros(200))
    });
    median
}

impl Case {
    fn new() -> Self {
        let world = World::in_vpc(&[&*format!("--mode shared --min-idle {PODS}"); 2]);
        let ipv4 = json!({"ip_stack": "ipv4"});
        let pods = [0, 1].map(|node| {
            let run = |at| world.nodes[node].run_with(Pod::new(&format!("pod-{node}-{at}")), &ipv4);
            Vec::from_iter((0..PODS).map(run))
        });
        let listener = pods[1][PODS / 2].inside(listen);
        Self {
            listener,
            pods,
            world,
        }
    }

    fn client(&self) -> &Running {
        &self.pods[0][PODS / 2]
    }

    fn backend(&self) -> IpAddr {
        self.pods[1][PODS / 2].addresses[0]
    }

    /// On both nodes.
    fn load(&self, program: &str, flags: &[&str], rules: &str) {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, rules).expect("written");
        let path = file.path().to_string_lossy();
        for node in &self.world.nodes {
            node.namespace
                .inside(|| run(program, &[flags, &[&*path]].concat()));
        }
    }

    /// One thread has both ends, and the kernel delivers each packet in its time.
    fn connection_us(&self) -> f64 {
        self.client().inside(|| {
            // It also warms the caches.
            until("the Service answers", || self.exchange().is_ok());
            let begun_us = processor_us();
            (0..CONNECTIONS_PER_ROUND).for_each(|_| self.exchange().expect("it answers"));
            (processor_us() - begun_us) / f64::from(CONNECTIONS_PER_ROUND)
        })
    }

    fn exchange(&self) -> std::io::Result<()> {
        call(frontends(CALLED)[0], &self.listener)
    }
}

fn for_each_service(line: impl Fn(u16, IpAddr) -> String) -> String {
    (1..=SERVICES).fold(String::new(), |mut text, number| {
        writeln!(text, "{}", line(number, cluster_ips(number)[0])).expect("a string grows");
        text
    })
}

/// A verdict map, and a chain for each Service.
fn nftables_rules(backend: IpAddr) -> String {
    let to = SocketAddr::new(backend, PORT);
    let chains = for_each_service(|number, _| {
        format!(
            "chain s{number} {{ ip saddr {backend} meta mark set 0x4000; meta l4proto tcp dnat to {to}; }}"
        )
    });
    let elements = for_each_service(|number, address| {
        format!("{address} . tcp . {SERVICE_PORT} : goto s{number},")
    });
    format!(
        "table ip kube-proxy {{\n map services {{ type ipv4_addr . inet_proto . inet_service : verdict; }}\n\
         chain arriving {{ type nat hook prerouting priority -100; ip daddr . meta l4proto . th dport vmap @services; }}\n\
         chain leaving {{ type nat hook postrouting priority 100; meta mark & 0x4000 != 0 masquerade; }}\n\
         chain passing {{ type filter hook forward priority 0; ct state invalid drop; }}\n\
         {chains} }}\nadd element ip kube-proxy services {{\n{elements} }}\n"
    )
}

/// One list of all Services, and a chain for each.
fn iptables_rules(backend: IpAddr) -> String {
    let chains = for_each_service(|number, _| format!(":S{number} - [0:0]"));
    let rules = for_each_service(|number, address| {
        format!(
            "-A SERVICES -d {address} -p tcp --dport {SERVICE_PORT} -j S{number}\n-A S{number} -p tcp -j DNAT --to-destination {backend}:{PORT}"
        )
    });
    format!(
        "*filter\n-A FORWARD -m conntrack --ctstate INVALID -j DROP\nCOMMIT\n*nat\n:SERVICES - [0:0]\n{chains}\
         -A PREROUTING -j SERVICES\n-A POSTROUTING -m mark --mark 0x4000/0x4000 -j MASQUERADE\n{rules}COMMIT\n"
    )
}
