//! Logging, tracing and metrics for Berth's programs.
//!
//! This crate knows nothing of what the programs log or measure. Callers use `tracing`'s macros and
//! the types defined here, and no type from the OpenTelemetry or Prometheus libraries is exposed.

pub mod attributes;

mod filter;
pub use filter::FilterError;

mod flags;
pub use flags::LogFlags;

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
mod settings;
mod spans;
mod watched;
