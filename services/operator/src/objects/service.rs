//! Converts Services into reports for the nodes that translate them.
//!
//! A Service that kube-proxy would skip is reported as deleted, not just ignored. Its type may have
//! changed, so the servers may still have an earlier report of it.

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{LoadBalancerFact, NamedServicePort, ServiceFact};
use serde::Deserialize;

use super::{Metadata, Name, Object, protocol};
use crate::terms::{IpMode, SessionAffinity, TrafficPolicy};

/// The label on a Service and its EndpointSlices that assigns them to a proxy other than
/// kube-proxy.
pub(super) const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";
/// The label that makes kube-proxy skip a Service or an EndpointSlice, even one with a cluster IP.
pub(super) const HEADLESS: &str = "service.kubernetes.io/headless";
/// Kubernetes' default timeout for `ClientIP` session affinity, which is three hours.
const AFFINITY_SECONDS: u32 = 10_800;

/// The fields that Berth uses from a `v1` Service.
#[derive(Clone, Debug, Deserialize)]
pub struct Service {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    /// The Service's cluster IPs. The list is `["None"]` for a headless Service, and empty for an
    /// ExternalName Service.
    #[serde(rename = "clusterIPs")]
    cluster_ips: Vec<String>,
    #[serde(rename = "externalIPs")]
    external_ips: Vec<String>,
    ports: Vec<Port>,
    session_affinity: SessionAffinity,
    session_affinity_config: AffinityConfig,
    internal_traffic_policy: TrafficPolicy,
    external_traffic_policy: TrafficPolicy,
    load_balancer_source_ranges: Vec<String>,
    health_check_node_port: u32,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Port {
    name: String,
    protocol: Option<String>,
    port: u32,
    node_port: u32,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct AffinityConfig {
    #[serde(rename = "clientIP")]
    client_ip: ClientIp,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ClientIp {
    timeout_seconds: Option<u32>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    load_balancer: LoadBalancer,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct LoadBalancer {
    ingress: Vec<Ingress>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Ingress {
    /// The load balancer's IP address. Empty if it has only a host name.
    ip: String,
    ip_mode: IpMode,
}

impl Object for Service {
    const KIND: &str = "services";
    const TYPE: (&str, &str) = ("v1", "Service");
    const PATH: &str = "/api/v1/services";
    const IS_OPTIONAL: bool = true;

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn fact(self) -> Report {
        let metadata = self.metadata;
        let spec = self.spec;
        let has_address = spec.cluster_ips.first().is_some_and(|ip| ip != "None");
        let labels = &metadata.labels;
        if !has_address || labels.contains_key(PROXY_NAME) || labels.contains_key(HEADLESS) {
            return Self::gone(metadata.key(), metadata.uid);
        }
        // Skip load balancers with the IP mode `Proxy`. They do more than forward packets, so
        // connections must actually go through them.
        let balancers = { self.status.load_balancer.ingress.into_iter() }
            .filter(|ingress| !ingress.ip.is_empty() && ingress.ip_mode != IpMode::Proxy)
            .map(|ingress| ingress.ip);
        let load_balancer = LoadBalancerFact {
            addresses: balancers.collect(),
            source_ranges: spec.load_balancer_source_ranges,
            health_check_port: spec.health_check_node_port,
        };
        let timeout = spec.session_affinity_config.client_ip.timeout_seconds;
        Report::Service(ServiceFact {
            namespace: metadata.namespace,
            name: metadata.name,
            gone: false,
            cluster_ips: spec.cluster_ips,
            external_ips: [spec.external_ips, load_balancer.addresses.clone()].concat(),
            ports: spec.ports.into_iter().map(Port::fact).collect(),
            affinity_seconds: match spec.session_affinity {
                SessionAffinity::ClientIp => timeout.unwrap_or(AFFINITY_SECONDS),
                SessionAffinity::Other => 0,
            },
            internal_local: spec.internal_traffic_policy == TrafficPolicy::Local,
            external_local: spec.external_traffic_policy == TrafficPolicy::Local,
            load_balancer: Some(load_balancer),
        })
    }

    fn gone(name: Name, _uid: String) -> Report {
        Report::Service(ServiceFact {
            namespace: name.namespace,
            name: name.name,
            gone: true,
            ..ServiceFact::default()
        })
    }
}

impl Port {
    fn fact(self) -> NamedServicePort {
        NamedServicePort {
            name: self.name,
            protocol: protocol(self.protocol.as_deref()).into(),
            port: self.port,
            node_port: self.node_port,
        }
    }
}
