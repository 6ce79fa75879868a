//! Replaces gRPC between the leading server and its callers. A call runs the server's own handler.

use crate::history::Committed;
use crate::make;
use crate::oracle::Oracle;
use crate::server::{self, Server};
use berthd_api::grpc::RecoveryService;
use berthd_api::grpc::authorisation::Role;
use berthd_api::grpc::principal::Caller;
use berthd_api::peer::{Membership, VitalsTable};
use berthd_api_admin::AdminService;
use berthd_diagnostics::leader::LeaderFindings;
use berthd_diagnostics::usage::forecaster::Forecaster;
use berthd_leader::Backend;
use berthd_watch::network_policy::NetworkPolicies;
use futures::future::LocalBoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use tokio::task::LocalSet;
use tokio::time::timeout;
use tonic::Request;

/// A connection to the services of the leading server.
#[derive(Clone)]
pub struct Connection {
    /// Distinguishes this connection from all earlier ones in the run.
    pub number: u64,
    pub backend: Backend,
    pub admin: AdminService,
    pub recovery: RecoveryService,
}

/// Gives a simulated caller access to the leader and the clock during one moment.
pub struct Link<'a> {
    pub runtime: &'a Runtime,
    /// Runs the background tasks that the handlers start.
    pub tasks: &'a LocalSet,
    /// The connection to the leader, or `None` while no server leads.
    pub connection: Option<&'a Connection>,
    /// The cluster's oracle, which tracks the newest committed revision and the history's hashes.
    pub history: &'a Oracle,
    pub committed: &'a Arc<Committed>,
    pub now_ms: u64,
}

/// Holds at most one call that is under way, with the number of its connection.
pub struct Call<T>(Option<(u64, LocalBoxFuture<'static, T>)>);

impl Connection {
    pub fn new(number: u64, server: &Server) -> Self {
        let backend = server.backend().clone();
        let membership = Membership::new(
            backend.clone(),
            server.handle().clone(),
            Arc::default(),
            server::cluster(),
            VitalsTable::default(),
        );
        let policies =
            NetworkPolicies::without_feed(backend.reads.clone()).expect("a thread can start");
        let admin = AdminService::new(
            backend.clone(),
            Arc::new(membership),
            Vec::new(),
            policies.clone(),
            Forecaster::new(backend.reads.clone(), Handle::current()),
            LeaderFindings::new(backend.clone(), policies),
            false,
        );
        Self {
            number,
            recovery: RecoveryService::new(backend.clone()),
            backend,
            admin,
        }
    }
}

/// Builds a request as a handler receives it from an authenticated caller with this role.
pub fn request<T>(role: Role, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(Caller {
        role,
        name: "simulated".into(),
        principal: make::principal(&format!("{role:?}/simulated").to_lowercase()),
        trace_id: None,
        certificate: None,
        is_ahead: false,
        address: None,
        timeout: None,
    });
    request
}

impl<T> Default for Call<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> Call<T> {
    pub fn is_idle(&self) -> bool {
        self.0.is_none()
    }

    pub fn start(&mut self, connection: &Connection, future: impl Future<Output = T> + 'static) {
        self.0 = Some((connection.number, Box::pin(future)));
    }

    /// Runs the call until it has to wait, and returns its result once it has one. If its
    /// connection has broken, the call is dropped without a result.
    pub fn poll(&mut self, link: &Link<'_>) -> Option<T> {
        let current = link.connection.map(|connection| connection.number);
        self.0.take_if(|(number, _)| Some(*number) != current);
        let (_, future) = self.0.as_mut()?;
        // Some handlers use `spawn_blocking`. The paused clock does not advance while such work
        // runs, so the timeout waits for it. The speed of threads therefore cannot change a run.
        let turn = async { timeout(Duration::from_millis(1), future).await };
        let result = link.tasks.block_on(link.runtime, turn).ok()?;
        self.0 = None;
        Some(result)
    }
}
