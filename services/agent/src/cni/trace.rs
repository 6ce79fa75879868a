//! Creates trace spans for the CNI plugin's calls, as children of the plugin's trace, and labels
//! them with the pod.

use berth_proto::v1::PodIdentity;
use berth_telemetry::attributes::{self, Pod};
use berth_telemetry::remote_parent;
use tonic::{Request, Status};
use tracing::{Span, debug_span};

pub const HEADER: &str = "traceparent";

/// Creates the server span of one gRPC call. The span is at debug level, so it is normally disabled
/// unless traces are exported.
pub fn call<Q>(path: &'static str, request: &Request<Q>, node: &str) -> Span {
    let span = debug_span!(
        "call",
        otel.name = attributes::rpc_name(path),
        otel.kind = "server"
    );
    let traceparent = request.metadata().get(HEADER);
    if let Some(parent) = traceparent.and_then(|value| remote_parent(value.to_str().ok()?)) {
        parent.adopt(&span);
    }
    attributes::rpc(&span, path);
    attributes::node(&span, node);
    span
}

pub fn describe_pod(span: &Span, pod: Option<&PodIdentity>) {
    if let Some(pod) = pod {
        let pod = Pod {
            namespace: &pod.namespace,
            name: &pod.name,
            uid: &pod.uid,
        };
        attributes::pod(span, pod);
    }
}

/// Records the call's outcome on the span, and returns that outcome unchanged.
pub fn record_outcome<T>(span: &Span, answer: Result<T, Status>) -> Result<T, Status> {
    attributes::rpc_ended(span, answer.as_ref().err());
    answer
}
