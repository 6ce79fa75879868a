//! Finds the Service that is the destination of a `berthctl trace`, and its backends and their
//! ports. This module does no I/O.

use super::trace::{Target, TraceQuery, invalid};
use berth_domain::outcome::Refusal;
use berth_proto::v1::{IpProtocol, NamedServicePort, ServiceFact, ServiceUpdate};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// One port of a Service as a client connects to it, with the backends that can receive the
/// connection.
pub(super) struct Frontend {
    /// A description for messages, such as "Service shop/web on port 80".
    pub name: String,
    /// The addresses of the Service's ready endpoints, each with its target port.
    pub backends: BTreeSet<(IpAddr, u16)>,
    /// True if the client connects to a node port or an external address, where kube-proxy may
    /// replace its source address.
    pub is_external: bool,
}

/// Finds the Service port that the query's destination refers to, or returns `None` if the
/// destination is not a Service. `is_node` is true if the destination is a node's address, so that
/// the port may be a node port.
pub(super) fn find(
    catalog: &ServiceUpdate,
    query: &TraceQuery,
    is_node: bool,
) -> Result<Option<Frontend>, Refusal> {
    let dialled = match query.to {
        Target::Address(address) => Some(address),
        _ => None,
    };
    let lists = |texts: &[String]| {
        texts
            .iter()
            .any(|text| dialled.is_some() && text.parse().ok() == dialled)
    };
    let is_meant = |service: &ServiceFact| match &query.to {
        Target::Address(_) => lists(&service.cluster_ips) || lists(&service.external_ips),
        Target::Pod((namespace, name)) | Target::Service((namespace, name)) => {
            service.namespace == namespace.as_str() && service.name == name.as_str()
        }
    };
    let is_dialled = |service: &ServiceFact, port: &NamedServicePort| {
        let number = query.port.parse::<u32>().ok().filter(|number| *number != 0);
        let is_own = is_meant(service) && (number == Some(port.port) || port.name == query.port);
        port.protocol() == query.protocol && (is_own || is_node && number == Some(port.node_port))
    };
    // Search all Services for a matching port, because several may share an external address.
    for service in &catalog.services {
        if let Some(port) = service.ports.iter().find(|port| is_dialled(service, port)) {
            let mut backends = backends(catalog, service, port);
            backends.retain(|(backend, _)| {
                dialled.is_none_or(|address| address.is_ipv4() == backend.is_ipv4())
            });
            return Ok(Some(Frontend {
                name: format!(
                    "Service {}/{} on port {}",
                    service.namespace, service.name, port.port
                ),
                backends,
                is_external: dialled.is_some() && !lists(&service.cluster_ips),
            }));
        }
    }
    // If the Service exists but lacks this port, return an error. The exception is a node's address
    // that also serves as a load balancer's address, because its other ports belong to the node
    // itself.
    match catalog
        .services
        .iter()
        .find(|service| is_meant(service) && !is_node)
    {
        Some(service) => Err(no_such_port(service, query)),
        None => Ok(None),
    }
}

fn backends(
    catalog: &ServiceUpdate,
    service: &ServiceFact,
    port: &NamedServicePort,
) -> BTreeSet<(IpAddr, u16)> {
    let mut backends = BTreeSet::new();
    for slice in &catalog.slices {
        if slice.namespace == service.namespace
            && slice.service == service.name
            && let Some(target) = slice
                .ports
                .iter()
                .find(|slice_port| slice_port.name == port.name)
        {
            let ready = slice.endpoints.iter().filter(|endpoint| endpoint.ready);
            backends.extend(ready.filter_map(|endpoint| {
                endpoint
                    .address
                    .parse()
                    .ok()
                    .zip(u16::try_from(target.number).ok())
            }));
        }
    }
    backends
}

fn no_such_port(service: &ServiceFact, query: &TraceQuery) -> Refusal {
    let protocol = |protocol: IpProtocol| protocol.as_str_name().trim_start_matches("IP_PROTOCOL_");
    let ports = Vec::from_iter(
        service
            .ports
            .iter()
            .map(|port| format!("{}/{}", port.port, protocol(port.protocol()))),
    );
    let reason = format!(
        "Service {}/{} has no port {}/{}; give one of its own ({}), not a target port",
        service.namespace,
        service.name,
        query.port,
        protocol(query.protocol),
        ports.join(", ")
    );
    invalid("port", reason)
}
