//! Berth's table for Services beside the real kube-proxy in both of its modes: the cost of a new
//! connection, of the first load, and of a changed endpoint.

mod site;

use berth_testkit_core::measurement::Target::{self, AtMost};
use berth_testkit_core::measurement::{Row, Section};

use super::case::connection_us;
use crate::paths::speed::{NO_VXLAN, medians};
use site::{Site, Translator, Way};

const TITLE: &str = "The table for Services, compared with kube-proxy";
/// The name and the number of Services of each cluster.
const SIZES: [(&str, u16); 2] = [("10 Services", 10), ("5,000 Services", 5_000)];
const LOADS: usize = 3;
const CHANGES: usize = 10;
const CONNECTION_TARGET: Target = AtMost(1.05);
const PROCESSOR_TARGET: Target = AtMost(0.2);

/// Measures over IPv4 only.
pub fn measure() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, NO_VXLAN);
    }
    let mut sites = SIZES.map(|(_, count)| Site::start(count));
    let mut rows = Vec::new();
    // With ten Services, the figures show only what it costs to start a process and to let it run.
    let targets = [None, Some(PROCESSOR_TARGET)];
    for ((site, (size, _)), target) in sites.iter_mut().zip(SIZES).zip(targets) {
        let load_ms = medians(LOADS, |at| site.first_load_ms(Translator::ALL[at]));
        rows.push(processor_row(
            &format!("first load, {size}"),
            load_ms,
            target,
        ));
        let change_ms = site.change_ms(CHANGES);
        rows.push(processor_row(
            &format!("a changed endpoint, {size}"),
            change_ms,
            target,
        ));
        let names = Translator::ALL.map(Translator::name);
        rows.push(Row::new(
            format!("an idle second, {size}"),
            "ms",
            names,
            site.idle_ms(),
        ));
        eprintln!("  loaded and changed {size}");
    }
    // These come last, because they move this process out of the cgroup in which agents must start.
    rows.extend(node_port_rows(
        "node port, same node",
        &sites,
        Way::NodePortToNear,
    ));
    rows.extend(node_port_rows(
        "node port, other node",
        &sites,
        Way::NodePortToFar,
    ));
    let cases = sites
        .each_ref()
        .map(|site| site.case(Translator::TableOnV1, Way::ClusterIp));
    let names = SIZES.map(|(name, _)| name);
    let row = Row::new(
        "cluster IP, table on V1",
        "µs",
        names,
        connection_us(&cases),
    );
    rows.push(row.ratio(names[1], names[0], CONNECTION_TARGET));
    Section::new(TITLE, rows).note(
        "Processor time, over IPv4. Each case is one node of the overlay, with the default data path unless it says V1. A \
         connection's figure covers both ends, and is the median of alternating rounds. A first load runs from the process's start on \
         a node without rules until the process is idle, and is the median of three alternating rounds. A change is the mean of ten \
         that all nodes get at the same time, and includes the idle time between them. Both include kernel time and child processes. Ratios are to kube-proxy's better mode.",
    )
}

/// Returns a row for each size. All cases of both sizes take turns.
fn node_port_rows(name: &str, sites: &[Site; 2], way: Way) -> Vec<Row> {
    let translators = [
        Translator::Table,
        Translator::Iptables,
        Translator::Nftables,
    ];
    let cases = sites
        .iter()
        .flat_map(|site| translators.map(|translator| site.case(translator, way)));
    let values_us = connection_us(&Vec::from_iter(cases));
    let row = |((size, _), values_us): ((&str, u16), &[f64])| {
        let names = translators.map(Translator::name);
        let row = Row::new(
            format!("{name}, {size}"),
            "µs",
            names,
            values_us.iter().copied(),
        );
        let peer = better_mode(&row);
        row.ratio(Translator::Table.name(), peer, CONNECTION_TARGET)
    };
    SIZES
        .into_iter()
        .zip(values_us.chunks(translators.len()))
        .map(row)
        .collect()
}

fn processor_row(name: &str, values_ms: [f64; 4], target: Option<Target>) -> Row {
    let row = Row::new(name, "ms", Translator::ALL.map(Translator::name), values_ms);
    let peer = better_mode(&row);
    row.ratio(Translator::Table.name(), peer, target).ratio(
        Translator::TableOnV1.name(),
        peer,
        target,
    )
}

/// Returns the name of kube-proxy's mode with the lower value.
fn better_mode(row: &Row) -> &'static str {
    let [iptables, nftables] = [Translator::Iptables, Translator::Nftables].map(Translator::name);
    if row.value(iptables) < row.value(nftables) {
        iptables
    } else {
        nftables
    }
}
