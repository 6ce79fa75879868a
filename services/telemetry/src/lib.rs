//! What a program says of itself: log lines, traces, metrics.
//!
//! Knows nothing of what is told. Callers use `tracing`'s macros and the types here; no name of OpenTelemetry's or of
//! Prometheus' libraries leaves this crate.

pub mod attributes;

mod filter;
pub use filter::FilterError;

mod start;
pub use start::{Error, Format, Guard, Options, init};

mod trace_context;
pub use trace_context::{SpanParent, remote_parent, traceparent_of_current_span};

mod registry;
pub use registry::{CONTENT_TYPE, Registry, Unit};

mod metric;
pub use metric::{
    Counter, CounterFamily, Gauge, GaugeFamily, Histogram, HistogramFamily, LATENCY_SECONDS_BUCKETS,
};

mod collector;
mod environment;
mod spans;
mod watched;
