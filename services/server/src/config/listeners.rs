//! Validates the addresses that `berthd` listens on. Without TLS certificates, only loopback
//! addresses are allowed, unless `--insecure-listen` is given.

use super::{Error, MemberOption, Options, refuse};
use berth_domain::id::Endpoint;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The addresses that the server listens on, and the endpoints that it advertises to clients and
/// other replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listeners {
    pub client: SocketAddr,
    /// The address on which the server accepts connections from other replicas.
    pub peer: SocketAddr,
    pub metrics: SocketAddr,
    /// True if the metrics listener uses TLS, with the client listener's certificates.
    pub metrics_secure: bool,
    /// The endpoint advertised to clients. With `None`, it is derived from the address that the
    /// listener is bound to.
    pub advertise_client: Option<Endpoint>,
    /// The endpoint advertised to other replicas. With `None`, it is derived from the address that
    /// the listener is bound to.
    pub advertise_peer: Option<Endpoint>,
}

const CLIENT_PORT: u16 = 7400;
const PEER_PORT: u16 = 7401;
const METRICS_PORT: u16 = 7402;

/// The options for one listener, before validation.
struct ListenerOptions<'a> {
    key: &'static str,
    address: SocketAddr,
    secure: bool,
    advertise_key: &'static str,
    /// The endpoint to advertise, if one is configured. Otherwise, a listener with a wildcard
    /// address advertises `listed`, which is this server's endpoint in the member list.
    advertise: &'a Option<String>,
    listed: Option<&'a String>,
}

pub(super) fn listeners(
    options: &Options,
    listed: Option<&MemberOption>,
    client_secure: bool,
    peer_secure: bool,
) -> Result<Listeners, Error> {
    let client = ListenerOptions {
        key: "listen_client",
        address: or_loopback(options.listen_client, CLIENT_PORT),
        secure: client_secure,
        advertise_key: "advertise_client",
        advertise: &options.advertise_client,
        listed: listed.map(|member| &member.client),
    };
    let peer = ListenerOptions {
        key: "listen_peer",
        address: or_loopback(options.listen_peer, PEER_PORT),
        secure: peer_secure,
        advertise_key: "advertise_peer",
        advertise: &options.advertise_peer,
        listed: listed.map(|member| &member.peer),
    };
    let metrics = or_loopback(options.listen_metrics, METRICS_PORT);
    let insecure_allowed = options.insecure_listen.unwrap_or(false);
    check_clear_text("listen_metrics", metrics, insecure_allowed || client_secure)?;
    Ok(Listeners {
        client: client.address,
        peer: peer.address,
        metrics,
        // Serve plain text on loopback, because health probes on the same machine have no
        // certificate.
        metrics_secure: client_secure && !insecure_allowed && !metrics.ip().is_loopback(),
        advertise_client: client.check(insecure_allowed)?,
        advertise_peer: peer.check(insecure_allowed)?,
    })
}

/// Fails if a listener without TLS has a non-loopback address, unless that is `allowed`.
fn check_clear_text(key: &'static str, address: SocketAddr, allowed: bool) -> Result<(), Error> {
    if allowed || address.ip().is_loopback() {
        return Ok(());
    }
    let ip = address.ip();
    Err(refuse(
        key,
        format!(
            "listening on {ip}, which is not a loopback address, requires TLS certificates; set the tls_* options, or pass \
             --insecure-listen to give full access to anyone who can reach the port"
        ),
    ))
}

// === impl Said ===

impl ListenerOptions<'_> {
    fn check(&self, insecure_allowed: bool) -> Result<Option<Endpoint>, Error> {
        check_clear_text(self.key, self.address, insecure_allowed || self.secure)?;
        let scheme = if self.secure { "https" } else { "http" };
        let listed = self.listed.filter(|_| self.address.ip().is_unspecified());
        match self.advertise.as_ref().or(listed) {
            Some(text) => endpoint(self.advertise_key, text, scheme).map(Some),
            None if self.address.ip().is_unspecified() => {
                let key = self.key;
                let ip = self.address.ip();
                let reason = format!(
                    "missing, but required because {key} is the wildcard address {ip}; set it to the URL at which others reach this \
                     server, such as {scheme}://HOST:{}",
                    self.address.port()
                );
                Err(refuse(self.advertise_key, reason))
            }
            None => Ok(None),
        }
    }
}

/// Parses an endpoint of the form `SCHEME://HOST:PORT`. Its scheme must be `scheme`, the one that
/// the listener serves.
pub(super) fn endpoint(key: &'static str, text: &str, scheme: &str) -> Result<Endpoint, Error> {
    let text = &berth_conventions::input::endpoint(text);
    let rest = text
        .strip_prefix(scheme)
        .and_then(|rest| rest.strip_prefix("://"));
    let port = rest.and_then(|rest| rest.trim_end_matches('/').rsplit_once(':'));
    match port {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => {
            Endpoint::new(text.trim_end_matches('/'))
                .map_err(|error| refuse(key, error.to_string()))
        }
        _ => Err(refuse(
            key,
            format!("{text:?} is not of the form {scheme}://HOST:PORT"),
        )),
    }
}

fn or_loopback(given: Option<SocketAddr>, port: u16) -> SocketAddr {
    given.unwrap_or(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port))
}
