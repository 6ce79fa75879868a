//! Passes the web console's HTTP calls to the gRPC services. They are checked against the same
//! authorisation table as gRPC calls.

use super::Calls;
use super::authorisation::find;
use super::entry::{admit, timeout_status};
use super::principal::Caller;
use berth_client::{Client, Options};
use berth_console::{Backend, Call, Messages, Session};
use berth_listener::ConnectInfo;
use berth_proto::rpc::RawCodec;
use berthd_replica::status;
use futures::StreamExt;
use http::request::Parts;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::client::Grpc;
use tonic::service::Routes;
use tonic::{Request, Status};

const SIGN_IN: &str =
    "run `berthctl console` or `kubectl berth console`, and open the address that it prints";

/// Identifies the caller of an HTTP request, and gives it access to the gRPC services.
#[derive(Clone)]
pub struct Gateway {
    /// The gRPC services for clients.
    pub routes: Routes,
    /// The metrics in which each call is recorded.
    pub calls: Calls,
    /// The address of the gRPC listener if it does not require client certificates, and `None` if
    /// it does.
    pub open_at: Option<IpAddr>,
}

struct Admitted {
    gateway: Gateway,
    caller: Caller,
}

impl Gateway {
    /// Identifies the sender of an HTTP request, and returns a console session with its
    /// permissions.
    pub fn session(&self, request: &Parts) -> Result<Session, Status> {
        let caller = self.caller(request)?;
        let may_call = |method| find(method).is_some_and(|row| row.allows(caller.role));
        Ok(Session {
            name: caller.principal.to_string(),
            may_read: may_call("/berth.v1.Usage/GetAddressMap"),
            may_change: may_call("/berth.v1.Usage/Reserve"),
            backend: Arc::new(Admitted {
                gateway: self.clone(),
                caller,
            }),
        })
    }

    /// Identifies the caller by its client certificate.
    ///
    /// A caller without a certificate gets read-only access, but only if it could also call the
    /// gRPC listener without one. This check is needed because the HTTP port also serves the
    /// metrics, and so is often open to more people.
    fn caller(&self, request: &Parts) -> Result<Caller, Status> {
        let connection = request.extensions.get::<ConnectInfo>();
        if let Some(peer) = connection.and_then(|connection| connection.peer.as_ref()) {
            return Caller::from_peer(peer)
                .map_err(|error| Status::permission_denied(error.to_string()));
        }
        let called = connection.map(|connection| connection.local);
        if !called
            .zip(self.open_at)
            .is_some_and(|(called, open)| reaches(called, open))
        {
            return Err(Status::unauthenticated(format!(
                "this server requires credentials; {SIGN_IN}"
            )));
        }
        if has_ip_or_localhost_host(request) {
            Ok(Caller::anonymous())
        } else {
            Err(Status::unauthenticated(format!(
                "without credentials, call this server by its IP address or as localhost; or {SIGN_IN}"
            )))
        }
    }
}

/// Returns true if a client that reached this machine at the address `called` could also reach a
/// listener that is bound to `listener`.
fn reaches(called: SocketAddr, listener: IpAddr) -> bool {
    let called = called.ip().to_canonical();
    called.is_loopback()
        || listener.is_unspecified() && (listener.is_ipv6() || called.is_ipv4())
        || listener == called
}

/// Returns true if the request addresses this server by IP address or as localhost.
///
/// Other host names are refused to prevent DNS rebinding. In that attack, a web site points its own
/// name at this server, and then reads the server's data through a visitor's browser.
fn has_ip_or_localhost_host(request: &Parts) -> bool {
    let header = || {
        request
            .headers
            .get(http::header::HOST)?
            .to_str()
            .ok()?
            .parse()
            .ok()
    };
    request
        .uri
        .authority()
        .cloned()
        .or_else(header)
        .is_some_and(|authority| {
            let host = authority.host().trim_matches(['[', ']']);
            host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
        })
}

#[tonic::async_trait]
impl Backend for Admitted {
    async fn call(&self, call: Call) -> Result<Messages, Status> {
        let begun = Instant::now();
        let is_anonymous = self.gateway.open_at.is_some();
        let (_, row) = admit(&Ok(self.caller.clone()), call.path.as_str()).map_err(|denied| {
            if is_anonymous {
                Status::permission_denied(format!(
                    "without signing in, the console is read-only; to make changes, {SIGN_IN}"
                ))
            } else {
                denied
            }
        })?;
        let limit = row.deadline.unwrap_or(Duration::MAX);
        let answer = tokio::time::timeout(limit, self.call_locally(call.clone()))
            .await
            .unwrap_or_else(|_| Err(timeout_status(limit)));
        self.gateway
            .calls
            .record(Some(row.method), answer.as_ref().err(), begun.elapsed());
        // If this replica is a follower, forward an anonymous read to the leader. A call with a
        // certificate cannot be forwarded, because the follower cannot present the caller's
        // certificate.
        match answer
            .as_ref()
            .err()
            .and_then(leader)
            .filter(|_| is_anonymous)
        {
            Some(leader) => leader.call(call).await,
            None => answer,
        }
    }
}

impl Admitted {
    async fn call_locally(&self, call: Call) -> Result<Messages, Status> {
        let mut request = Request::new(call.message);
        request.extensions_mut().insert(self.caller.clone());
        // The router does not have to be polled for readiness first. `server_streaming` also works
        // for unary methods, whose reply is just a stream of one message.
        let answer = Grpc::new(self.gateway.routes.clone())
            .server_streaming(request, call.path, RawCodec)
            .await?;
        Ok(answer.into_inner().boxed())
    }
}

fn leader(refusal: &Status) -> Option<Client> {
    let options = Options::endpoints([status::read(refusal)?.leader_endpoint]);
    Client::new(Options {
        wait_for_server: false,
        ..options
    })
    .ok()
}

#[cfg(test)]
mod tests {
    use super::reaches;
    use crate::grpc::authorisation::{Role, find};

    /// Promise: metrics on every interface do not open the data of a server whose gRPC listens on one.
    #[test]
    fn http_reaches_no_further_than_grpc() {
        let open = |listener: &str| {
            reaches(
                "[::ffff:192.0.2.1]:7402".parse().expect("a socket"),
                listener.parse().expect("an address"),
            )
        };
        assert_eq!(
            ["127.0.0.1", "192.0.2.2", "192.0.2.1", "0.0.0.0"].map(open),
            [false, false, true, true]
        );
    }

    /// Promise: GET, which any link can send, reaches exactly the methods that an observer may call.
    #[test]
    fn get_changes_nothing() {
        for method in berth_console::methods() {
            let row = find(&berth_console::path(&method)).expect("a row");
            assert_eq!(
                berth_console::is_read_only(&method),
                row.allows(Role::Observer),
                "{}",
                row.method
            );
        }
    }
}
