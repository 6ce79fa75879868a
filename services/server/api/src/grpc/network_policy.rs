//! The gRPC service for NetworkPolicies. The nodes' calls run on the dedicated policy thread, and
//! administrators' calls on the query threads.

use super::allocator::require_own_node;
use super::decode::{self, Decoded, name, optional_name};
use super::network::Closing;
use super::split_request;
use berth_domain::id::{ClusterName, Namespace, NodeName, PodName};
use berth_proto::v1::*;
use berthd_replica::failure::Failure;
use berthd_watch::network_policy::{NetworkPolicies, Target, TraceQuery};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tonic::{Request, Response, Status};

/// The gRPC path of the stream from which nodes get their NetworkPolicy rules.
pub const WATCH_POLICIES: &str = "/berth.v1.NetworkPolicies/Watch";
pub(super) const REPORT_POLICIES: &str = "/berth.v1.NetworkPolicies/Report";

/// The maximum number of denied connections accepted from one report. The same limit applies to
/// pods whose policies are not enforced. It is documented in network_policy.proto.
const ENTRIES_MAX: usize = 200;
/// The length at which a text from a node's report is truncated. It becomes part of a Kubernetes
/// event's message, which is limited to 1,024 bytes.
const TEXT_BYTES_MAX: usize = 600;
/// The length at which the protocol name of a denied connection is truncated.
const PROTOCOL_BYTES_MAX: usize = 16;

/// Implements the gRPC service `berth.v1.NetworkPolicies`. Its calls only succeed on the leader.
#[derive(Clone)]
pub struct NetworkPoliciesService(pub NetworkPolicies);

#[tonic::async_trait]
impl network_policies_server::NetworkPolicies for NetworkPoliciesService {
    type WatchStream = BoxStream<'static, Result<PolicyUpdate, Status>>;

    async fn watch(
        &self,
        mut request: Request<WatchPoliciesRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let closing = Closing::of(&mut request)?;
        let (caller, request) = split_request(request)?;
        let node = name("node", &request.node, NodeName::parse_lenient).map_err(Failure::from)?;
        require_own_node(&caller, &node)?;
        let node = node.to_string();
        let watcher = self
            .0
            .watch(WatchPoliciesRequest { node, ..request })
            .await?;
        let batches = stream::try_unfold((watcher, closing), |(mut watcher, mut closing)| async {
            let updates = tokio::select! {
                updates = watcher.next() => updates,
                failure = closing.closed() => Err(failure),
            };
            Ok::<_, Status>(Some((stream::iter(updates?).map(Ok), (watcher, closing))))
        });
        Ok(Response::new(batches.try_flatten().boxed()))
    }

    async fn report(
        &self,
        request: Request<PolicyReport>,
    ) -> Result<Response<PolicyReportResponse>, Status> {
        let (caller, report) = split_request(request)?;
        let node = name("node", &report.node, NodeName::parse_lenient).map_err(Failure::from)?;
        require_own_node(&caller, &node)?;
        self.0.report(sanitise_report(report, &node)).await?;
        Ok(Response::new(PolicyReportResponse {}))
    }

    async fn trace(
        &self,
        request: Request<TraceRequest>,
    ) -> Result<Response<TraceResponse>, Status> {
        let query = query(split_request(request)?.1).map_err(Failure::from)?;
        Ok(Response::new(self.0.trace(query).await?))
    }

    async fn list_denials(
        &self,
        request: Request<ListDenialsRequest>,
    ) -> Result<Response<ListDenialsResponse>, Status> {
        let filter = filter(split_request(request)?.1).map_err(Failure::from)?;
        Ok(Response::new(self.0.denials(&filter).await?))
    }
}

/// Validates and truncates a node's report. Invalid entries are dropped, so that one of them does
/// not cause the whole report to be lost.
fn sanitise_report(report: PolicyReport, node: &NodeName) -> PolicyReport {
    let denial = |denial: Denial| {
        let address = |text| Some(decode::address("denial", text).ok()?.to_string());
        Some(Denial {
            source: address(&denial.source)?,
            destination: address(&denial.destination)?,
            protocol: printable(&denial.protocol, PROTOCOL_BYTES_MAX),
            ..denial
        })
    };
    let unenforced = |entry: UnenforcedPod| {
        let pod = entry.pod?;
        Namespace::new(&pod.namespace)
            .ok()
            .zip(PodName::new(&pod.name).ok())?;
        Some(UnenforcedPod {
            pod: Some(PolicyPod {
                uid: String::new(),
                ..pod
            }),
            reason: printable(&entry.reason, TEXT_BYTES_MAX),
        })
    };
    PolicyReport {
        node: node.to_string(),
        mode: report.mode,
        applied_serial: report.applied_serial,
        denials: report
            .denials
            .into_iter()
            .take(ENTRIES_MAX)
            .filter_map(denial)
            .collect(),
        unenforced: report
            .unenforced
            .into_iter()
            .take(ENTRIES_MAX)
            .filter_map(unenforced)
            .collect(),
        error: printable(&report.error, TEXT_BYTES_MAX),
    }
}

/// Truncates a text from a node and replaces its control characters, because it will be shown on
/// terminals and in events.
fn printable(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].replace(char::is_control, " ")
}

fn query(request: TraceRequest) -> Decoded<TraceQuery> {
    let protocol = match IpProtocol::try_from(request.protocol) {
        Ok(IpProtocol::Unspecified) => IpProtocol::Tcp,
        Ok(protocol) => protocol,
        Err(_) => return Err(decode::invalid("protocol", "is not TCP, UDP or SCTP")),
    };
    Ok(TraceQuery {
        cluster: optional_name("cluster", &request.cluster, ClusterName::new)?,
        from: target("from", request.from.trim())?,
        to: service(request.to.trim()).unwrap_or_else(|| target("to", request.to.trim()))?,
        protocol,
        port: request.port.trim().to_owned(),
    })
}

/// Parses a reference to a Service. Returns `None` if the text is not such a reference.
fn service(text: &str) -> Option<Decoded<Target>> {
    let (namespace, service) = berth_conventions::input::parse_service(text)?;
    let namespace = name("to", &namespace, Namespace::new);
    Some(namespace.and_then(|namespace| {
        Ok(Target::Service((
            namespace,
            name("to", &service, PodName::new)?,
        )))
    }))
}

fn target(field: &'static str, text: &str) -> Decoded<Target> {
    if let Ok(address) = decode::address(field, text) {
        return Ok(Target::Address(address));
    }
    let parts = text
        .split_once('/')
        .filter(|(namespace, pod)| !namespace.is_empty() && !pod.is_empty());
    let (namespace, pod) = parts.ok_or_else(|| {
        decode::invalid(
            field,
            format_args!("{text:?} is neither NAMESPACE/POD nor an address"),
        )
    })?;
    Ok(Target::Pod((
        name(field, namespace, Namespace::new)?,
        name(field, pod, PodName::new)?,
    )))
}

fn filter(request: ListDenialsRequest) -> Decoded<ListDenialsRequest> {
    if request.namespace.is_empty() && !request.pod.is_empty() {
        return Err(decode::invalid(
            "pod",
            "requires a namespace; specify the pod as NAMESPACE/POD",
        ));
    }
    let node = optional_name("node", &request.node, NodeName::parse_lenient)?;
    Ok(ListDenialsRequest {
        node: node.map(|name| name.to_string()).unwrap_or_default(),
        ..request
    })
}
