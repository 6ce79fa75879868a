//! Deletes conntrack entries that would be wrong after a pod is added or removed, or after its
//! masquerading changes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tracing::warn;

use crate::kernel::conntrack::{self, Flow, SCTP, TCP};
use crate::pods::masquerade::Masquerading;
use crate::{OwnSources, Request, Transport};

/// Deletes the conntrack entries of a pod that has ended, so that the next pod with this address
/// does not receive its packets.
pub fn delete_conntrack_entries(request: &Request) {
    if let Err(reason) = request.ips().try_for_each(conntrack::delete_address) {
        warn!(%reason, pod = request.pod, "cannot delete the pod's conntrack entries, which stay until they expire; load the kernel module \
            nf_conntrack_netlink");
    }
}

pub fn delete_host_port_udp_entries(request: &Request) {
    let ports = request.host_ports.iter();
    for port in ports.filter(|port| port.transport == Transport::Udp) {
        let forget = |ip: IpAddr| conntrack::delete_udp_port(ip.is_ipv6(), port.host_port);
        if let Err(reason) = request.ips().try_for_each(forget) {
            warn!(%reason, port = port.host_port, "cannot delete the conntrack entries of this UDP hostPort; existing clients reach the new \
                pod only after their entries expire. Load the kernel module nf_conntrack_netlink");
        }
    }
}

/// Deletes the conntrack entries of unanswered connections to a pod's addresses.
///
/// While an address was on another node, this node may have forwarded its packets, and tracked only
/// one direction of each connection. Now that the address is here, those entries would make packets
/// look invalid, or make the pod's requests look like replies.
pub fn delete_transit_entries(request: &Request) {
    if let Err(reason) = request.ips().try_for_each(conntrack::delete_unanswered) {
        warn!(%reason, pod = request.pod, "cannot delete older conntrack entries for the pod's address, so its connections to outside hosts \
            may stall for two minutes; load the kernel module nf_conntrack_netlink");
    }
}

/// Deletes the conntrack entries of datagram flows that another program masqueraded before Berth's
/// rules were installed. Such flows may never end by themselves, so they would keep the wrong
/// source address.
pub fn delete_foreign_nat_entries(sources: &OwnSources) {
    let forget = |is_ipv6| {
        conntrack::delete_translated_datagrams(is_ipv6, |pod, to| sources.enforces(pod, to))
    };
    if let Err(reason) = sources.families().into_iter().try_for_each(forget) {
        warn!(%reason, "cannot delete conntrack entries, so UDP flows that another program has masqueraded keep the node's address; load \
            the kernel module nf_conntrack_netlink");
    }
}

/// Deletes the conntrack entries of datagram flows whose masquerading has changed. Such a flow may
/// never end, so it must switch to its new source address immediately. TCP and SCTP connections
/// keep their old source, because a change would break them.
pub fn delete_outdated_nat_entries(
    pods: &BTreeSet<IpAddr>,
    old: &Masquerading,
    new: &Masquerading,
) {
    let is_outdated = |flow: &Flow| {
        let from = flow.source;
        let to = flow.destination;
        ![TCP, SCTP].contains(&flow.protocol)
            && pods.contains(&from)
            && old.is_masqueraded(from, to) != new.is_masqueraded(from, to)
    };
    let mut families = BTreeSet::from_iter(pods.iter().map(IpAddr::is_ipv6)).into_iter();
    if let Err(reason) =
        families.try_for_each(|is_ipv6| conntrack::delete_flows(is_ipv6, is_outdated))
    {
        warn!(%reason, "cannot delete conntrack entries after a change of masquerading, so running UDP flows keep their old source \
            address; load the kernel module nf_conntrack_netlink");
    }
}
