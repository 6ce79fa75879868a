//! Reads and writes the W3C Trace Context header "traceparent", which carries a call's trace from
//! one process to the next.

use std::collections::HashMap;

use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

const HEADER: &str = "traceparent";

/// A span in another process, which becomes the parent of a local span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanParent {
    /// The ID of the trace. Never all zeros.
    pub trace_id: [u8; 16],
    /// The ID of the remote span. Never all zeros.
    pub span_id: [u8; 8],
    /// True if the caller is recording this trace.
    pub sampled: bool,
}

/// Parses a `traceparent` header ("00-<32 hex>-<16 hex>-<2 hex>").
///
/// Returns `None` for values that the W3C recommendation (§3.2) says to ignore: wrong lengths,
/// upper case, zero IDs, or version ff. If the header has a newer version than 00, only the fields
/// that we know are read.
pub fn remote_parent(traceparent: &str) -> Option<SpanParent> {
    let headers = HashMap::from([(HEADER.to_owned(), traceparent.to_owned())]);
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
    let remote = context.span().span_context().clone();
    // The library pads an ID that is too short, but such a header must be ignored.
    let ids = format!("-{}-{}-", remote.trace_id(), remote.span_id());
    (remote.is_valid() && traceparent.contains(&ids)).then(|| SpanParent {
        trace_id: remote.trace_id().to_bytes(),
        span_id: remote.span_id().to_bytes(),
        sampled: remote.is_sampled(),
    })
}

/// Returns the `traceparent` header to send with a call from the current span, or `None` if there
/// is no such span.
pub fn traceparent_of_current_span() -> Option<String> {
    let mut headers = HashMap::<String, String>::new();
    TraceContextPropagator::new().inject_context(&Span::current().context(), &mut headers);
    headers.remove(HEADER)
}

// === impl SpanParent ===

impl SpanParent {
    /// Makes `span` a child of this remote span. Call it before `span` is entered. It does nothing
    /// if spans are not exported.
    pub fn adopt(&self, span: &Span) {
        let flags = TraceFlags::default().with_sampled(self.sampled);
        let trace_id = TraceId::from_bytes(self.trace_id);
        let span_id = SpanId::from_bytes(self.span_id);
        let remote = SpanContext::new(trace_id, span_id, flags, true, TraceState::NONE);
        let context = Context::new().with_remote_span_context(remote);
        if let Err(reason) = span.set_parent(context) {
            tracing::trace!(%reason, "the span keeps its own trace");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::remote_parent;

    const GOOD: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    /// Promise: the W3C example is read; a newer version's known part too.
    #[test]
    fn a_traceparent_is_read() {
        let parent = remote_parent(GOOD).unwrap();
        assert_eq!((parent.trace_id[0], parent.trace_id[15]), (0x0a, 0x9c));
        assert_eq!((parent.span_id[0], parent.span_id[7]), (0xb7, 0x31));
        assert!(parent.sampled);
        assert!(!remote_parent(&GOOD.replace("-01", "-00")).unwrap().sampled);
        let newer = format!("{}-more", GOOD.replace("00-0af", "01-0af"));
        assert_eq!(remote_parent(&newer), Some(parent));
    }

    /// Promise: what the recommendation tells us to ignore is ignored, and nothing panics.
    #[test]
    fn a_bad_traceparent_is_ignored() {
        let zeros = "0".repeat(32);
        let bad = [
            String::new(),
            "00".into(),
            GOOD.to_uppercase(),
            GOOD.replace("00-0af", "ff-0af"),
            GOOD.replace("0af7651916cd43dd8448eb211c80319c", &zeros),
            GOOD.replace("b7ad6b7169203331", &zeros[..16]),
            GOOD.replace("b7ad", "b7a"),
            format!("{GOOD}-more"),
            GOOD.replace("0af7", "é7"),
        ];
        for text in bad {
            assert_eq!(remote_parent(&text), None, "{text}");
        }
    }
}
