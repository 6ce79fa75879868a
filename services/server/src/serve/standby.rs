//! Standby mode keeps a server running when it has no usable cluster data. The operator can then
//! ask the server what its disk holds. If the server exited instead, the operator would learn
//! nothing.

use super::disk::LocalDisk;
use super::listeners::{self, BoundListener};
use super::revocations::Revocations;
use super::{BoundListeners, Error};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use berth_client::Certificates;
use berth_disks::State;
use berth_proto::v1::RefusalCode;
use berth_proto::v1::disks_server::DisksServer;
use berth_telemetry::Registry;
use berthd_api::grpc::Calls;
use berthd_replica::status;
use std::future::pending;
use std::sync::Arc;
use tokio::sync::watch;
use tonic::service::Routes;
use tracing::warn;

/// Serves the client and metrics ports while no replica is running.
pub struct Standby<'a> {
    pub certificates: Option<Certificates>,
    pub disk: &'a LocalDisk,
}

/// Returns what an error says about the state of the data directory, for example that it is empty
/// or unreadable. Returns `None` if the error is not about the data, in which case the process
/// exits.
pub fn state_after(error: &Error) -> Option<State> {
    use berth_store::Error::{Absent, WrongOwner};
    match error {
        Error::Store(Absent { .. }) => Some(State::Empty),
        Error::Store(WrongOwner { .. }) | Error::Superseded(_) | Error::Refused(_) => {
            Some(State::Retired)
        }
        Error::Store(_) | Error::Log(_) | Error::Engine(_) => Some(State::Unreadable),
        _ => error.is_removal().then_some(State::Retired),
    }
}

impl Standby<'_> {
    /// Waits until the state of the data directory is known, and then serves in standby mode until
    /// the future is dropped.
    pub async fn serve(&self, bound: &BoundListeners) -> Result<(), Error> {
        let mut known = self.disk.known.subscribe();
        drop(known.wait_for(|disk| disk.state != State::Starting).await);
        warn!("{}", describe(self.disk));
        let bound = bound.try_clone()?;
        // We cannot check for revoked certificates, because they are listed in the ledger, which is
        // not available in standby. That is acceptable, since no call in standby reveals more than
        // a cluster's id and revision.
        let revocations = Arc::new(Revocations(watch::channel(Default::default()).1));
        let disk = self.disk.clone();
        let refuse = async move || {
            status::refused(RefusalCode::NotLeader, describe(&disk)).into_http::<axum::body::Body>()
        };
        let routes = Routes::new(DisksServer::new(self.disk.clone())).into_axum_router();
        let clients = BoundListener {
            listener: bound.client,
            certificates: self.certificates.clone(),
            revocations: Arc::clone(&revocations),
            calls: Calls::register(&Registry::new()),
        };
        let disk = self.disk.clone();
        let probes = Router::new()
            .route("/healthz", get(|| async { "ok\n" }))
            .fallback(async move || (StatusCode::SERVICE_UNAVAILABLE, describe(&disk) + "\n"));
        let secure = self.certificates.clone().filter(|_| bound.metrics_secure);
        tokio::try_join!(
            clients.standby(routes.fallback(refuse).into()),
            listeners::serve_metrics(bound.metrics, secure, revocations, probes, pending()),
        )?;
        Ok(())
    }
}

fn describe(local: &LocalDisk) -> String {
    let disk = local
        .read()
        .unwrap_or_else(|_| local.known.borrow().clone());
    let cause = if disk.cause.is_empty() {
        String::new()
    } else {
        format!(" ({})", disk.cause)
    };
    format!(
        "the server {disk}{cause}. It waits for a leader or the operator; if this lasts, run `kubectl berth check`"
    )
}
