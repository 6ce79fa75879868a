//! Converts EndpointSlices into reports for the nodes that translate Services. A slice that
//! kube-proxy would skip is reported as deleted.

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{EndpointSliceFact, NamedPort, ServiceEndpoint};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort};
use serde::Deserialize;

use super::service::{HEADLESS, PROXY_NAME};
use super::{Metadata, Name, Object, protocol};
use crate::terms::AddressType;

const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// The fields that Berth uses from a `discovery.k8s.io/v1` EndpointSlice.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointSlice {
    metadata: Metadata,
    #[serde(default)]
    address_type: AddressType,
    /// The slice's endpoints. This list and `ports` are optional because the API server encodes
    /// them as null when they are empty.
    endpoints: Option<Vec<Endpoint>>,
    ports: Option<Vec<EndpointPort>>,
}

impl Object for EndpointSlice {
    const KIND: &str = "endpointslices";
    const TYPE: (&str, &str) = ("discovery.k8s.io/v1", "EndpointSlice");
    const PATH: &str = "/apis/discovery.k8s.io/v1/endpointslices";
    const IS_OPTIONAL: bool = true;

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn fact(self) -> Report {
        let mut metadata = self.metadata;
        let is_skipped = !matches!(self.address_type, AddressType::IPv4 | AddressType::IPv6)
            || metadata.labels.contains_key(HEADLESS)
            || metadata.labels.contains_key(PROXY_NAME);
        let Some(service) = metadata.labels.remove(SERVICE_NAME).filter(|_| !is_skipped) else {
            return Self::gone(metadata.key(), metadata.uid);
        };
        Report::EndpointSlice(EndpointSliceFact {
            namespace: metadata.namespace,
            name: metadata.name,
            gone: false,
            service,
            ports: self.ports.into_iter().flatten().filter_map(port).collect(),
            endpoints: self
                .endpoints
                .into_iter()
                .flatten()
                .filter_map(endpoint)
                .collect(),
        })
    }

    fn gone(name: Name, _uid: String) -> Report {
        Report::EndpointSlice(EndpointSliceFact {
            namespace: name.namespace,
            name: name.name,
            gone: true,
            ..EndpointSliceFact::default()
        })
    }
}

/// Converts an endpoint port. Returns `None` if it has no number, because no connection could be
/// forwarded to it.
fn port(port: EndpointPort) -> Option<NamedPort> {
    Some(NamedPort {
        name: port.name.unwrap_or_default(),
        protocol: protocol(port.protocol.as_deref()).into(),
        number: port.port?.try_into().ok()?,
    })
}

fn endpoint(endpoint: Endpoint) -> Option<ServiceEndpoint> {
    let conditions = endpoint.conditions.unwrap_or_default();
    let hints = endpoint.hints.unwrap_or_default();
    Some(ServiceEndpoint {
        address: endpoint.addresses.into_iter().next()?,
        node: endpoint.node_name.unwrap_or_default(),
        ready: conditions.ready.unwrap_or(true),
        serving: conditions.serving.unwrap_or(true),
        terminating: conditions.terminating.unwrap_or(false),
        for_zones: hints
            .for_zones
            .into_iter()
            .flatten()
            .map(|zone| zone.name)
            .collect(),
        for_nodes: hints
            .for_nodes
            .into_iter()
            .flatten()
            .map(|node| node.name)
            .collect(),
    })
}
