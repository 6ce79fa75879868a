//! Pods of the default install and of DataPath V1, beside bare hosts and hosts that run the real kube-proxy.

mod case;
pub mod flows;
pub mod many_services;
mod pair;
pub mod service_table;

use berth_testkit_core::measurement::Target::{self, AtMost};
use berth_testkit_core::measurement::{Row, Section};

use super::NO_VXLAN;
use crate::paths::World;
use crate::paths::bpf::OtherBuild;
use crate::paths::kube_proxy::KubeProxy;
use crate::paths::kubernetes::Kubernetes;
use case::{Case, Place, connection_us, exchange_us};
use pair::{Backend, Pair};

/// The path of another build's `berth-agent`, which two more nodes then run with the default data path.
const BASELINE_VARIABLE: &str = "BERTH_BASELINE_AGENT";

const TITLE: &str = "Pods compared with their hosts";
const BARE: &str = "bare hosts";
const PROXIED: &str = "hosts with kube-proxy";
const DEFAULT: &str = "default";
const V1: &str = "V1";
const BASELINE: &str = "baseline";
const AUTO_OPTION: &str = "--data-path=auto";
const V1_OPTION: &str = "--data-path=v1";
/// The target for calls from and to outside hosts, against V1.
const CLOSE_TO_V1: Target = AtMost(1.05);
/// The target for a new connection, against the baseline.
const NO_SLOWER: Target = AtMost(1.0);

/// IPv4 only.
pub fn measure() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, NO_VXLAN);
    }
    let baseline = std::env::var_os(BASELINE_VARIABLE).map(OtherBuild::new);
    let mut world = World::routed(0);
    let mut names = vec![DEFAULT, V1];
    // An older build may know no flows, so nobody records them beside one.
    let flows = format!("--flows={}", baseline.is_none());
    let data_paths = [AUTO_OPTION, AUTO_OPTION, V1_OPTION, V1_OPTION];
    let mut proxies =
        Vec::from(data_paths.map(|option| world.join_as_installed(&[option, &flows])));
    if baseline.is_some() {
        world.other_build = baseline;
        names.push(BASELINE);
        proxies.extend([AUTO_OPTION; 2].map(|option| world.join_as_installed(&[option])));
    }
    // Not Berth's nodes: its rules and programs slow their own packets too, which would flatter the ratios.
    let bare = [11, 12].map(|number| world.machine_on_link(number));
    let proxied = [13, 14].map(|number| world.machine_on_link(number));
    let host_proxies = proxied
        .each_ref()
        .map(|host| KubeProxy::with_defaults(host, "host"));

    let kubernetes = Kubernetes::start(&world, Vec::new());
    let start = |(at, name)| Pair::start(name, &world, &kubernetes, 2 * at);
    let mut pairs = Vec::from_iter(names.into_iter().enumerate().map(start));
    for proxy in &host_proxies {
        proxy.report(&pairs[0].services());
    }
    for pair in &mut pairs {
        pair.serve(&kubernetes, &proxies);
        if pair.name != V1 {
            pair.wait_for_v2(&world);
        }
    }

    let cgroup = world.nodes[0].bpf.cgroup().parent();
    let cgroup = cgroup.expect("it is not the root");
    let hosts = [(BARE, &bare), (PROXIED, &proxied)].map(|(name, hosts)| {
        let [client, server] = hosts
            .each_ref()
            .map(|namespace| Place { namespace, cgroup });
        Case::direct(name, client, server)
    });
    let mut cases = Vec::from(hosts);
    cases.extend(pairs.iter().flat_map(Pair::between_pods));
    let mut rows = Vec::from(rows_between_pods(&cases));
    let faults = slow_cases(&pairs, &cases[2..]);
    rows.extend(rows_with_outside("node port, same node", &pairs, |pair| {
        pair.through_node_port(Backend::Near)
    }));
    rows.extend(rows_with_outside("node port, other node", &pairs, |pair| {
        pair.through_node_port(Backend::Far)
    }));
    rows.extend(rows_with_outside("to outside", &pairs, Pair::to_outside));
    Section::new(TITLE, rows).with_faults(faults).note(
        "Processor time of both ends, as medians of alternating rounds of TCP over IPv4. All hosts are on one bridge. Each node \
         has kube-proxy in mode iptables and 30 pods in VXLAN, and would enforce NetworkPolicies. The hosts call each other directly. \
         A bare host calls the node ports, and takes the pods' masqueraded calls to outside.",
    )
}

/// The cases are those of [`Pair::between_pods`], in the order of the pairs.
fn slow_cases(pairs: &[Pair<'_>], cases: &[Case<'_>]) -> Vec<String> {
    let all = pairs.iter().zip(cases.chunks(2));
    all.filter(|(pair, _)| pair.name != V1)
        .flat_map(|(pair, own)| {
            own.iter()
                .filter(|case| !pair.node.carries_fast(&case.ends))
        })
        .map(|case| format!("the packets of \"{}\" were not fast", case.name))
        .collect()
}

/// The first two cases are the bare hosts and those with kube-proxy.
fn rows_between_pods(cases: &[Case<'_>]) -> [Row; 3] {
    let against_hosts = |name, values_us, target: Option<Target>| {
        let mut row = row(name, cases, values_us);
        for case in &cases[1..] {
            row = row.ratio(&case.name, BARE, None);
        }
        for case in &cases[2..] {
            let is_judged = case.name.starts_with(DEFAULT);
            row = row.ratio(&case.name, PROXIED, target.filter(|_| is_judged));
        }
        row
    };
    let trip = against_hosts("round trip", exchange_us(cases, 1), Some(AtMost(1.1)));
    let bulk = against_hosts("60 kB there and back", exchange_us(cases, 60_000), None);
    let connection = against_hosts("new connection", connection_us(cases), Some(AtMost(1.5)));
    [
        against_baseline(trip, None),
        against_baseline(bulk, None),
        against_baseline(connection, Some(NO_SLOWER)),
    ]
}

fn rows_with_outside<'a, 'world>(
    way: &str,
    pairs: &'a [Pair<'world>],
    case_of: impl Fn(&'a Pair<'world>) -> Case<'a>,
) -> [Row; 2] {
    let cases = Vec::from_iter(pairs.iter().map(case_of));
    let against_v1 = |name, values_us| {
        row(&format!("{way}, {name}"), &cases, values_us).ratio(DEFAULT, V1, CLOSE_TO_V1)
    };
    let trip = against_v1("round trip", exchange_us(&cases, 1));
    let connection = against_v1("new connection", connection_us(&cases));
    [
        against_baseline(trip, None),
        against_baseline(connection, Some(NO_SLOWER)),
    ]
}

fn row(name: &str, cases: &[Case<'_>], values_us: Vec<f64>) -> Row {
    Row::new(name, "µs", cases.iter().map(|case| &case.name), values_us)
}

/// Compares each case of the baseline, if there is one, with its like in the default install.
fn against_baseline(mut row: Row, target: Option<Target>) -> Row {
    for (peer, _) in row.values.clone() {
        if let Some(way) = peer.strip_prefix(BASELINE) {
            row = row.ratio(&format!("{DEFAULT}{way}"), &peer, target);
        }
    }
    row
}
