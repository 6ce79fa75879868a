//! Serves the operator's `/metrics` and `/healthz` endpoints.

use std::net::SocketAddr;

use axum::Router;
use axum::http::header;
use axum::routing::get;
use berth_listener::{Listener, Port, serve_http};
use berth_telemetry::{CONTENT_TYPE, Counter, CounterFamily, Gauge, GaugeFamily, Registry, Unit};

use crate::Error;

/// The operator's Prometheus metrics. Clones share the same metrics.
#[derive(Clone)]
pub struct Health {
    registry: Registry,
    leads: Gauge,
    settled: Gauge,
    objects: GaugeFamily,
    lists: CounterFamily,
    failing: GaugeFamily,
}

/// The metrics for one kind of watched Kubernetes object.
pub struct KindMetrics {
    objects: Gauge,
    lists: Counter,
}

// === impl Health ===

impl Health {
    /// Registers the metrics, each with the value zero.
    pub fn new() -> Self {
        let registry = Registry::new();
        let gauge = |name, help| registry.gauge(name, Unit::None, help);
        Self {
            leads: gauge(
                "operator_leads",
                "1 if this operator holds the Lease and reports Kubernetes objects to the servers",
            ),
            settled: gauge(
                "operator_facts_settled",
                "1 if the servers have acknowledged everything that this operator has reported",
            ),
            objects: registry.gauge_family(
                "operator_objects",
                Unit::None,
                "Kubernetes objects that the operator watches, by kind",
                &["kind"],
            ),
            lists: registry.counter_family(
                "operator_lists",
                "Full list requests to Kubernetes, by kind; more than one every few minutes means that watches keep breaking",
                &["kind"],
            ),
            failing: registry.gauge_family(
                "operator_task_failing",
                Unit::None,
                "1 if this task of the operator has failed for a minute; its log and `berthctl status` have the cause",
                &["task"],
            ),
            registry,
        }
    }

    /// Serves `/metrics` and `/healthz` on `address` in a background task. Returns the bound
    /// address, which shows the chosen port if port 0 was given.
    pub async fn serve(&self, address: SocketAddr) -> Result<SocketAddr, Error> {
        let refused = |source| Error::Listen { address, source };
        let listener = Listener::bind(address, Port::Http).await.map_err(refused)?;
        let bound = listener.address;
        let registry = self.registry.clone();
        let scrape = async move || ([(header::CONTENT_TYPE, CONTENT_TYPE)], registry.encode());
        let router = Router::new()
            .route("/metrics", get(scrape))
            // The health check always succeeds, because any fatal error makes the process exit.
            .route("/healthz", get(|| async { "ok\n" }));
        tokio::spawn(serve_http(listener, None, router, std::future::pending()));
        Ok(bound)
    }

    /// Records that this operator holds the Lease.
    pub fn set_leading(&self) {
        self.leads.set(1.0);
    }

    /// Records whether the servers have acknowledged everything that this operator has reported.
    pub fn set_settled(&self, settled: bool) {
        self.settled.set(f64::from(settled));
    }

    pub fn task_failing(&self, task: &str, is_failing: bool) {
        self.failing.with(&[task]).set(f64::from(is_failing));
    }

    /// Returns the metrics for the given kind of object.
    pub fn kind_metrics(&self, kind: &'static str) -> KindMetrics {
        KindMetrics {
            objects: self.objects.with(&[kind]),
            lists: self.lists.with(&[kind]),
        }
    }
}

// === impl Seen ===

impl KindMetrics {
    /// Sets the current number of objects of this kind.
    pub fn set_object_count(&self, objects: usize) {
        self.objects.set(objects as f64);
    }

    /// Counts one completed list of all objects of this kind.
    pub fn count_list(&self) {
        self.lists.increase();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::Health;

    /// Promise: a scrape shows who leads and what is followed, and a probe is answered.
    #[tokio::test]
    async fn a_scrape_shows_what_is_followed() {
        let health = Health::new();
        health.set_leading();
        let seen = health.kind_metrics("pods");
        seen.set_object_count(3);
        seen.count_list();
        let address = health.serve(([127, 0, 0, 1], 0).into()).await;
        let address = address.expect("a port");
        let get = async |path: &str| {
            let mut stream = TcpStream::connect(address).await.expect("connected");
            let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.expect("asked");
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.expect("answered");
            answer
        };
        let metrics = get("/metrics").await;
        for line in [
            "berth_operator_leads 1.0",
            "berth_operator_facts_settled 0.0",
            "berth_operator_objects{kind=\"pods\"} 3.0",
            "berth_operator_lists_total{kind=\"pods\"} 1",
        ] {
            assert!(metrics.contains(line), "{line} is not in {metrics}");
        }
        assert!(get("/healthz").await.starts_with("HTTP/1.1 200"));
    }
}
