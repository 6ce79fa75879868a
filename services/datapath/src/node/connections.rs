//! Tracked connections that must not outlive a pod, or precede its host ports.

use tracing::warn;

use crate::kernel::conntrack;
use crate::{Request, Transport};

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
        let forget =
            |ip: std::net::IpAddr| conntrack::delete_udp_port(ip.is_ipv6(), port.host_port);
        if let Err(reason) = request.ips().try_for_each(forget) {
            warn!(%reason, port = port.host_port, "cannot delete the conntrack entries of this UDP hostPort; existing clients reach the new \
                pod only after their entries expire. Load the kernel module nf_conntrack_netlink");
        }
    }
}
