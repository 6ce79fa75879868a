//! Connects a call to its caller's distributed trace, using the `traceparent` header of W3C Trace
//! Context.

use super::principal::Caller;
use berth_domain::row::Allocation;
use berth_proto::v1::AllocateRequest;
use berth_telemetry::attributes::{self, Pod};
use berth_telemetry::{SpanParent, remote_parent};
use berthd_replica::spans;
use http::HeaderMap;
use tracing::Span;

/// The header in which CNI plugins and agents pass on their `TRACEPARENT`.
const HEADER: &str = "traceparent";

/// Returns the caller's span from the `traceparent` header. Returns `None` if the header is missing
/// or malformed.
pub(crate) fn parent(headers: &HeaderMap) -> Option<SpanParent> {
    remote_parent(headers.get(HEADER)?.to_str().ok()?)
}

/// Creates the tracing span for one call. Its child spans cover the work down to the raft commit.
pub(crate) fn span(method: &'static str, caller: &Caller, parent: Option<&SpanParent>) -> Span {
    let span = spans::call(method, &caller.principal);
    if let Some(parent) = parent
        && !span.is_disabled()
    {
        parent.adopt(&span);
    }
    attributes::rpc(&span, method);
    span
}

/// Records the ADD's pod, container and node as attributes of the call's span.
pub(super) fn describe_add(span: &Span, request: &AllocateRequest) {
    if let Some(pod) = &request.pod {
        let pod = Pod {
            namespace: &pod.namespace,
            name: &pod.name,
            uid: &pod.uid,
        };
        attributes::pod(span, pod);
    }
    if let Some(key) = &request.attachment {
        attributes::container(span, &key.container_id);
    }
    attributes::node(span, &request.node);
}

/// Records the pod and the addresses of a DEL as attributes of its span. They come from the
/// allocation, because a DEL only names the sandbox.
pub(super) fn describe_del(span: &Span, allocation: &Allocation) {
    let pod = Pod {
        namespace: allocation.pod.namespace.as_str(),
        name: allocation.pod.name.as_str(),
        uid: allocation.pod.uid.as_str(),
    };
    attributes::pod(span, pod);
    attributes::addresses(span, &allocation.addresses);
}
