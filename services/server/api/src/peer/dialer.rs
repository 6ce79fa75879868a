//! Opens a connection to another replica, with a timeout.

use super::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT};
use berth_client::{Certificates, HostsFile};
use berth_domain::id::Endpoint;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::timeout;
use tonic::transport::{self, Channel, Uri};

/// How long to wait for the TCP connection to another replica.
const TCP_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for connecting, including the TLS handshake. tonic does not limit the handshake, and
/// it can hang: a replica that is still joining has bound its port but does not respond yet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to other replicas. The default value connects without TLS, and without a hosts file.
#[derive(Clone, Default)]
pub struct Dialer {
    /// This replica's certificate and the certificate authorities that it trusts. `None` disables
    /// TLS.
    pub certificates: Option<Certificates>,
    /// An optional file with the current IP addresses of the endpoints' host names.
    pub hosts: HostsFile,
}

/// The reason why a connection to another replica failed.
#[derive(Debug, thiserror::Error)]
pub enum Unreachable {
    /// This replica's certificate has expired, or one side does not trust the other's certificate.
    #[error("{0}")]
    Certificate(String),
    /// The other replica's port is open, but the handshake got no reply in time.
    #[error("no answer to the handshake within {} s; the other server may be starting, joining the cluster or hung: check its log", CONNECT_TIMEOUT.as_secs())]
    Silent,
    /// Any other connection error, formatted with its causes.
    #[error("{0}")]
    Transport(String),
}

impl From<transport::Error> for Unreachable {
    fn from(error: transport::Error) -> Self {
        match berth_client::explain_tls_failure(&error, None) {
            Some(reason) => Self::Certificate(reason),
            None => Self::Transport(berth_client::chain(&error)),
        }
    }
}

impl Dialer {
    /// Connects to a replica, using the current contents of the certificate files and the hosts
    /// file.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, Unreachable> {
        let parsed = transport::Endpoint::from_shared(endpoint.to_string())?;
        let origin = parsed.uri();
        let attempt = |address| self.connect_at(origin, address);
        self.hosts.connect(host(origin), attempt).await
    }

    async fn connect_at(
        &self,
        origin: &Uri,
        address: Option<IpAddr>,
    ) -> Result<Channel, Unreachable> {
        let called = match (address, origin.scheme_str(), origin.port_u16()) {
            (Some(address), Some(scheme), Some(port)) => {
                format!("{scheme}://{}", SocketAddr::new(address, port))
            }
            _ => origin.to_string(),
        };
        let mut channel = transport::Endpoint::from_shared(called)?
            .connect_timeout(TCP_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        if let Some(certificates) = &self.certificates {
            let pem = certificates.current();
            pem.check_time().map_err(Unreachable::Certificate)?;
            channel = pem
                .secure(channel, host(origin))
                .map_err(|error| Unreachable::Certificate(berth_client::chain(&*error)))?;
        }
        let connected = timeout(CONNECT_TIMEOUT, channel.connect()).await;
        Ok(connected.map_err(|_| Unreachable::Silent)??)
    }
}

/// Returns the URI's host, without the brackets around an IPv6 address.
fn host(origin: &Uri) -> &str {
    origin.host().unwrap_or_default().trim_matches(['[', ']'])
}
