//! Answers load balancers' health checks in place of kube-proxy: on port 10256 for the node, and on
//! the health-check port of each Service with `externalTrafficPolicy: Local`.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use berth_conventions::reason::Reason;
use berth_datapath::Problem;
use berth_datapath::services::is_kube_proxy_listening;
use berth_listener::{Listener, Port, serve_http};
use berth_proto::json::rfc3339;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use crate::runner::{Cause, Reconciler};

/// The port on which kube-proxy reports the health of the node.
const NODE_HEALTH_PORT: u16 = 10256;
/// While the agent listens on a Service's health-check port, it checks this often whether
/// kube-proxy is starting. The agent must then free the port quickly, because kube-proxy binds it
/// right after its first sync. If the port is still taken, kube-proxy retries only when a Service
/// changes.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The header from which some load balancers read a node's weight.
const WEIGHT_HEADER: &str = "x-load-balancing-endpoint-weight";

/// The data from which the responses to load balancers' health checks are built.
#[derive(Clone, Debug)]
pub struct Health {
    /// False if the last write of the Service table failed.
    pub is_current: bool,
    pub checked_at: SystemTime,
    pub is_node_being_deleted: bool,
    /// Maps each health-check port to a pair: the Service's `NAMESPACE/NAME`, and the number of the
    /// Service's ready endpoints on this node.
    pub checks: BTreeMap<u16, (Arc<str>, usize)>,
}

/// The current data for health-check responses, or `None` while the agent does not replace
/// kube-proxy.
pub type SharedHealth = watch::Sender<Option<Health>>;

/// Creates the reconciler that opens and closes the health-check ports. While kube-proxy runs, the
/// agent closes all these ports so that kube-proxy can bind them.
pub fn reconciler(health: &'static SharedHealth) -> Reconciler {
    // Dropping a port's sender stops its server.
    let mut servers = BTreeMap::<u16, oneshot::Sender<()>>::new();
    let reconciler = Reconciler::new("answer load balancers' health checks", move |round| {
        let mut ports = Vec::new();
        if let Some(health) = &*health.borrow() {
            ports.extend(health.checks.keys().copied().chain([NODE_HEALTH_PORT]));
        }
        if !ports.is_empty() && is_kube_proxy_listening() {
            ports.clear();
        }
        // Poll quickly only if a Service's health-check port is open. The node's own health port
        // needs no polling. This reconciler also runs after each round of the Service table's
        // reconciler, and that is often enough.
        round.interval = (ports.len() > 1).then_some(LOOK_EVERY);
        ports.sort_unstable();
        servers.retain(|port, _| ports.binary_search(port).is_ok());
        ports.retain(|port| !servers.contains_key(port));
        round.problems.clear();
        for port in ports {
            match Handle::current().block_on(listen(port, health)) {
                Ok(stop) => drop(servers.insert(port, stop)),
                Err(error) if round.problems.is_empty() => {
                    round.problems.push(problem(port, &error))
                }
                Err(_) => {}
            }
        }
        Ok(())
    });
    reconciler.on(Cause::Signal, health.subscribe())
}

fn problem(port: u16, error: &io::Error) -> Problem {
    let message = format!(
        "the agent cannot answer load balancers' health checks on TCP port {port}: {error}; stop the program that \
         `ss -ltnp sport = {port}` shows on the node"
    );
    Problem::new(Reason::HealthPortUnavailable, message)
}

/// Starts the server for one port. It runs until the returned sender is dropped.
async fn listen(port: u16, health: &'static SharedHealth) -> io::Result<oneshot::Sender<()>> {
    let address = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port);
    let listener = Listener::bind(address, Port::Http).await?;
    let answer = move |build: fn(&Health, u16) -> Option<Response>| {
        let response = health
            .borrow()
            .as_ref()
            .and_then(|health| build(health, port));
        response.unwrap_or_else(|| StatusCode::SERVICE_UNAVAILABLE.into_response())
    };
    let router = if port == NODE_HEALTH_PORT {
        Router::new()
            .route(
                "/healthz",
                get(async move || answer(|health, _| Some(health.answer_for_node(true)))),
            )
            .route(
                "/livez",
                get(async move || answer(|health, _| Some(health.answer_for_node(false)))),
            )
    } else {
        Router::new().fallback(async move || answer(Health::answer_for_service))
    };
    let (stop, stopped) = oneshot::channel();
    tokio::spawn(serve_http(listener, None, router, async {
        drop(stopped.await)
    }));
    Ok(stop)
}

impl Health {
    /// Builds the answer on the node's health port. If `considers_deletion` is true, a node that is
    /// being deleted counts as unhealthy, so that load balancers drain its connections.
    fn answer_for_node(&self, considers_deletion: bool) -> Response {
        let is_eligible = !(considers_deletion && self.is_node_being_deleted);
        let mut body = json!({
            "lastUpdated": timestamp(self.checked_at),
            "currentTime": timestamp(SystemTime::now()),
            "healthy": self.is_current,
        });
        if considers_deletion {
            body["nodeEligible"] = is_eligible.into();
        }
        respond(self.is_current && is_eligible, &body)
    }

    fn answer_for_service(&self, port: u16) -> Option<Response> {
        let (full_name, local_endpoints) = self.checks.get(&port)?;
        let (namespace, name) = full_name.split_once('/')?;
        let body = json!({
            "service": {"namespace": namespace, "name": name},
            "localEndpoints": local_endpoints,
            "serviceProxyHealthy": self.is_current,
        });
        let mut response = respond(self.is_current && *local_endpoints > 0, &body);
        response
            .headers_mut()
            .insert(WEIGHT_HEADER, (*local_endpoints).into());
        Some(response)
    }
}

fn timestamp(time: SystemTime) -> String {
    rfc3339(
        time.duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis() as u64,
    )
}

fn respond(is_healthy: bool, body: &Value) -> Response {
    let status = if is_healthy {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    // Indent the JSON as kube-proxy does, because scripts search it for `"localEndpoints": 1`.
    (
        status,
        [(header::CONTENT_TYPE, "application/json")],
        format!("{body:#}"),
    )
        .into_response()
}
