//! Which trace a request belongs to: `traceparent` of W3C Trace Context.

use super::principal::Caller;
use berth_domain::row::Allocation;
use berth_proto::v1::AllocateRequest;
use berth_telemetry::attributes::{self, Pod};
use berth_telemetry::{SpanParent, remote_parent};
use berthd_replica::spans;
use http::HeaderMap;
use tracing::Span;

/// The header in which CNI shims and agents pass on their own `TRACEPARENT`.
const HEADER: &str = "traceparent";

/// The caller's span, if it named one that is well-formed; a malformed one is as good as none.
pub(crate) fn parent(headers: &HeaderMap) -> Option<SpanParent> {
    remote_parent(headers.get(HEADER)?.to_str().ok()?)
}

/// One request's span; its children go down to the raft commit.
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

/// Names the pod, its sandbox and its node in the call's span.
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

/// A DEL names only a sandbox, so its pod is that of the allocation.
pub(super) fn describe_del(span: &Span, allocation: &Allocation) {
    let pod = Pod {
        namespace: allocation.pod.namespace.as_str(),
        name: allocation.pod.name.as_str(),
        uid: allocation.pod.uid.as_str(),
    };
    attributes::pod(span, pod);
    attributes::addresses(span, &allocation.addresses);
}
