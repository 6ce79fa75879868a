//! Prometheus metrics for gRPC calls: counts by method and status code, latencies, and refusals by
//! reason.

use super::authorisation::TABLE;
use berth_proto::v1::RefusalCode;
use berth_telemetry::{Counter, CounterFamily, Histogram, HistogramFamily, Registry};
use berthd_replica::status;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// The metrics for gRPC calls. There is one set per process, which all clones share.
#[derive(Clone, Debug)]
pub struct Calls {
    count: CounterFamily,
    latency: HistogramFamily,
    refusals: CounterFamily,
    /// The metrics of the most frequent methods, cached so that their calls need no lookup by
    /// label.
    hot: Arc<BTreeMap<&'static str, HotMethod>>,
}

#[derive(Debug)]
struct HotMethod {
    ok: Counter,
    latency: Histogram,
}

/// The most frequent methods. Their metric series exist from startup, while other methods get
/// theirs with their first call.
const HOT: [&str; 2] = [
    "/berth.v1.Allocator/Allocate",
    "/berth.v1.Allocator/Release",
];
/// The refusal reasons whose counters are created at startup. Prometheus only detects the first
/// refusal as an increase if the series already existed with the value zero.
const ALERTED: [&str; 6] = [
    "exhausted",
    "cooling",
    "node_full",
    "facts_missing",
    "disk_low",
    "recovering",
];
/// The label for all calls to unknown methods. They share one label so that a caller cannot create
/// unlimited metric series.
const UNKNOWN: &str = "unknown";

// === impl Calls ===

impl Calls {
    pub fn register(registry: &Registry) -> Self {
        let count = registry.counter_family("calls", "gRPC calls answered", &["method", "code"]);
        let latency = registry.latency_family(
            "call",
            "Time from receiving a gRPC call to sending its response, or to the start of its response stream",
            &["method"],
        );
        let hot = TABLE
            .iter()
            .filter(|row| HOT.contains(&row.method))
            .map(|row| {
                let label = label(row.method);
                let hot = HotMethod {
                    ok: count.with(&[label, code(Code::Ok)]),
                    latency: latency.with(&[label]),
                };
                (row.method, hot)
            });
        let refusals = registry.counter_family("refusals", "Calls refused, by reason", &["reason"]);
        for reason in ALERTED {
            refusals.with(&[reason]);
        }
        Self {
            hot: Arc::new(hot.collect()),
            refusals,
            count,
            latency,
        }
    }

    /// Records the result and the latency of a finished call. `method` is a path from the
    /// authorisation table, or `None` for an unknown method.
    pub fn record(
        &self,
        method: Option<&'static str>,
        refusal: Option<&Status>,
        elapsed: Duration,
    ) {
        let hot = method.and_then(|method| self.hot.get(method));
        match hot {
            Some(hot) => hot.latency.observe(elapsed.as_secs_f64()),
            None => self
                .latency
                .with(&[method.map_or(UNKNOWN, label)])
                .observe(elapsed.as_secs_f64()),
        }
        match (hot, refusal.map_or(Code::Ok, Status::code)) {
            (Some(hot), Code::Ok) => return hot.ok.increase(),
            (_, ended) => {
                let method = method.map_or(UNKNOWN, label);
                self.count.with(&[method, code(ended)]).increase();
            }
        }
        if refusal.is_none_or(|status| status.code() == Code::Ok) {
            return;
        }
        let reason = refusal
            .and_then(status::read)
            .map_or(RefusalCode::Unspecified, |refusal| refusal.code())
            .as_str_name()
            .trim_start_matches("REFUSAL_CODE_");
        self.refusals
            .with(&[&reason.to_ascii_lowercase()])
            .increase();
    }
}

/// Returns the metric label for a method, which is its path without the leading slash, such as
/// "berth.v1.Allocator/Allocate".
fn label(method: &'static str) -> &'static str {
    method.trim_start_matches('/')
}

/// Returns the name of a gRPC status code in snake case, as the metrics of other gRPC servers write
/// it.
fn code(code: Code) -> &'static str {
    match code {
        Code::Ok => "ok",
        Code::Cancelled => "cancelled",
        Code::Unknown => "unknown",
        Code::InvalidArgument => "invalid_argument",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::NotFound => "not_found",
        Code::AlreadyExists => "already_exists",
        Code::PermissionDenied => "permission_denied",
        Code::ResourceExhausted => "resource_exhausted",
        Code::FailedPrecondition => "failed_precondition",
        Code::Aborted => "aborted",
        Code::OutOfRange => "out_of_range",
        Code::Unimplemented => "unimplemented",
        Code::Internal => "internal",
        Code::Unavailable => "unavailable",
        Code::DataLoss => "data_loss",
        Code::Unauthenticated => "unauthenticated",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: calls are counted by method and code, refusals by reason; an unknown method makes no series of its own.
    #[test]
    fn calls_are_counted() {
        let registry = Registry::new();
        let calls = Calls::register(&registry);
        let method = Some("/berth.v1.Allocator/Allocate");
        let time = Duration::from_millis(3);
        calls.record(method, None, time);
        calls.record(
            method,
            Some(&status::refused(RefusalCode::Busy, "later")),
            time,
        );
        calls.record(None, Some(&Status::unimplemented("/x/y")), time);
        let text = registry.encode();
        for line in [
            "berth_calls_total{method=\"berth.v1.Allocator/Allocate\",code=\"ok\"} 1\n",
            "berth_calls_total{method=\"berth.v1.Allocator/Allocate\",code=\"resource_exhausted\"} 1\n",
            "berth_calls_total{method=\"unknown\",code=\"unimplemented\"} 1\n",
            "berth_call_seconds_count{method=\"berth.v1.Allocator/Allocate\"} 2\n",
            "berth_refusals_total{reason=\"busy\"} 1\n",
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
        assert!(!text.contains("/x/y"));
    }
}
