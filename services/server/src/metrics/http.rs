//! The HTTP endpoints for Prometheus and for probes. `/metrics` serves the metrics, `/healthz`
//! succeeds while the process is serving, and `/readyz` succeeds while the server is ready. A debug
//! build also serves `/costs` for tests; see [`berthd_replica::costs`].

use super::Gauges;
use axum::Router;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use berth_raft::status::Status;
use berth_telemetry::{CONTENT_TYPE, Registry};
use berthd_leader::Backend;
use std::time::{Duration, Instant};

/// How long a scrape or a readiness probe waits for the raft thread. After that, a scrape returns
/// the previous values, and a probe fails.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// If a cluster has one voter and two learners, both learners are normally promoted within this
/// time. A learner that has waited longer assumes that the other learner is lost. It then counts as
/// ready for `/readyz?settled`.
const PROMOTED_WITHIN: Duration = Duration::from_secs(60);

pub fn router(
    registry: Registry,
    gauges: Gauges,
    backend: Backend,
    why_not_ready: impl Fn() -> Option<&'static str> + Clone + Send + Sync + 'static,
) -> Router {
    let started = Instant::now();
    let probed = backend.clone();
    let ready = move |uri: Uri| {
        let backend = probed.clone();
        let obstacle = why_not_ready();
        async move { readiness(&backend, obstacle, started.elapsed(), &uri).await }
    };
    let scrape = move || {
        let registry = registry.clone();
        let gauges = gauges.clone();
        let backend = backend.clone();
        async move { scrape(&registry, &gauges, &backend).await }
    };
    let router = Router::new();
    #[cfg(debug_assertions)]
    let router = router.route("/costs", get(|| async { berthd_replica::costs::totals() }));
    router
        .route("/metrics", get(scrape))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
}

/// Answers `/readyz`, which succeeds if the server can reach a leader and write to its disk. There
/// are two stricter variants:
/// - `/readyz?voter` also requires that this server is a voter. It is meant for a
///   PodDisruptionBudget. A learner adds nothing to the quorum, so it must not allow another member
///   to be evicted.
/// - `/readyz?settled` is the same, but also accepts a learner in a cluster with only one voter.
///   Such a learner is not promoted until a third server joins, which may never happen.
async fn readiness(
    backend: &Backend,
    obstacle: Option<&'static str>,
    uptime: Duration,
    uri: &Uri,
) -> (StatusCode, &'static str) {
    if let Some(obstacle) = obstacle {
        return (StatusCode::SERVICE_UNAVAILABLE, obstacle);
    }
    let is_ready = match uri.query() {
        Some("voter") => check_raft_status(backend, has_vote).await,
        Some("settled") => {
            check_raft_status(backend, move |status| {
                has_vote(status) || awaits_third_server(status, uptime)
            })
            .await
        }
        _ => true,
    };
    if !is_ready {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            "this server is still a learner and has no vote yet\n",
        );
    }
    (StatusCode::OK, "ok\n")
}

/// Returns true if this member is a voter. During a change of voters, it must be in both the old
/// and the new set, because only then does it count towards both majorities.
fn has_vote(status: &Status) -> bool {
    let me = &status.member;
    let outgoing = &status.membership.voters_outgoing;
    status.membership.voters.contains(me) && (outgoing.is_empty() || outgoing.contains(me))
}

fn awaits_third_server(status: &Status, uptime: Duration) -> bool {
    let is_only_learner = status.membership.learners == [status.member];
    status.membership.voters.len() == 1 && (is_only_learner || uptime > PROMOTED_WITHIN)
}

async fn check_raft_status(
    backend: &Backend,
    condition: impl FnOnce(&Status) -> bool + Send + 'static,
) -> bool {
    let read = backend.reads.read_stale(move |_, status| condition(status));
    matches!(tokio::time::timeout(READ_TIMEOUT, read).await, Ok(Ok(true)))
}

async fn scrape(registry: &Registry, gauges: &Gauges, backend: &Backend) -> Response {
    let refreshed = tokio::time::timeout(READ_TIMEOUT, gauges.refresh(backend)).await;
    let stale = !matches!(refreshed, Ok(Ok(())));
    gauges.set_stale(stale);
    let text = registry.encode();
    (StatusCode::OK, [(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response()
}
