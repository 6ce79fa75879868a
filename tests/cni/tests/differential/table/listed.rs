//! The differences from kube-proxy that deploy/docs/network/services.md#the-service-table lists. Nothing else
//! may be tolerated here. All of them concern how a call fails.

use super::calls::Outcome::{NotPermitted, Refused, Silent};
use super::calls::Outcomes;
use super::cluster::Host;
use super::comparison::{Call, Target};
use super::service::Service;

/// Returns the name of the listed difference that explains these outcomes.
pub fn find(
    service: &Service,
    call: Call,
    proxied: &Outcomes,
    table: &Outcomes,
) -> Option<&'static str> {
    let ([proxied], [table]) = (&Vec::from_iter(proxied)[..], &Vec::from_iter(table)[..]) else {
        return None;
    };
    let is_from_node = matches!(call.caller, Host::Node(_));
    match (call.target, proxied, table) {
        (Target::UnknownPort, Silent, Refused | NotPermitted) if service.exists => {
            Some("listed: an unknown port of a cluster IP is refused")
        }
        (Target::ClusterIp | Target::UnknownPort, Silent, NotPermitted)
            if is_from_node && !service.exists =>
        {
            Some("listed: a node's datagram to an unused address of the Service CIDRs gets EPERM")
        }
        _ if !service.lacks_backends() => None,
        (Target::ExternalIp | Target::Balancer, Silent, Refused | NotPermitted) if is_from_node => {
            Some("listed: a node's call to an external address without endpoints is refused")
        }
        (Target::NodePort(at), Refused, NotPermitted) if call.caller == Host::Node(at) => {
            Some("listed: a node's datagram to its own node port without endpoints gets EPERM")
        }
        (Target::Balancer, Refused, Silent) if !service.source_ranges.is_empty() => {
            Some("listed: source ranges also apply without endpoints")
        }
        _ => None,
    }
}
