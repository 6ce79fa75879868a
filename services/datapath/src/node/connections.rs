//! Tracked connections that must not outlive a pod, or precede its host ports.

use tracing::warn;

use crate::kernel::conntrack;
use crate::{Request, Transport};

/// The address's next holder must not get this pod's packets.
pub fn forget_connections(request: &Request) {
    if let Err(reason) = request.ips().try_for_each(conntrack::delete_address) {
        warn!(%reason, pod = request.pod, "the pod's tracked connections stay until they expire; load the module nf_conntrack_netlink");
    }
}

pub fn forget_udp_flows(request: &Request) {
    let ports = request.host_ports.iter();
    for port in ports.filter(|port| port.transport == Transport::Udp) {
        let forget =
            |ip: std::net::IpAddr| conntrack::delete_udp_port(ip.is_ipv6(), port.host_port);
        if let Err(reason) = request.ips().try_for_each(forget) {
            warn!(%reason, port = port.host_port, "clients that already send to this host port reach the pod only after a pause");
        }
    }
}
