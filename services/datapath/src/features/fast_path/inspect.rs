//! Formats the contents of the fast path's pinned eBPF maps as readable text. This works without a
//! running agent.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use super::exceptions;
use super::flows::{self, Flow};
use super::layout::{self, CONFIG, PODS, PodMode, PodValue, ROUTES};
use crate::features::policy::denials::Counters;
use crate::kernel::bpf::read_name;
use crate::kernel::nftables::Nftables;
use crate::{Denials, Error};

/// A metric label and a description for each thing that the eBPF programs can do with a packet. The
/// order matches `enum verdict` in `bpf/maps.h`.
const VERDICTS: [(&str, &str); 12] = [
    ("to_pod", "fast path: delivered to a pod"),
    ("to_link", "fast path: sent through the uplink or an ENI"),
    ("to_tunnel", "fast path: sent through the overlay tunnel"),
    (
        "ordinary_connection",
        "ordinary path: a flow's first packet, or a flow that the node translates, changes or tracks",
    ),
    (
        "ordinary_peer",
        "ordinary path: the other end is a node, a Service address or an external host",
    ),
    (
        "ordinary_pod",
        "ordinary path: one of the two pods is not on the fast path",
    ),
    (
        "ordinary_policy",
        "ordinary path: no NetworkPolicy rule allows the packet, so nftables denies and reports it",
    ),
    (
        "ordinary_fragment",
        "ordinary path: an IP fragment, or a packet with IP options",
    ),
    (
        "ordinary_size_or_hops",
        "ordinary path: the packet exceeds the MTU, or its TTL has expired; the node replies with an ICMP error",
    ),
    (
        "ordinary_protocol",
        "ordinary path: the protocol is not TCP, UDP or ICMP echo",
    ),
    (
        "dropped_policy",
        "dropped: a reply on a connection that a NetworkPolicy no longer allows",
    ),
    (
        "dropped_internal",
        "dropped: the kernel had no memory to rewrite the packet, its pod's eBPF map entry was being updated, or NAT gave a SYN a port in use",
    ),
];

/// The maximum number of lines in each section of the summary output.
const SUMMARY_LINES: usize = 10;

type Pods = BTreeMap<IpAddr, PodValue>;

/// Returns the number of packets for each outcome (forwarded, left to the kernel, dropped, and so
/// on) since the eBPF maps were created.
pub fn verdicts(bpf_dir: &Path) -> Result<Vec<(&'static str, u64)>, Error> {
    let counts = layout::VERDICTS.sums(&super::folder(bpf_dir))?;
    Ok(VERDICTS
        .iter()
        .map(|(label, _)| *label)
        .zip(counts)
        .collect())
}

/// Returns a report on the fast path in the calling thread's network namespace: its pods, flows,
/// packet counters and NetworkPolicy denials. Fast-path pods and flows are listed individually if
/// `lists_all` is true, and only counted otherwise.
pub fn describe(bpf_dir: &Path, lists_all: bool) -> Result<String, Error> {
    let folder = super::folder(bpf_dir);
    if !folder.exists() {
        return Err(Error::Config(format!(
            "DataPath V2 is not in use: {} does not exist. Start the agent with --data-path v2 (Helm value network.dataPath=v2); if that is \
             set already, the agent's log has the cause",
            folder.display()
        )));
    }
    let pod_map = PODS.open(&folder)?;
    let pods: Pods = pod_map
        .entries()
        .map(|(key, pod)| (key.to_canonical(), pod))
        .collect();
    let mut text = String::new();
    if CONFIG.read(&folder)?.is_enabled == 0 {
        text += "The fast path is paused, and all packets take the ordinary path: the agent's list of pods or of NetworkPolicies is \
            incomplete, or the node's routing or IPsec leads pods' packets elsewhere. See `berthctl check`.\n\n";
    }
    let remote = ROUTES.open(&folder)?.keys().count();
    let title = format!("Pods (the overlay has {remote} addresses on other nodes)");
    let limit = if lists_all { usize::MAX } else { SUMMARY_LINES };
    let (listed, counted): (Vec<_>, Vec<_>) = pods
        .iter()
        .partition(|(_, pod)| lists_all || pod.mode() == PodMode::Ordinary);
    let counts = tally(
        counted
            .iter()
            .map(|(_, pod)| format!("addresses are {}", path(pod))),
    );
    text += &section(
        &title,
        counts.chain(listed.into_iter().map(pod_line)),
        limit,
    );
    text += &exceptions_section(&folder, limit)?;
    let flows = flows::list(&folder)?;
    let lines = if lists_all {
        Vec::from_iter(flows.iter().map(|flow| flow_line(flow, &pods)))
    } else {
        tally(flows.iter().map(|flow| protocol_and_state(flow).join(", "))).collect()
    };
    text += &section("Flows on the fast path", lines.into_iter(), limit);
    let counts = layout::VERDICTS.sums(&folder)?.into_iter().zip(VERDICTS);
    let counted = counts.filter(|(count, _)| *count > 0);
    text += &section(
        "Packets (\"ordinary path\" means that the eBPF programs left them to the kernel's routing)",
        counted.map(|(count, (_, meaning))| format!("{count:>12}  {meaning}")),
        VERDICTS.len(),
    );
    Ok(text
        + &section(
            "Recently denied by NetworkPolicies",
            denial_lines().into_iter(),
            limit,
        ))
}

/// Returns the report section that lists the traffic excluded from the fast path. Returns an empty
/// string if no traffic is excluded.
fn exceptions_section(folder: &Path, limit: usize) -> Result<String, Error> {
    let mut lines = Vec::from_iter(exceptions::list(folder)?.iter().map(ToString::to_string));
    let config = CONFIG.read(folder)?;
    if config.device != 0 && config.tunnel_source == [0; 4] {
        lines.push("the overlay's VXLAN headers".into());
    }
    if lines.is_empty() {
        return Ok(String::new());
    }
    Ok(section(
        "Left to the kernel, for the node's other rules and settings",
        lines.into_iter(),
        limit,
    ))
}

fn section(title: &str, mut lines: impl Iterator<Item = String>, limit: usize) -> String {
    let mut text = String::from_iter(lines.by_ref().take(limit).map(|line| format!("  {line}\n")));
    match lines.count() {
        0 if text.is_empty() => text += "  none\n",
        0 => {}
        more => text += &format!("  and {more} more\n"),
    }
    format!("{title}\n{text}\n")
}

/// Returns one line for each distinct text, prefixed with the number of times that it occurs.
fn tally(texts: impl Iterator<Item = String>) -> impl Iterator<Item = String> {
    let mut counts = BTreeMap::<String, usize>::new();
    texts.for_each(|text| *counts.entry(text).or_default() += 1);
    counts
        .into_iter()
        .map(|(text, count)| format!("{count:>12}  {text}"))
}

fn path(pod: &PodValue) -> &'static str {
    match pod.mode() {
        PodMode::Overlay => "fast (overlay)",
        PodMode::Routed => "fast (routed)",
        PodMode::Shared => "fast (shared ENI)",
        PodMode::Ordinary => {
            "ordinary (the pod is new, has a bandwidth limit, has its own ENI or ipvlan interface, or its address has moved)"
        }
    }
}

fn pod_line((address, pod): (&IpAddr, &PodValue)) -> String {
    let path = path(pod);
    let isolation = match (pod.ingress != 0, pod.egress != 0) {
        (false, false) => "",
        (true, false) => ", isolated for ingress",
        (false, true) => ", isolated for egress",
        (true, true) => ", isolated for ingress and egress",
    };
    format!("{}  {address}  {path}{isolation}", read_name(&pod.name))
}

/// Returns the names of the flow's protocol and of its state.
fn protocol_and_state(flow: &Flow) -> [&'static str; 2] {
    match (flow.protocol, flow.is_established) {
        (6, true) => ["TCP", "established"],
        (6, false) => ["TCP", "opening or closed"],
        (17, _) => ["UDP", "active"],
        _ => ["ping", "active"],
    }
}

fn flow_line(flow: &Flow, pods: &Pods) -> String {
    let [protocol, state] = protocol_and_state(flow);
    let end = |end: SocketAddr| match pods.get(&end.ip()) {
        Some(pod) => format!("{end} ({})", read_name(&pod.name)),
        None => end.to_string(),
    };
    let client = end(flow.client);
    let server = end(flow.server);
    let seconds = flow.expires_in_seconds;
    format!("{protocol} {client} -> {server}  {state}, expires in {seconds} s")
}

fn denial_lines() -> Vec<String> {
    let mut denials = Denials::default();
    // Ignore errors, because the nftables table does not exist if there are no NetworkPolicies.
    drop(
        Nftables::open().map(|mut nftables| Counters::default().read(&mut nftables, &mut denials)),
    );
    let mut lines = Vec::new();
    for (denied, policy_kind) in [
        (denials.ingress, "the destination's ingress"),
        (denials.egress, "the source's egress"),
    ] {
        lines.extend(denied.flows.iter().map(|flow| {
            format!(
                "{:>12}  {} {} -> {} port {}, by {policy_kind} policies",
                flow.packets,
                flow.protocol_name(),
                flow.source,
                flow.destination,
                flow.port
            )
        }));
    }
    lines
}
