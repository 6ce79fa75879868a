//! Tracked connections that must not outlive a pod or its masquerading, or precede the pod.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tracing::warn;

use crate::kernel::conntrack::{self, Flow, SCTP, TCP};
use crate::pods::masquerade::Masquerading;
use crate::{OwnSources, Request, Transport};

/// The address's next holder must not get this pod's packets.
pub fn forget_connections(request: &Request) {
    if let Err(reason) = request.ips().try_for_each(conntrack::delete_address) {
        warn!(%reason, pod = request.pod, "cannot delete the pod's conntrack entries, which stay until they expire; load the kernel module \
            nf_conntrack_netlink");
    }
}

pub fn forget_udp_flows(request: &Request) {
    let ports = request.host_ports.iter();
    for port in ports.filter(|port| port.transport == Transport::Udp) {
        let forget = |ip: IpAddr| conntrack::delete_udp_port(ip.is_ipv6(), port.host_port);
        if let Err(reason) = request.ips().try_for_each(forget) {
            warn!(%reason, port = port.host_port, "cannot delete the conntrack entries of this UDP hostPort; existing clients reach the new \
                pod only after their entries expire. Load the kernel module nf_conntrack_netlink");
        }
    }
}

/// While the address was on another node, this one may have tracked one direction of its connections. Those entries would make the
/// packets invalid now, or turn the pod's requests into replies.
pub fn forget_transit(request: &Request) {
    if let Err(reason) = request.ips().try_for_each(conntrack::delete_unanswered) {
        warn!(%reason, pod = request.pod, "cannot delete older conntrack entries for the pod's address, so its connections to outside hosts \
            may stall for two minutes; load the kernel module nf_conntrack_netlink");
    }
}

/// Another program may have translated flows of datagrams before Berth's rules were there, and those may never end.
pub fn forget_foreign_sources(sources: &OwnSources) {
    let forget = |is_ipv6| {
        conntrack::delete_translated_datagrams(is_ipv6, |pod, to| sources.enforces(pod, to))
    };
    if let Err(reason) = sources.families().into_iter().try_for_each(forget) {
        warn!(%reason, "cannot delete conntrack entries, so UDP flows that another program has masqueraded keep the node's address; load \
            the kernel module nf_conntrack_netlink");
    }
}

/// A flow of datagrams may never end, so it takes its new source at once. A connection would break, and keeps its old one.
pub fn forget_old_sources(pods: &BTreeSet<IpAddr>, old: &Masquerading, new: &Masquerading) {
    let is_outdated = |flow: &Flow| {
        let (from, to) = (flow.source, flow.destination);
        ![TCP, SCTP].contains(&flow.protocol)
            && pods.contains(&from)
            && old.hides(from, to) != new.hides(from, to)
    };
    let mut families = BTreeSet::from_iter(pods.iter().map(IpAddr::is_ipv6)).into_iter();
    if let Err(reason) =
        families.try_for_each(|is_ipv6| conntrack::delete_flows(is_ipv6, is_outdated))
    {
        warn!(%reason, "cannot delete conntrack entries after a change of masquerading, so running UDP flows keep their old source \
            address; load the kernel module nf_conntrack_netlink");
    }
}
