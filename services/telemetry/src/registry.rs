//! The registry of a program's metrics, which encodes them for a Prometheus scrape.

use std::fmt;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::encoding::EncodeMetric;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry;

/// The HTTP `Content-Type` of the text that [`Registry::encode`] returns.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A program's set of metrics. Pass a clone to each component, so that it can register its own.
/// Every metric name gets the prefix "berth_".
#[derive(Clone)]
pub struct Registry {
    inner: Arc<Mutex<registry::Registry>>,
}

/// A metric's unit, which is appended to its name, as in "berth_allocate_seconds".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A plain number, which adds no suffix to the name.
    None,
    /// A duration in seconds.
    Seconds,
    /// A size in bytes.
    Bytes,
    /// A ratio from 0 to 1.
    Ratios,
}

// === impl Registry ===

impl Registry {
    /// Creates an empty registry.
    pub fn new() -> Self {
        let inner = registry::Registry::with_prefix("berth");
        let inner = Arc::new(Mutex::new(inner));
        Self { inner }
    }

    /// Returns the current values of all metrics in the OpenMetrics text format, in the order in
    /// which they were registered.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        match encode(&mut text, &self.lock()) {
            Ok(()) => text,
            // This cannot happen, because writing to a `String` never fails.
            Err(fmt::Error) => String::new(),
        }
    }

    pub(crate) fn register<M>(&self, name: &str, unit: Unit, help: &str, metric: M)
    where
        M: EncodeMetric + fmt::Debug + Send + Sync + 'static,
    {
        // Remove a final full stop from the help text, because the library appends one.
        let help = help.trim_end_matches('.');
        let mut registry = self.lock();
        match unit {
            Unit::None => registry.register(name, help, metric),
            Unit::Seconds => {
                registry.register_with_unit(name, help, registry::Unit::Seconds, metric);
            }
            Unit::Bytes => registry.register_with_unit(name, help, registry::Unit::Bytes, metric),
            Unit::Ratios => registry.register_with_unit(name, help, registry::Unit::Ratios, metric),
        }
    }

    fn lock(&self) -> MutexGuard<'_, registry::Registry> {
        self.inner.lock()
    }
}

impl Default for Registry {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Registry")
    }
}
