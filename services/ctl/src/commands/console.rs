//! Implements `berthctl console`, which serves the web console locally. It calls the servers with
//! the user's certificate, which is never given to the browser.

use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::http::header::AUTHORIZATION;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use berth_client::Client;
use berth_console::SignIn;
use berth_listener::{Listener, Port, serve_http};
use berth_proto::v1;
use clap::Args;
use serde::Deserialize;
use tonic::Status;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use berthctl_common::variant;

/// Serve the web console on this machine, using your credentials
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl console\n\nOpen the address that it prints. Anybody on this machine who has that address acts as you until you press Ctrl-C."
)]
pub struct Console {
    /// The port on 127.0.0.1 [default: any free one]
    #[arg(long)]
    port: Option<u16>,
}

impl Console {
    /// Serves the console on localhost until the process is interrupted.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        // Test the connection first, because a wrong endpoint or certificate can be explained
        // better in the terminal than in the browser.
        let status = session.client().cluster_status(Default::default()).await?;
        let client = client_for_all_servers(session, &status.members)?;
        let failed = |error| {
            Error::with_remedy(
                format!("the console cannot listen: {error}"),
                "choose another --port",
            )
        };
        let listener = Listener::bind(
            (Ipv4Addr::LOCALHOST, self.port.unwrap_or(0)).into(),
            Port::Http,
        )
        .await
        .map_err(failed)?;
        let secret =
            ring::rand::generate::<[u8; 32]>(&ring::rand::SystemRandom::new()).map_err(|_| {
                Error::with_remedy("cannot generate a random sign-in token", "try again")
            })?;
        let token = BASE64_URL_SAFE_NO_PAD.encode(secret.expose());
        let address = listener.address;
        berth_conventions::output::print(&format!("http://{address}/#token={token}"))
            .map_err(Error::Output)?;
        berth_conventions::output::note("Open this address in a browser. Ctrl-C signs you out.");
        let router = berth_console::router(sign_in(&token, client));
        serve_http(listener, None, router, std::future::pending()).await;
        Err(Error::with_remedy(
            "the console has stopped",
            "start it again",
        ))
    }
}

/// Returns a client that knows all `members`, not only the configured endpoints. A server that is
/// dead or cut off cannot name the new leader, so the console must be able to ask the others.
fn client_for_all_servers(session: &Session, members: &[v1::Member]) -> Result<Client, Error> {
    let mut connection = session.connection().clone();
    let scheme = |endpoint: &str| endpoint.split(':').next().map(str::to_owned);
    // A single server has no successor, and `kubectl berth` already has a tunnel to every server.
    if members.len() == 1 || !connection.tunnels.is_empty() {
        return Ok(session.client().clone());
    }
    for member in members {
        let endpoint = &member.client_endpoint;
        let known = &connection.endpoints;
        // Skip other URL schemes, so that the client never changes from TLS to clear text.
        let has_same_scheme = known.iter().all(|other| scheme(other) == scheme(endpoint));
        if has_same_scheme && !known.contains(endpoint) {
            connection.endpoints.push(endpoint.clone());
        }
    }
    let widened = Session::open(&connection, session.format())?;
    Ok(widened.client().clone())
}

/// Returns an authenticator that accepts only requests with the bearer `token`. The token is needed
/// because other users of this machine can also connect to the port.
fn sign_in(token: &str, client: Client) -> SignIn {
    // Compare hashes rather than the tokens themselves, because BLAKE3 hashes are compared in
    // constant time.
    let expected = blake3::hash(format!("Bearer {token}").as_bytes());
    Arc::new(move |request| match request.headers.get(AUTHORIZATION) {
        Some(header) if blake3::hash(header.as_bytes()) == expected => Ok(user(&client)),
        _ => Err(Status::unauthenticated(
            "you are not signed in, or `berthctl console` was restarted; open the whole address that it printed, including #token=, \
             or send the text after #token= in the header `Authorization: Bearer TOKEN`",
        )),
    })
}

/// The only role in a certificate's name that the console distinguishes.
#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Role {
    Admin,
}

/// Returns true if a certificate's name, such as "admin/eve", is an administrator's.
fn is_admin(name: &str) -> bool {
    name.split_once('/')
        .is_some_and(|(role, _)| variant::<Role>(role) == Some(Role::Admin))
}

/// Builds the console session for the user. The permissions follow the same rules as on the
/// servers: the certificate's name determines the user's role. If the servers require no
/// certificate, the user may do everything.
fn user(client: &Client) -> berth_console::Session {
    let name = client.own_name();
    let may_change = name.as_deref().is_none_or(is_admin);
    berth_console::Session {
        may_change,
        // The user must have read access, because the console only starts after a successful read.
        may_read: true,
        name: name.unwrap_or_else(|| "local".into()),
        backend: Arc::new(client.clone()),
    }
}
