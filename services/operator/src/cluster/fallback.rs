//! Lets a host-network pod reach the API server even when Services do not work.
//!
//! A pod normally connects to the cluster IP of the Service `kubernetes`. In a cluster without
//! kube-proxy, that IP works only after Berth has started. So Berth's own pods need a fallback
//! address. The node's kubelet is always connected to an API server, so the kernel's list of TCP
//! sockets contains such an address. Reading that list needs no privileges, and the list is always
//! up to date.
//!
//! The server at a fallback address must present a certificate that is valid for the usual address.
//! The client verifies this before it sends any request, so its token cannot reach another server.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::sync::Once;
use std::time::Duration;

use futures::future::select_ok;
use http::Uri;
use hyper_util::rt::TokioExecutor;
use kube::client::ConfigExt;
use kube::{Client, Config};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tower::{BoxError, Service, ServiceBuilder, ServiceExt, service_fn};
use tracing::info;

/// The port of most API servers. Managed clusters use 443, but we do not look for that port,
/// because a node also connects to many unrelated hosts on it.
const API_SERVER_PORT: u16 = 6443;
/// How long to wait for a connection to the configured API server address before the fallback
/// addresses are tried too.
const HEAD_START: Duration = Duration::from_millis(500);
/// The timeout for connecting. It is shorter than the timeout of a whole request, so it expires
/// first. The caller then gets the error [`Unreachable`], whose message says how to fix the
/// problem.
const CONNECT_WITHIN: Duration = Duration::from_secs(4);
/// The state of an established connection in /proc/net/tcp.
const ESTABLISHED: &str = "01";

/// The error returned when no API server could be reached at any address.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot connect to {address} (if the API server is up and the cluster has no kube-proxy, set the Helm values apiServer.host and \
     apiServer.port to the address that the kubelets use)"
)]
struct Unreachable {
    address: Uri,
    source: BoxError,
}

/// Creates a client that connects to the address in `config`. If that does not answer, the client
/// also tries the addresses that `find_others` returns.
pub fn client(
    mut config: Config,
    find_others: impl Fn() -> BTreeSet<SocketAddr> + Clone + Send + Sync + 'static,
) -> kube::Result<Client> {
    let host = config.cluster_url.host().unwrap_or_default();
    config.tls_server_name = Some(host.trim_matches(['[', ']']).to_owned());
    let https = config.rustls_https_connector()?;
    let connector =
        service_fn(move |address| Box::pin(connect(https.clone(), address, find_others.clone())));
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .map_err(BoxError::from)
        .service(hyper_util::client::legacy::Builder::new(TokioExecutor::new()).build(connector));
    Ok(Client::new(service, config.default_namespace))
}

/// Connects to `address`, and after a short delay also to the addresses that `find_others` returns.
/// Returns the first TLS connection that is established.
async fn connect<S>(
    https: S,
    address: Uri,
    find_others: impl FnOnce() -> BTreeSet<SocketAddr> + Send + 'static,
) -> Result<S::Response, Unreachable>
where
    S: Service<Uri, Error = BoxError> + Clone,
{
    let usual = https.clone().oneshot(address.clone());
    let fallback = async {
        sleep(HEAD_START).await;
        let others = spawn_blocking(find_others).await.ok()?;
        connect_to_any(https, others).await
    };
    let mut failure = BoxError::from("timed out");
    let usual = async { usual.await.map_err(|error| failure = error).ok() };
    let first = async {
        tokio::select! {
            biased;
            Some(stream) = usual => Some(stream),
            Some(stream) = fallback => Some(stream),
            else => None,
        }
    };
    let stream = timeout(CONNECT_WITHIN, first).await.ok().flatten();
    stream.ok_or(Unreachable {
        address,
        source: failure,
    })
}

async fn connect_to_any<S>(https: S, addresses: BTreeSet<SocketAddr>) -> Option<S::Response>
where
    S: Service<Uri, Error = BoxError> + Clone,
{
    static LOGGED: Once = Once::new();
    // `select_ok` panics if it gets no futures.
    if addresses.is_empty() {
        return None;
    }
    let mut attempts = Vec::new();
    for address in addresses {
        let attempt = https
            .clone()
            .oneshot(format!("https://{address}").parse().ok()?);
        attempts.push(Box::pin(async move {
            attempt.await.map(|stream| (address, stream))
        }));
    }
    let ((address, stream), _) = select_ok(attempts).await.ok()?;
    LOGGED.call_once(|| {
        info!(%address, "the API server's usual address does not answer; using the one that this node is connected to");
    });
    Some(stream)
}

/// Returns the likely addresses of API servers: the peers of this network namespace's TCP
/// connections to port 6443. Only sockets owned by root are considered, because the kubelet runs as
/// root.
pub fn find_connected_api_servers() -> BTreeSet<SocketAddr> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(File::open);
    let lines = tables
        .into_iter()
        .flatten()
        .flat_map(|table| BufReader::new(table).lines().map_while(Result::ok));
    lines.filter_map(|line| parse_api_server(&line)).collect()
}

/// Parses a line of /proc/net/tcp or tcp6, and returns the socket's peer if that may be an API
/// server.
fn parse_api_server(line: &str) -> Option<SocketAddr> {
    let columns = Vec::from_iter(line.split_whitespace());
    let [_, _, peer, ESTABLISHED, _, _, _, "0", ..] = columns[..] else {
        return None;
    };
    let (words, port) = peer.split_once(':')?;
    if u16::from_str_radix(port, 16) != Ok(API_SERVER_PORT) {
        return None;
    }
    // The kernel prints the address as 32-bit words in the machine's byte order.
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        let word = u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(address.to_canonical(), API_SERVER_PORT))
}

#[cfg(test)]
mod tests;
