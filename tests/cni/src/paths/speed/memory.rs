//! One real agent with DataPath V2, idle or in the largest cluster that Kubernetes supports, under the memory limit of its chart.
//!
//! The other nodes are only in the ledger. Their warm addresses need routes as pods do, and are much quicker to make.

mod limit;

use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::*;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};

use super::processes::wait_until_idle;
use crate::admin::{until, until_within};
use crate::paths::kubernetes::{Kubernetes, endpoint};
use crate::paths::node::Node;
use crate::paths::overlay::Underlay;
use crate::paths::packets::{listen, scan};
use crate::paths::services::{SERVICE_PORT, cluster_ips, endpoints, service};
use crate::paths::{World, addresses};
use crate::site::cloud::ZONE;
use limit::Limit;

const TITLE: &str = "The agent's memory";
const TABLE_TITLE: &str = "The agent's memory with the table for Services";
const IDLE_TITLE: &str = "An idle agent";
/// The chart's `agent.resources.requests.memory`.
const REQUEST_MIB: f64 = 96.0;
/// The chart's `agent.resources.limits.memory`.
const LIMIT_MIB: u64 = 256;
/// A fifth of the limit stays free, for the node's pods, their connections and their policies.
const PEAK_MAX_MIB: f64 = 205.0;
const NODES: u32 = 5_000;
const PODS: u32 = 150_000;
const SERVICES: u16 = 10_000;
const POD_CIDR: &str = "10.96.0.0/13";
const FIRST_POD: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 2);
const FIRST_NODE: Ipv4Addr = Ipv4Addr::new(10, 79, 128, 1);
const JOINING_AT_ONCE: u32 = 50;
const LOADED_WITHIN: Duration = Duration::from_secs(600);
const PEAK: &str = "peak of the cgroup so far";

type Event = (&'static str, fn(&mut World));

const EVENTS: [Event; 4] = [
    ("the agent's first start", |world| {
        world.nodes[0].restart_agent()
    }),
    ("a restart of the server", restart_server),
    ("another restart of the server", restart_server),
    ("a restart of the agent", |world| {
        world.nodes[0].agent.stop();
        world.nodes[0].restart_agent();
    }),
];

/// Measures an agent that has the Services only in eBPF.
///
/// # Panics
/// If the agent does not fit.
pub fn measure() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, super::NO_VXLAN);
    }
    Section::new(TITLE, rows_after_events(false)).note(
        "One agent with DataPath V2 in a memory cgroup of 256 MiB. The cluster has 5,000 nodes, 150,000 routes, and 10,000 Services with \
         a TCP port, a UDP port and 15 endpoints each.",
    )
}

/// Measures an agent that also has the Services in its table. The cgroup has room beyond the
/// chart's limit, so that the figures show by how much an agent misses it.
pub fn measure_with_table() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TABLE_TITLE, super::NO_VXLAN);
    }
    Section::new(TABLE_TITLE, rows_after_events(true)).note(
        "One agent with DataPath V2 that replaces kube-proxy, in a memory cgroup of its own. The cluster has 5,000 nodes, 150,000 \
         routes, and 10,000 Services with a TCP port, a UDP port and 15 endpoints each. The target is the chart's limit.",
    )
}

/// Reads the cgroup's account after each event, once the agent has caught up.
fn rows_after_events(has_table: bool) -> Vec<Row> {
    let limit_mib = if has_table { 4 * LIMIT_MIB } else { LIMIT_MIB };
    let peak_max_mib = if has_table {
        LIMIT_MIB as f64
    } else {
        PEAK_MAX_MIB
    };
    let limit = Limit::new(limit_mib);
    let mut world = World::overlay(1, Underlay::Ipv4, &["--pod-cidr", POD_CIDR]);
    confine_agent(&mut world, &limit, "v2");
    world.nodes[0].agent.set_option(
        "--replace-kube-proxy",
        if has_table { "auto" } else { "off" },
    );
    let kubernetes = cluster(&world);
    let mut rows = Vec::new();
    for ((after, happen), number) in EVENTS.into_iter().zip(SERVICES + 1..) {
        happen(&mut world);
        catch_up(&world, &kubernetes, &limit, number);
        // The eBPF maps and the table are not filled at the same moment.
        wait_until_idle(world.nodes[0].agent.process_id());
        eprintln!("  caught up after {after}");
        let values = [limit.kernel_mib(), limit.heap_mib(), limit.peak_mib()];
        let row = Row::new(
            format!("after {after}"),
            "MiB",
            ["kernel", "heap", PEAK],
            values,
        );
        rows.push(row.target_of(PEAK, AtMost(peak_max_mib)));
    }
    let shown = world.nodes[0].inspect();
    let frontends = shown.matches(&format!(":{SERVICE_PORT} -> ")).count();
    assert_eq!(shown.contains("Service table:"), has_table);
    // Beside the table, the maps have only the TCP ports.
    let ports = if has_table { 1 } else { 2 };
    assert!(
        frontends >= ports * usize::from(SERVICES),
        "the maps have only {frontends} frontends"
    );
    rows
}

/// An agent with the chart's defaults beside kube-proxy, once its maps have a pod and a Service.
pub fn measure_idle() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(IDLE_TITLE, super::NO_VXLAN);
    }
    let limit = Limit::new(LIMIT_MIB);
    let mut world = World::routed(0);
    // Maps count for the cgroup that made them, so the first agent must make none.
    let _proxy = world.join_as_installed(&["--data-path=v1"]);
    confine_agent(&mut world, &limit, "auto");
    world.nodes[0].restart_agent();
    let kubernetes = Kubernetes::start(&world, Vec::new());
    let pod = kubernetes.run(&world, 0, "web", "web");
    kubernetes.report(facts(1, vec![endpoint(0, pod.addresses[0])]));
    let node = &world.nodes[0];
    node.wait_for_fast_path();
    until("the maps have the Service", || {
        node.inspect().contains("shop/service-1")
    });
    let idle = usage("memory", node, &limit);
    scan(&pod, addresses(&world.outside)[0], 1..=u16::MAX);
    world.berthctl("flows --limit 1");
    let scanned = usage("after a scan and a query of its flows", node, &limit);
    Section::new(IDLE_TITLE, [idle, scanned])
        .note("One agent with the chart's defaults, one pod and one Service. The target is the chart's request.")
}

fn usage(name: &str, node: &Node, limit: &Limit) -> Row {
    // The cgroup lacks the program's pages, because another process has read them first.
    let program_mib = super::agent_kib(node, "RssFile") / 1_024.0;
    let parts = [limit.kernel_mib(), limit.heap_mib(), program_mib];
    let values = parts.into_iter().chain([parts.iter().sum()]);
    let columns = ["kernel, with maps", "heap", "program", "all"];
    Row::new(name, "MiB", columns, values).target_of("all", AtMost(REQUEST_MIB))
}

/// Stops the first node's agent. Its next start is under the limit.
fn confine_agent(world: &mut World, limit: &Limit, data_path: &str) {
    let agent = &mut world.nodes[0].agent;
    agent.stop();
    agent.run_through(&limit.command());
    agent.set_option("--data-path", data_path);
    agent.set_option("--network-policy", "enforce");
    agent.set_option("--flows", "true");
    if limit.is_unified {
        agent.set_option("--cgroup", &limit.path.to_string_lossy());
    }
}

fn restart_server(world: &mut World) {
    let cluster = &mut world.cluster;
    world.outside.inside(|| {
        cluster.members()[0].kill().expect("it ends");
        cluster.members()[0].restart().expect("it starts");
    });
}

/// Until the node has all routes, and reaches a new Service with this number. The agent writes the highest cluster IP last.
fn catch_up(world: &World, kubernetes: &Kubernetes, limit: &Limit, number: u16) {
    let _listener = world.outside.inside(listen);
    kubernetes.send(facts(
        number,
        vec![endpoint(0, addresses(&world.outside)[0])],
    ));
    let call = format!(": < /dev/tcp/{}/{SERVICE_PORT}", cluster_ips(number)[0]);
    let [shell, words @ ..] = limit.command();
    let mut caller = Command::new(shell);
    caller
        .args(words)
        .args(["timeout", "2", "bash", "-c", &call]);
    let node = &world.nodes[0];
    until_within(
        LOADED_WITHIN,
        "the agent has all Services and routes",
        || {
            assert!(
                !limit.has_killed(),
                "the agent was killed at its memory limit"
            );
            let called = node.namespace.inside(|| caller.output());
            called.expect("a shell").status.success()
                && routes(node.agent.process_id()) >= Some(PODS)
        },
    );
}

/// In the table for other nodes' pods.
fn routes(process: u32) -> Option<u32> {
    let counters = std::fs::read_to_string(format!("/proc/{process}/net/fib_triestat")).ok()?;
    let (_, table) = counters.split_once("Id 97000:")?;
    let (_, count) = table.split_once("Prefixes:")?;
    count.split_whitespace().next()?.parse().ok()
}

fn cluster(world: &World) -> Kubernetes {
    world.berthctl(&format!(
        "vswitch create far --zone {ZONE}-far --cidr {POD_CIDR}"
    ));
    // First, because a silent node that Kubernetes does not know loses its warm addresses.
    let kubernetes = Kubernetes::start(world, (0..NODES).map(node_fact).collect());
    let joining = (0..JOINING_AT_ONCE).map(|first| {
        let client = kubernetes.client.clone().within(LOADED_WITHIN);
        kubernetes.runtime.spawn(async move {
            for at in (first..NODES).step_by(JOINING_AT_ONCE as usize) {
                join(&client, at).await.expect("the node joins");
            }
        })
    });
    for joined in Vec::from_iter(joining) {
        kubernetes.runtime.block_on(joined).expect("no panic");
    }
    kubernetes.send((0..SERVICES).flat_map(|at| {
        let pods = (u32::from(at)..PODS).step_by(SERVICES.into());
        facts(at + 1, pods.map(pod_endpoint).collect())
    }));
    kubernetes
}

/// A Service with a TCP and a UDP port, and its slice.
fn facts(number: u16, all: Vec<ServiceEndpoint>) -> [Report; 2] {
    let name = format!("service-{number}");
    let mut fact = service(&name, number);
    fact.cluster_ips.truncate(1);
    [Report::Service(fact), endpoints(&name, [all])]
}

fn pod_endpoint(at: u32) -> ServiceEndpoint {
    ServiceEndpoint {
        node: node_name(at / (PODS / NODES)),
        ..endpoint(0, nth(FIRST_POD, at))
    }
}

fn nth(first: Ipv4Addr, at: u32) -> IpAddr {
    Ipv4Addr::from_bits(first.to_bits() + at).into()
}

/// As long as a cloud's, because every endpoint repeats it.
fn node_name(at: u32) -> String {
    format!("cn-hangzhou.{}", nth(FIRST_NODE, at))
}

fn node_fact(at: u32) -> Report {
    Report::Node(NodeFact {
        name: node_name(at),
        addresses: vec![nth(FIRST_NODE, at).to_string()],
        ready: true,
        ..NodeFact::default()
    })
}

async fn join(client: &Client, at: u32) -> Result<(), berth_client::Error> {
    let node = node_name(at);
    let registration = RegisterNodeRequest {
        name: node.clone(),
        identity: node.clone(),
        zone: format!("{ZONE}-far"),
        warm_target: PODS / NODES,
        ..RegisterNodeRequest::default()
    };
    client.register_node(registration).await?;
    let opening = OpenSessionRequest {
        node: node.clone(),
        boot_id: "boot".into(),
        ..OpenSessionRequest::default()
    };
    let renewal = RenewSessionRequest {
        node,
        boot_id: "boot".into(),
        epoch: client.open_session(opening).await?.epoch,
        endpoint: Some(NodeEndpoint {
            addresses: vec![nth(FIRST_NODE, at).to_string()],
            vxlan_port: 4789,
            networks: Vec::new(),
            macs: Vec::new(),
            tunnel_epoch: None,
        }),
        ..RenewSessionRequest::default()
    };
    client.renew_session(renewal).await.map(drop)
}
