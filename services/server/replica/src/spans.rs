//! The tracing spans of a request. `call` contains `node.add`, which contains `vswitch.grant` and
//! `journal.commit`.
//!
//! All spans are at debug level, and the trace exporter records every level. If there is no
//! exporter and the log level is info, no span is created, so the spans cost nothing. A span is
//! only created below an enabled parent, so the server's background work starts no traces.

use crate::failure::Failure;
use berth_domain::id::{NodeName, Principal, VSwitchName};
use tracing::Span;
use tracing::field::Empty;

/// Creates the span for one gRPC call, from its arrival to its response. A trace shows it under the
/// method's name.
pub fn call(method: &'static str, principal: &Principal) -> Span {
    tracing::debug_span!(
        "call",
        otel.name = method.trim_start_matches('/'),
        otel.kind = "server",
        method,
        %principal
    )
}

/// Creates the span for the time that an ADD spends in the actor that manages its node's addresses,
/// including any waiting.
pub fn add(parent: &Span, node: &NodeName) -> Span {
    child_span(
        parent,
        || tracing::debug_span!(parent: parent, "node.add", %node, found = Empty, failure = Empty),
    )
}

/// Records on an ADD's span where its addresses came from:
/// - "given": the pod already had them, or requested them
/// - "ahead": they were allocated in advance, with another interface of the pod
/// - "promised": they were free addresses of the vSwitch
/// - "warm": they were pre-allocated to the node
/// - "lent": the node's agent proposed them
pub fn record_address_origin(add: &Span, origin: &'static str) {
    add.record("found", origin);
}

/// Records on an ADD's span why the ADD failed.
pub fn record_failure(add: &Span, failure: &Failure) {
    if !add.is_disabled() {
        add.record("failure", failure.to_string());
    }
}

/// Creates the span for the time that an ADD waits for addresses from the vSwitch's IP allocator.
pub fn grant(parent: &Span, vswitch: &VSwitchName) -> Span {
    child_span(
        parent,
        || tracing::debug_span!(parent: parent, "vswitch.grant", %vswitch),
    )
}

/// Creates the span for a command, from entering the journal's queue until it is committed and
/// applied on this replica.
pub fn commit(parent: &Span) -> Span {
    child_span(parent, || {
        tracing::debug_span!(
            parent: parent,
            "journal.commit",
            batch = Empty,
            commands = Empty,
            index = Empty
        )
    })
}

/// Records on a command's span which batch it was packed into, and how many commands that batch
/// has.
pub(crate) fn record_batch(commit: &Span, batch: u64, commands: usize) {
    if !commit.is_disabled() {
        commit.record("batch", signed(batch));
        // The cast is lossless, because a `usize` always fits in a `u64`.
        commit.record("commands", signed(commands as u64));
    }
}

/// Records on a command's span the raft log index of its entry.
pub(crate) fn record_log_index(commit: &Span, index: u64) {
    if !commit.is_disabled() {
        commit.record("index", signed(index));
    }
}

fn child_span(parent: &Span, make: impl FnOnce() -> Span) -> Span {
    if parent.is_disabled() {
        Span::none()
    } else {
        make()
    }
}

/// Converts a number to `i64`, because OpenTelemetry's integers are signed. None of our values
/// comes near the limit.
fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
