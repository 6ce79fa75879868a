//! Serves the three listeners, for clients, for other replicas and for `/metrics`. Each has its own
//! limits.

use super::connections::{self, Limits};
use super::reflection;
use super::revocations::Revocations;
use berth_client::Certificates;
use berth_listener::{Acceptor, Listener, serve_http};
use berth_proto::v1::admin_server::AdminServer;
use berth_proto::v1::allocator_server::AllocatorServer;
use berth_proto::v1::checks_server::ChecksServer;
use berth_proto::v1::claims_server::ClaimsServer;
use berth_proto::v1::facts_server::FactsServer;
use berth_proto::v1::flows_server::FlowsServer;
use berth_proto::v1::identities_server::IdentitiesServer;
use berth_proto::v1::network_policies_server::NetworkPoliciesServer;
use berth_proto::v1::policies_server::PoliciesServer;
use berth_proto::v1::recovery_server::RecoveryServer;
use berth_proto::v1::sessions_server::SessionsServer;
use berth_proto::v1::usage_server::UsageServer;
use berthd_api::grpc::entry::Entry;
use berthd_api::grpc::limits::*;
use berthd_api::grpc::principal::Caller;
use berthd_api::grpc::{
    AllocatorService, Calls, ChecksService, FactsService, NetworkPoliciesService, PeerService,
    Queries, RecoveryService, SessionsService,
};
use berthd_api::peer::{self, LocalMember, Replica};
use berthd_api_admin::AdminService;
use berthd_diagnostics::leader::LeaderFindings;
use berthd_leader::Backend;
use berthd_watch::network::Network;
use berthd_watch::network_policy::NetworkPolicies;
use berthd_watch::services::Services;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tonic::service::Routes;
use tonic_health::pb::health_server::{Health, HealthServer};

/// The reason why a listener could not be served.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The TLS library rejected the server's certificate or its key.
    #[error("cannot use the server's TLS certificate and key: {0}")]
    Certificates(Box<dyn std::error::Error + Send + Sync>),
}

/// A bound listener, with the settings that are needed to serve gRPC on it.
pub struct BoundListener {
    /// The socket, already bound to its address.
    pub listener: Listener,
    /// The TLS certificates. With `None`, the listener serves plain text.
    pub certificates: Option<Certificates>,
    /// The revoked certificates, which are refused even though the CA has signed them.
    pub revocations: Arc<Revocations>,
    /// The metrics in which this listener's calls are counted.
    pub calls: Calls,
}

/// The components that answer calls on the client listener.
pub struct ClientHandlers {
    pub routes: Routes,
    pub queries: Queries,
    pub network: Network,
    pub policies: NetworkPolicies,
}

// === impl BoundListener ===

impl BoundListener {
    /// Serves clients until `shutdown` completes and the calls in progress have been answered.
    pub async fn clients(
        self,
        backend: Backend,
        handlers: ClientHandlers,
        health: HealthServer<impl Health>,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let services = Services::new(backend.reads.clone());
        let direct = AllocatorService::new(backend);
        let limits = self.client_limits();
        let routes = reflection::add_to(handlers.routes.add_service(health));
        let entry = Entry {
            without_certificate: Caller::local(),
            calls: self.calls,
            routes: routes.prepare(),
            allocator: Some(direct),
            queries: Some(handlers.queries),
            network: Some(handlers.network),
            services: Some(services),
            policies: Some(handlers.policies),
        };
        let acceptor = acceptor(self.certificates, self.revocations)?;
        connections::serve(self.listener, acceptor, limits, entry, shutdown).await;
        Ok(())
    }

    /// Serves `routes` to clients while no replica is running, until the future is dropped.
    pub async fn standby(self, routes: Routes) -> Result<(), Error> {
        let limits = self.client_limits();
        self.routed(limits, Caller::local(), routes, std::future::pending())
            .await
    }

    fn client_limits(&self) -> Limits {
        Limits {
            streams: STREAMS_PER_CONNECTION,
            keepalive_interval: KEEPALIVE_INTERVAL,
            keepalive_timeout: KEEPALIVE_TIMEOUT,
            age: self
                .certificates
                .as_ref()
                .map_or(Duration::MAX, |_| CONNECTION_AGE_MAX),
        }
    }

    /// Serves the other replicas until `shutdown` completes.
    pub async fn peers(
        self,
        local_member: LocalMember,
        replica: Arc<dyn Replica>,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let limits = Limits {
            streams: peer::STREAMS_PER_CONNECTION,
            keepalive_interval: peer::KEEPALIVE_INTERVAL,
            keepalive_timeout: peer::KEEPALIVE_TIMEOUT,
            age: Duration::MAX,
        };
        let routes = Routes::new(PeerService::server(local_member, replica));
        self.routed(limits, Caller::unnamed_member(), routes, shutdown)
            .await
    }

    async fn routed(
        self,
        limits: Limits,
        without_certificate: Caller,
        routes: Routes,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let entry = Entry {
            without_certificate,
            calls: self.calls,
            routes: routes.prepare(),
            allocator: None,
            queries: None,
            network: None,
            services: None,
            policies: None,
        };
        let acceptor = acceptor(self.certificates, self.revocations)?;
        connections::serve(self.listener, acceptor, limits, entry, shutdown).await;
        Ok(())
    }
}

/// Builds the routes of all services that clients call, whether over gRPC or through the console's
/// HTTP gateway.
pub fn services(
    backend: &Backend,
    admin: AdminService,
    network_policies: &NetworkPolicies,
    findings: LeaderFindings,
) -> Routes {
    let allocator = AllocatorServer::new(AllocatorService::new(backend.clone()));
    let facts = FactsServer::new(FactsService::new(backend.reads.clone()));
    let checks = ChecksServer::new(ChecksService::new(backend.clone(), findings));
    let network_policies =
        NetworkPoliciesServer::new(NetworkPoliciesService(network_policies.clone()));
    let recovery = RecoveryServer::new(RecoveryService::new(backend.clone()));
    let sessions = SessionsServer::new(SessionsService::new(backend.clone()));
    let usage = UsageServer::new(admin.clone());
    let policies = PoliciesServer::new(admin.clone());
    let claims = ClaimsServer::new(admin.clone());
    let identities = IdentitiesServer::new(admin.clone());
    let flows = FlowsServer::new(admin.clone());
    let admin = AdminServer::new(admin);
    Routes::default()
        .add_service(allocator.max_decoding_message_size(COLLECT_BYTES_MAX))
        .add_service(sessions.max_decoding_message_size(RENEWAL_BYTES_MAX))
        .add_service(facts.max_decoding_message_size(FACT_BYTES_MAX))
        .add_service(admin.max_decoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(policies.max_decoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(network_policies.max_decoding_message_size(POLICY_REPORT_BYTES_MAX))
        .add_service(flows.max_decoding_message_size(FLOW_ANSWER_BYTES_MAX))
        .add_service(claims.max_decoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(identities.max_decoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(checks.max_decoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(recovery.max_decoding_message_size(REPORT_BYTES_MAX))
        .add_service(usage.max_decoding_message_size(IMPORT_BYTES_MAX))
}

/// Serves `/metrics` and the console until `shutdown` completes. If certificates are given, uses
/// TLS and requires a client certificate.
pub async fn serve_metrics(
    listener: Listener,
    certificates: Option<Certificates>,
    revocations: Arc<Revocations>,
    router: axum::Router,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), Error> {
    let acceptor = acceptor(certificates, revocations)?;
    serve_http(listener, acceptor, router, shutdown).await;
    Ok(())
}

fn acceptor(
    certificates: Option<Certificates>,
    revocations: Arc<Revocations>,
) -> Result<Option<Acceptor>, Error> {
    let acceptor = certificates
        .map(Acceptor::new)
        .transpose()
        .map_err(Error::Certificates)?;
    Ok(acceptor.map(|acceptor| acceptor.with_denylist(revocations)))
}
