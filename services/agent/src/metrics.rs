//! Serves the agent's Prometheus metrics at /metrics. On a loopback address, any client may read
//! them. On other addresses, the client needs a certificate from the same CA as the node's
//! certificate.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::http::header;
use axum::routing::get;
use berth_client::Certificates;
use berth_conventions::reason::Reason;
use berth_datapath::source_routes;
use berth_datapath::{Denials, Problem};
use berth_listener::{Acceptor, Listener, Port, serve_http};
use berth_telemetry::{
    CONTENT_TYPE, CounterFamily, Gauge, GaugeFamily, HistogramFamily, Registry, Unit,
};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::features::Parts;
use crate::features::bgp;
use crate::features::health::is_note;
use crate::watch::Resource;
use parking_lot::Mutex;

/// The pause between attempts to listen on the metrics port.
const PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub enum Outcome {
    /// The servers handled the call.
    Ok,
    /// The agent handled the call by itself, and reports it to the servers later.
    Alone,
    /// The call failed, and the plugin received an error.
    Refused,
}

#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    calls: CounterFamily,
    seconds: HistogramFamily,
    session: Gauge,
    warm: Gauge,
    waiting: Gauge,
    certificate: Gauge,
    problems: Gauge,
    failing: GaugeFamily,
    ages: GaugeFamily,
    denied: CounterFamily,
    policy_errors: Gauge,
    datapath_v2: Gauge,
    datapath_v2_paused: Gauge,
    map_errors: CounterFamily,
    fast_path: CounterFamily,
    bgp_up: GaugeFamily,
    bgp_prefixes: GaugeFamily,
    /// The fast path's packet counters as of the last scrape, from which the increase is computed.
    verdicts: Mutex<BTreeMap<&'static str, u64>>,
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

impl Outcome {
    /// Classifies the result of a CNI call. `is_alone` must return true for a response that the
    /// agent produced without the servers.
    pub fn classify<T, E>(answer: &Result<T, E>, is_alone: impl Fn(&T) -> bool) -> Self {
        match answer {
            Ok(answer) if is_alone(answer) => Self::Alone,
            Ok(_) => Self::Ok,
            Err(_) => Self::Refused,
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Alone => "alone",
            Self::Refused => "refused",
        }
    }
}

impl Metrics {
    pub fn new() -> Self {
        let registry = Registry::new();
        let gauge = |name, unit, help| registry.gauge(name, unit, help);
        Self {
            calls: registry.counter_family(
                "agent_calls",
                "CNI calls handled by the agent; the outcome 'alone' counts those that it answered without the servers",
                &["call", "outcome"],
            ),
            seconds: registry.latency_family(
                "agent_call",
                "Time that the agent took to answer a CNI call",
                &["call"],
            ),
            session: gauge(
                "agent_session_is_open",
                Unit::None,
                "1 if the agent has an open session with the servers",
            ),
            warm: gauge(
                "agent_warm_addresses",
                Unit::None,
                "Warm addresses on this node: how many pods can start while the servers are unreachable",
            ),
            waiting: gauge(
                "agent_calls_waiting",
                Unit::None,
                "CNI ADD and DEL calls that are queued for delivery to the servers",
            ),
            certificate: gauge(
                "agent_certificate_left",
                Unit::Seconds,
                "Time until the node's certificate expires; 0 if it has expired, or there is none",
            ),
            problems: gauge(
                "agent_network_problems",
                Unit::None,
                "Network problems detected on this node, including unreachable nodes; the agent's log has the details",
            ),
            failing: registry.gauge_family(
                "agent_task_failing",
                Unit::None,
                "1 if this task of the agent has failed for a minute; its log and `berthctl status` have the cause",
                &["task"],
            ),
            ages: registry.gauge_family(
                "agent_resource_age",
                Unit::Seconds,
                "Time since the source last confirmed this node's routes (the leader), policies or services (the API server)",
                &["resource"],
            ),
            denied: registry.counter_family(
                "agent_policy_denied_packets",
                "Packets denied by NetworkPolicies; in audit mode, packets that would have been denied",
                &["direction"],
            ),
            policy_errors: gauge(
                "agent_policy_errors",
                Unit::None,
                "1 if the latest NetworkPolicy rules could not be installed; the agent's log has the cause",
            ),
            datapath_v2_paused: gauge("agent_datapath_v2_paused", Unit::None, "1 if DataPath V2 leaves some or all traffic to the kernel, to obey a setting of the node such as an encrypted tunnel; with the data path auto, for any cause"),
            datapath_v2: gauge("agent_datapath_v2", Unit::None, "1 if the node forwards packets with DataPath V2; 0 if that is off, or the node fell back to ordinary routing for some or all of them"),
            map_errors: registry.counter_family("agent_bpf_map_errors", "Entries that did not fit into an eBPF map", &["map"]),
            fast_path: registry.counter_family("agent_fast_path_packets", "Pod packets that DataPath V2 forwarded, passed to ordinary kernel routing, or dropped", &["verdict"]),
            bgp_up: registry.gauge_family("agent_bgp_session_up", Unit::None, "1 if the node's session with this BGP peer is established", &["peer"]),
            bgp_prefixes: registry.gauge_family("agent_bgp_announced_prefixes", Unit::None, "Prefixes that the node announces to this BGP peer", &["peer"]),
            verdicts: Mutex::default(),
            registry,
        }
    }

    pub fn record_call(&self, call: &str, started: Instant, outcome: Outcome) {
        self.calls.with(&[call, outcome.label()]).increase();
        let took = started.elapsed().as_secs_f64();
        self.seconds.with(&[call]).observe(took);
    }

    pub fn round_ended(&self, task: &str, problems: &[Problem]) {
        let is_failing = problems
            .iter()
            .any(|problem| problem.reason == Reason::AgentTaskFailing);
        self.failing.with(&[task]).set(f64::from(is_failing));
    }

    /// Adds the packets that NetworkPolicies denied to the counters.
    pub fn denied(&self, denials: &Denials) {
        self.denied.with(&["ingress"]).add(denials.ingress.total);
        self.denied.with(&["egress"]).add(denials.egress.total);
    }

    fn text(&self, parts: &'static Parts) -> String {
        let is_open = parts.session.is_open();
        self.session.set(f64::from(is_open));
        self.warm.set(parts.session.warm_pool.len() as f64);
        self.waiting.set(parts.session.outbox.len() as f64);
        let left = parts
            .session
            .client
            .certificates()
            .and_then(|all| all.current().time_left());
        self.certificate
            .set(left.map_or(0.0, |left| left.as_secs_f64()));
        let problems = parts.cluster.for_renewal().1.into_iter();
        let reasons = problems.map(|problem| Reason::named(&problem.reason));
        let faults = reasons.filter(|reason| {
            ![Reason::DataPathPaused, Reason::AgentTaskFailing].contains(reason)
                && !is_note(reason)
                && !source_routes::WARNINGS.contains(reason)
        });
        self.problems.set(faults.count() as f64);
        self.policy_errors
            .set(f64::from(parts.policy.error().is_some()));
        for resource in Resource::ALL {
            if let Some(age_ms) = parts.streams.of(resource).age_ms() {
                self.ages.with(&[resource.label()]).set(age_ms as f64 / 1e3);
            }
        }
        self.read_fast_path(parts);
        self.read_bgp(parts);
        self.registry.encode()
    }

    fn read_bgp(&self, parts: &'static Parts) {
        self.bgp_up.clear();
        self.bgp_prefixes.clear();
        for session in parts.bgp.sessions().borrow().iter() {
            let peer = [session.peer.as_str()];
            self.bgp_up
                .with(&peer)
                .set(f64::from(bgp::is_established(session)));
            self.bgp_prefixes.with(&peer).set(f64::from(session.routes));
        }
    }

    fn read_fast_path(&self, parts: &'static Parts) {
        let links = parts.links.summary();
        let is_used = links.has_fast_path && links.fast_path_problem.is_none();
        self.datapath_v2.set(f64::from(is_used));
        let is_paused = links
            .fast_path_problem
            .iter()
            .any(|problem| parts.is_auto || problem.reason == Reason::DataPathPaused);
        self.datapath_v2_paused.set(f64::from(is_paused));
        for (map, count) in berth_datapath::take_refused_entries() {
            self.map_errors.with(&[map]).add(count);
        }
        let bpf_dir = parts.cluster.settings.bpf_dir.as_ref();
        let counts = bpf_dir.and_then(|bpf_dir| berth_datapath::verdicts(bpf_dir).ok());
        let mut last = self.verdicts.lock();
        for (verdict, count) in counts.into_iter().flatten() {
            let before = last.insert(verdict, count).unwrap_or(0);
            self.fast_path
                .with(&[verdict])
                .add(count.saturating_sub(before));
        }
    }
}

/// Serves /metrics on this address forever, over TLS if `certificates` are given.
///
/// If the port is taken, this keeps retrying. It must not stop the agent, because pods depend on
/// the agent.
pub async fn serve(
    metrics: &'static Metrics,
    parts: &'static Parts,
    address: SocketAddr,
    certificates: Option<Certificates>,
) {
    let mut last_error = String::new();
    loop {
        match serve_once(metrics, parts, address, certificates.as_ref()).await {
            Err(reason) if reason.to_string() != last_error => {
                warn!(%address, %reason, "cannot serve /metrics; retrying");
                last_error = reason.to_string();
            }
            _ => {}
        }
        sleep(PAUSE).await;
    }
}

/// Binds the metrics port and serves it. Returns only if the server cannot be started.
async fn serve_once(
    metrics: &'static Metrics,
    parts: &'static Parts,
    address: SocketAddr,
    certificates: Option<&Certificates>,
) -> Result<(), Failure> {
    let listener = Listener::bind(address, Port::Http).await?;
    let address = listener.address;
    info!(%address, tls = certificates.is_some(), "answers /metrics");
    let scrape = async move || ([(header::CONTENT_TYPE, CONTENT_TYPE)], metrics.text(parts));
    let router = Router::new().route("/metrics", get(scrape));
    answer(listener, router, certificates).await
}

async fn answer(
    listener: Listener,
    router: Router,
    certificates: Option<&Certificates>,
) -> Result<(), Failure> {
    let acceptor = certificates.cloned().map(Acceptor::new).transpose()?;
    serve_http(listener, acceptor, router, pending()).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::future::poll_fn;
    use std::path::Path;

    use axum::Router;
    use axum::http::{Request, StatusCode};
    use axum::routing::get;
    use berth_client::{Certificates, TlsFiles};
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
    use tonic::body::Body;
    use tonic::codegen::Service;
    use tonic::transport::Endpoint;

    use super::{Listener, Port, answer};

    /// An authority, and a certificate of it for 127.0.0.1.
    fn files(folder: &Path) -> TlsFiles {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let authority = parameters.self_signed(&key).expect("signed").pem();
        let issuer = Issuer::new(parameters, key);
        let own = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
        let key = KeyPair::generate().expect("a key");
        let certificate = own.signed_by(&key, &issuer).expect("signed").pem();
        let write = |name: &str, text: String| {
            let path = folder.join(name);
            fs::write(&path, text).expect("written");
            path
        };
        TlsFiles {
            authority: write("ca.pem", authority),
            identity: Some((
                write("own.pem", certificate),
                write("own.key", key.serialize_pem()),
            )),
            server_name: None,
        }
    }

    fn read(files: TlsFiles) -> Certificates {
        Certificates::read(files, ["ca", "cert", "key"]).expect("they fit")
    }

    /// Promise: with certificates, only who has one of the same authority reads /metrics.
    #[tokio::test]
    async fn who_has_no_certificate_reads_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut files = files(folder.path());
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), Port::Http);
        let listener = listener.await.expect("a port");
        let address = listener.address;
        let address = format!("https://{address}/metrics");
        let own = read(files.clone());
        let router = Router::new().route("/metrics", get(async || "told"));
        tokio::spawn(async move { answer(listener, router, Some(&own)).await });
        let scrape = async |files: TlsFiles| {
            let tls = read(files).current().client_tls();
            let endpoint = Endpoint::from_shared(address.clone())?.tls_config(tls)?;
            let mut channel = endpoint.connect().await?;
            poll_fn(|context| channel.poll_ready(context)).await?;
            let request = Request::get(address.as_str()).body(Body::empty());
            let answer = channel.call(request.expect("a request")).await?;
            Ok::<_, tonic::transport::Error>(answer.status())
        };
        let status = scrape(files.clone()).await.expect("it is let in");
        assert_eq!(status, StatusCode::OK);
        files.identity = None;
        scrape(files).await.expect_err("without a certificate");
    }
}
