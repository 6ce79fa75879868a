//! Sets span attributes according to OpenTelemetry's conventions for gRPC and Kubernetes. They are
//! exported to the trace collector, but do not appear in log lines.

use std::fmt::Display;

use opentelemetry::trace::Status;
use tonic::Code;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Identifies the pod that a traced call is about.
#[derive(Clone, Copy, Debug)]
pub struct Pod<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
    pub uid: &'a str,
}

/// Sets the gRPC service and method attributes from a method path such as
/// "/berth.v1.Allocator/Allocate".
pub fn rpc(span: &Span, path: &str) {
    let (service, method) = rpc_name(path).split_once('/').unwrap_or_default();
    set(span, "rpc.system", "grpc");
    set(span, "rpc.service", service);
    set(span, "rpc.method", method);
}

/// Returns the span name for a gRPC method path, to be used in the span's `otel.name` field.
pub fn rpc_name(path: &str) -> &str {
    path.trim_start_matches('/')
}

/// Records a call's gRPC status code, and marks the span as an error if the call failed.
pub fn rpc_ended(span: &Span, refusal: Option<&tonic::Status>) {
    if span.is_disabled() {
        return;
    }
    let code = refusal.map_or(Code::Ok, tonic::Status::code);
    span.set_attribute("rpc.grpc.status_code", i64::from(i32::from(code)));
    if let Some(refusal) = refusal {
        span.set_status(Status::error(refusal.message().to_owned()));
    }
}

pub fn pod(span: &Span, pod: Pod<'_>) {
    set(span, "k8s.namespace.name", pod.namespace);
    set(span, "k8s.pod.name", pod.name);
    set(span, "k8s.pod.uid", pod.uid);
}

pub fn node(span: &Span, name: &str) {
    set(span, "k8s.node.name", name);
}

/// Sets the span's container ID attribute to the ID of the pod's sandbox.
pub fn container(span: &Span, id: &str) {
    set(span, "container.id", id);
}

/// Sets the span's attributes for the pod's first two addresses. The first one is the pod IP, as in
/// the pod's status.
pub fn addresses(span: &Span, addresses: impl IntoIterator<Item: Display>) {
    if span.is_disabled() {
        return;
    }
    for (key, address) in ["k8s.pod.ip", "berth.pod.second_ip"]
        .into_iter()
        .zip(addresses)
    {
        span.set_attribute(key, address.to_string());
    }
}

fn set(span: &Span, key: &'static str, value: &str) {
    if !span.is_disabled() && !value.is_empty() {
        span.set_attribute(key, value.to_owned());
    }
}
