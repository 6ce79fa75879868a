//! Prometheus counters, gauges and histograms, either single or in families that are distinguished
//! by labels.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::family::{Family, MetricConstructor};
use prometheus_client::metrics::{counter, gauge, histogram};

use crate::{Registry, Unit};

/// The histogram buckets for latencies, which double from 0.1 ms to 26 s. That covers both an ADD
/// served from memory and one that waits for the cloud.
pub const LATENCY_SECONDS_BUCKETS: [f64; 19] = [
    0.0001, 0.0002, 0.0004, 0.0008, 0.0016, 0.0032, 0.0064, 0.0128, 0.0256, 0.0512, 0.1024, 0.2048,
    0.4096, 0.8192, 1.6384, 3.2768, 6.5536, 13.1072, 26.2144,
];

/// A metric that only increases. The suffix "_total" is added to its name automatically. Clones
/// share the same value.
#[derive(Clone, Debug)]
pub struct Counter(counter::Counter);

/// A metric that can go up and down. Clones share the same value.
#[derive(Clone, Debug)]
pub struct Gauge(gauge::Gauge<f64, AtomicU64>);

/// A metric that records the distribution of values. Clones share the same data.
#[derive(Clone, Debug)]
pub struct Histogram(histogram::Histogram);

/// A set of counters with the same name, distinguished by their label values.
#[derive(Clone, Debug)]
pub struct CounterFamily(Labelled<counter::Counter>);

/// A set of gauges with the same name, distinguished by their label values.
#[derive(Clone, Debug)]
pub struct GaugeFamily(Labelled<gauge::Gauge<f64, AtomicU64>>);

/// A set of histograms with the same name, distinguished by their label values.
#[derive(Clone, Debug)]
pub struct HistogramFamily(Labelled<histogram::Histogram, Buckets>);

type Labels = Vec<(&'static str, String)>;

#[derive(Clone, Debug)]
struct Labelled<M, C = fn() -> M> {
    names: &'static [&'static str],
    family: Family<Labels, M, C>,
}

#[derive(Clone, Debug)]
struct Buckets(Vec<f64>);

// === impl Registry ===

impl Registry {
    /// Creates and registers a counter.
    pub fn counter(&self, name: &str, help: &str) -> Counter {
        let counter = counter::Counter::default();
        self.register(name, Unit::None, help, counter.clone());
        Counter(counter)
    }

    /// Creates and registers a gauge.
    pub fn gauge(&self, name: &str, unit: Unit, help: &str) -> Gauge {
        let gauge = gauge::Gauge::default();
        self.register(name, unit, help, gauge.clone());
        Gauge(gauge)
    }

    /// Creates and registers a histogram with these upper bounds. A final `+Inf` bucket is added
    /// automatically.
    pub fn histogram(&self, name: &str, unit: Unit, help: &str, buckets: &[f64]) -> Histogram {
        let histogram = histogram::Histogram::new(buckets.iter().copied());
        self.register(name, unit, help, histogram.clone());
        Histogram(histogram)
    }

    /// Creates and registers a family of counters with the given label names.
    pub fn counter_family(
        &self,
        name: &str,
        help: &str,
        labels: &'static [&'static str],
    ) -> CounterFamily {
        let family = Family::new_with_constructor(counter::Counter::default as fn() -> _);
        self.register(name, Unit::None, help, family.clone());
        CounterFamily(Labelled {
            names: labels,
            family,
        })
    }

    /// Creates and registers a family of gauges with the given label names.
    pub fn gauge_family(
        &self,
        name: &str,
        unit: Unit,
        help: &str,
        labels: &'static [&'static str],
    ) -> GaugeFamily {
        let family = Family::new_with_constructor(gauge::Gauge::default as fn() -> _);
        self.register(name, unit, help, family.clone());
        GaugeFamily(Labelled {
            names: labels,
            family,
        })
    }

    /// Creates and registers a family of latency histograms, measured in seconds, with the given
    /// label names.
    pub fn latency_family(
        &self,
        name: &str,
        help: &str,
        labels: &'static [&'static str],
    ) -> HistogramFamily {
        let buckets = Buckets(LATENCY_SECONDS_BUCKETS.to_vec());
        let family = Family::new_with_constructor(buckets);
        self.register(name, Unit::Seconds, help, family.clone());
        HistogramFamily(Labelled {
            names: labels,
            family,
        })
    }
}

// === impl Counter ===

impl Counter {
    /// Increments the counter by one.
    pub fn increase(&self) {
        self.0.inc();
    }

    /// Increments the counter by `amount`.
    pub fn add(&self, amount: u64) {
        self.0.inc_by(amount);
    }

    pub fn value(&self) -> u64 {
        self.0.get()
    }
}

// === impl Gauge ===

impl Gauge {
    /// Sets the gauge's value. Integers are exact up to 2^53.
    pub fn set(&self, value: f64) {
        self.0.set(value);
    }

    /// Adds `by` to the gauge's value. A negative number decreases it.
    pub fn add(&self, by: f64) {
        self.0.inc_by(by);
    }

    pub fn value(&self) -> f64 {
        self.0.get()
    }
}

// === impl Histogram ===

impl Histogram {
    /// Records one value.
    pub fn observe(&self, value: f64) {
        self.0.observe(value);
    }
}

// === impl CounterFamily ===

impl CounterFamily {
    /// Returns the counter for these label values, which are in the order of the label names.
    /// Missing values are empty. On a hot path, keep the returned counter instead of looking it up
    /// again.
    ///
    /// The values must come from a small fixed set, because each combination is stored forever.
    pub fn with(&self, values: &[&str]) -> Counter {
        Counter(self.0.with(values))
    }
}

// === impl GaugeFamily ===

impl GaugeFamily {
    /// Returns the gauge for these label values. The rules of [`CounterFamily::with`] apply.
    pub fn with(&self, values: &[&str]) -> Gauge {
        Gauge(self.0.with(values))
    }

    /// Removes all gauges from the family. Call this before setting them from a list in which some
    /// entries may have disappeared.
    pub fn clear(&self) {
        self.0.family.clear();
    }
}

// === impl HistogramFamily ===

impl HistogramFamily {
    /// Returns the histogram for these label values. The rules of [`CounterFamily::with`] apply.
    pub fn with(&self, values: &[&str]) -> Histogram {
        Histogram(self.0.with(values))
    }
}

// === impl Labelled ===

impl<M: Clone, C: MetricConstructor<M>> Labelled<M, C> {
    fn with(&self, values: &[&str]) -> M {
        let value = |at: usize| values.get(at).copied().unwrap_or_default().to_owned();
        let names = self.names.iter().enumerate();
        let labels = names.map(|(at, name)| (*name, value(at))).collect();
        self.family.get_or_create_owned(&labels)
    }
}

// === impl Buckets ===

impl MetricConstructor<histogram::Histogram> for Buckets {
    fn new_metric(&self) -> histogram::Histogram {
        histogram::Histogram::new(self.0.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use crate::{LATENCY_SECONDS_BUCKETS, Registry, Unit};

    /// Promise: names carry prefix, unit and kind; help ends in one full stop; labels tell members apart.
    #[test]
    fn the_text_is_open_metrics() {
        let registry = Registry::new();
        let binds = registry.counter("binds", "Binds applied.");
        let disk = registry.gauge("disk_free", Unit::Bytes, "Left on the disk");
        let refusals = registry.counter_family("refusals", "By code", &["code"]);
        let wait = registry.histogram("wait", Unit::Seconds, "Waited", &[0.5, 1.0]);
        binds.increase();
        binds.increase();
        binds.increase();
        disk.set(4096.0);
        disk.add(-96.0);
        refusals.with(&["busy"]).increase();
        refusals.with(&["ta\"ken"]).increase();
        wait.observe(0.7);
        assert_eq!((binds.value(), disk.value()), (3, 4000.0));
        let expected = "\
# HELP berth_binds Binds applied.
# TYPE berth_binds counter
berth_binds_total 3
# HELP berth_disk_free_bytes Left on the disk.
# TYPE berth_disk_free_bytes gauge
# UNIT berth_disk_free_bytes bytes
berth_disk_free_bytes 4000.0
";
        let text = registry.encode();
        assert!(text.starts_with(expected), "{text}");
        for line in [
            "berth_refusals_total{code=\"busy\"} 1\n",
            "berth_refusals_total{code=\"ta\\\"ken\"} 1\n",
            "berth_wait_seconds_bucket{le=\"0.5\"} 0\n",
            "berth_wait_seconds_bucket{le=\"1.0\"} 1\n",
            "berth_wait_seconds_count 1\n",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
        assert!(text.ends_with("# EOF\n"));
    }

    /// Promise: a family of latencies has the common scale, and a cleared family of gauges shows nothing.
    #[test]
    fn families_share_their_scale() {
        let registry = Registry::new();
        let calls = registry.latency_family("call", "Answered", &["method", "code"]);
        calls.with(&["Allocate", "ok"]).observe(0.003);
        let states = registry.gauge_family("addresses", Unit::None, "By state", &["state"]);
        states.with(&["free"]).set(7.0);
        let text = registry.encode();
        let buckets = text.matches("berth_call_seconds_bucket").count();
        assert_eq!(buckets, LATENCY_SECONDS_BUCKETS.len() + 1);
        assert!(text.contains("berth_addresses{state=\"free\"} 7.0\n"));
        states.clear();
        assert!(!registry.encode().contains("state=\"free\""));
    }
}
