//! Converts the operator's facts back into the Kubernetes objects that kube-proxy reads.

use std::net::IpAddr;

use berth_proto::v1::{EndpointSliceFact, IpProtocol, NodeFact, ServiceEndpoint, ServiceFact};
use serde_json::{Value, json};

use crate::paths::kubernetes::NAMESPACE;

pub fn node(fact: &NodeFact, addresses: &[IpAddr]) -> Value {
    let addresses = addresses
        .iter()
        .map(|ip| json!({"type": "InternalIP", "address": ip}));
    let taint = json!({"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"});
    json!({
        "metadata": {"name": fact.name, "labels": fact.labels},
        "spec": {"taints": Value::from_iter(fact.being_deleted.then_some(taint))},
        "status": {"addresses": Value::from_iter(addresses)},
    })
}

pub fn service(fact: &ServiceFact) -> Value {
    let policy = |is_local| if is_local { "Local" } else { "Cluster" };
    let ports = fact.ports.iter().map(|port| {
        json!({"name": port.name, "protocol": protocol(port.protocol()), "port": port.port, "nodePort": port.node_port})
    });
    let families = fact.cluster_ips.iter().map(|ip| family_of(ip));
    let balancer = fact.load_balancer.clone().unwrap_or_default();
    let is_balanced = !balancer.addresses.is_empty() || balancer.health_check_port != 0;
    let ingress = balancer.addresses.iter().map(|ip| json!({"ip": ip}));
    let external_ips = fact
        .external_ips
        .iter()
        .filter(|ip| !balancer.addresses.contains(ip));
    json!({
        "metadata": {"namespace": NAMESPACE, "name": fact.name},
        "spec": {
            "type": if is_balanced { "LoadBalancer" } else { "NodePort" },
            "ports": Value::from_iter(ports),
            "ipFamilies": Value::from_iter(families),
            "clusterIP": fact.cluster_ips[0],
            "clusterIPs": fact.cluster_ips,
            "externalIPs": Vec::from_iter(external_ips),
            "internalTrafficPolicy": policy(fact.internal_local),
            "externalTrafficPolicy": policy(fact.external_local),
            "sessionAffinity": if fact.affinity_seconds > 0 { "ClientIP" } else { "None" },
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": fact.affinity_seconds}},
            "loadBalancerSourceRanges": balancer.source_ranges,
            "healthCheckNodePort": balancer.health_check_port,
        },
        "status": {"loadBalancer": {"ingress": Value::from_iter(ingress)}},
    })
}

/// Returns the slice with the endpoints of one family, "IPv4" or "IPv6". A fact may have both.
pub fn slice(fact: &EndpointSliceFact, family: &str) -> Value {
    let ports = fact.ports.iter().map(|port| {
        json!({"name": port.name, "protocol": protocol(port.protocol()), "port": port.number})
    });
    let own = fact
        .endpoints
        .iter()
        .filter(|endpoint| family_of(&endpoint.address) == family);
    json!({
        "metadata": {
            "namespace": NAMESPACE, "name": format!("{}-{family}", fact.name),
            "labels": {"kubernetes.io/service-name": fact.service},
        },
        "addressType": family,
        "ports": Value::from_iter(ports),
        "endpoints": Value::from_iter(own.map(endpoint)),
    })
}

fn endpoint(fact: &ServiceEndpoint) -> Value {
    let named = |names: &[String]| Value::from_iter(names.iter().map(|name| json!({"name": name})));
    json!({
        "addresses": [fact.address],
        "nodeName": (!fact.node.is_empty()).then_some(&fact.node),
        "conditions": {"ready": fact.ready, "serving": fact.serving, "terminating": fact.terminating},
        "hints": {"forZones": named(&fact.for_zones), "forNodes": named(&fact.for_nodes)},
    })
}

fn family_of(address: &str) -> &'static str {
    if address.contains(':') {
        "IPv6"
    } else {
        "IPv4"
    }
}

fn protocol(protocol: IpProtocol) -> &'static str {
    match protocol {
        IpProtocol::Udp => "UDP",
        IpProtocol::Sctp => "SCTP",
        _ => "TCP",
    }
}
