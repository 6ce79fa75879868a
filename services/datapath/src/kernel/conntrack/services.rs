//! The conntrack operations that a replacement for kube-proxy needs.

use std::fs;
use std::io;
use std::net::SocketAddr;

use super::{ANSWERED, ORIGINAL, PORTS, PROTOCOL, REPLY, STATUS, Tuple, UDP, delete, filter};
use crate::kernel::item::read_sysctl;
use crate::kernel::netlink::{Attributes, find_number};

/// The flag that tells the kernel to filter a conntrack dump by protocol.
const BY_PROTOCOL: u32 = 1 << 3;
/// The number of conntrack entries that kube-proxy allows for each processor.
const ENTRIES_PER_PROCESSOR: usize = 32_768;
/// The lowest value to which kube-proxy sets `nf_conntrack_max`, however few processors there are.
const ENTRIES_MIN: usize = 131_072;

/// A tracked UDP flow.
pub struct UdpFlow {
    /// The address and port to which the client sends.
    pub dialed: SocketAddr,
    /// The address and port at which the client's packets arrive. This equals `dialed` if there is
    /// no DNAT.
    pub reached: SocketAddr,
    pub is_answered: bool,
}

/// Deletes the conntrack entries of the UDP flows that match the given predicate.
pub fn delete_udp_flows(is_ipv6: bool, should_delete: impl Fn(&UdpFlow) -> bool) -> io::Result<()> {
    let tuple = Attributes::new().nested(PORTS, Attributes::new().bytes(PROTOCOL, &[UDP]));
    delete(is_ipv6, filter(ORIGINAL, tuple, BY_PROTOCOL), |entry| {
        udp_flow(entry).is_some_and(|flow| should_delete(&flow))
    })
}

fn udp_flow(entry: &[u8]) -> Option<UdpFlow> {
    let request = Tuple::decode(entry, ORIGINAL).filter(|tuple| tuple.protocol == UDP)?;
    Some(UdpFlow {
        dialed: request.destination,
        reached: Tuple::decode(entry, REPLY)?.source,
        is_answered: find_number(entry, &[STATUS])? & ANSWERED != 0,
    })
}

/// Sets conntrack's table size and TCP timeouts to kube-proxy's defaults. This never shrinks the
/// table, and never overwrites a timeout that an administrator has changed.
///
/// Errors are ignored, because a node that runs in a container can lack permission to change these
/// settings.
pub fn tune_like_kube_proxy() {
    let read = |name| {
        read_sysctl(&format!("netfilter/{name}"))?
            .parse::<usize>()
            .ok()
    };
    let write = |name, value: usize| {
        drop(fs::write(
            format!("/proc/sys/net/netfilter/{name}"),
            value.to_string(),
        ));
    };
    let processors = aya::util::online_cpus().map_or(1, |online| online.len());
    let entries = ENTRIES_MIN.max(ENTRIES_PER_PROCESSOR * processors);
    if read("nf_conntrack_max").is_some_and(|size| (1..entries).contains(&size)) {
        write("nf_conntrack_max", entries);
    }
    for (name, default_seconds, wanted_seconds) in [
        ("nf_conntrack_tcp_timeout_established", 432_000, 86_400),
        ("nf_conntrack_tcp_timeout_close_wait", 60, 3_600),
    ] {
        if read(name) == Some(default_seconds) {
            write(name, wanted_seconds);
        }
    }
}
