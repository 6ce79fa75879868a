//! One server endpoint and its connection. The connection is opened on first use, and shared by all
//! calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Mutex;

use crate::trust::{Distrust, chain};
use crate::{Certificates, Channel, Error, HostsFile, Pem, channel};

pub(crate) struct Route {
    name: String,
    /// The endpoint to connect to. It differs from `name` if the server is reached through a
    /// tunnel.
    endpoint: String,
    hosts: HostsFile,
    /// The TLS certificates, which are set only for `https://` endpoints.
    certificates: Option<Certificates>,
    /// The number of connections made so far. The lock is held while connecting, so that many
    /// concurrent calls share one new connection.
    connecting: Mutex<u64>,
    connection: parking_lot::Mutex<Option<Connection>>,
    /// True if the server has ever responded. Until it has, a broken connection may mean that it
    /// rejects our certificate.
    has_answered: AtomicBool,
}

/// A connection to a server, with a sequence number that distinguishes it from the route's earlier
/// connections.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) channel: Channel,
    number: u64,
    /// The version number of the certificates that the connection was made with.
    certificates_version: u64,
}

/// The reason why a connection could not be opened.
pub(crate) enum Failure {
    Unreachable(String),
    Distrust(Distrust),
}

// === impl Route ===

impl Route {
    /// Creates a route to a server. `name` is the server's endpoint as the cluster knows it.
    /// `endpoint` is the endpoint to connect to, which differs if there is a tunnel.
    pub(crate) fn new(
        name: &str,
        endpoint: &str,
        hosts: &HostsFile,
        certificates: Option<&Certificates>,
    ) -> Result<Self, Error> {
        let refused = |reason| Error::Option {
            option: "endpoint",
            reason,
        };
        let is_encrypted = check_endpoint(endpoint, certificates).map_err(refused)?;
        Ok(Self {
            name: name.to_owned(),
            endpoint: endpoint.to_owned(),
            hosts: hosts.clone(),
            certificates: certificates.filter(|_| is_encrypted).cloned(),
            connecting: Mutex::new(0),
            connection: parking_lot::Mutex::new(None),
            has_answered: AtomicBool::new(false),
        })
    }

    /// Returns the server's endpoint as it was configured, or as a leader hint named it.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the route's TLS certificates, or `None` if it does not use TLS.
    pub(crate) fn certificates(&self) -> Option<&Certificates> {
        self.certificates.as_ref()
    }

    /// Records that the server has responded, with either a success or an error.
    pub(crate) fn mark_answered(&self) {
        self.has_answered.store(true, Ordering::Relaxed);
    }

    /// Takes the reason why a connection broke, and adds advice to check the certificate if the
    /// server has never responded over TLS.
    ///
    /// A rejected certificate can look like a broken connection. With TLS 1.3, the server rejects
    /// it only after the handshake, and the connection may close before we read the alert.
    pub(crate) fn explain_broken(&self, reason: String) -> String {
        let never_answered = !self.has_answered.load(Ordering::Relaxed);
        match self.own_file() {
            Some(path) if never_answered => {
                let path = path.display();
                format!("{reason} (check that the server trusts the CA that signed {path})")
            }
            _ => reason,
        }
    }

    /// Returns the path of the client certificate that is presented to this server, if any.
    pub(crate) fn own_file(&self) -> Option<&std::path::Path> {
        self.certificates.as_ref()?.own_file()
    }

    /// Returns true if the client may follow this server's hint that `other` is the leader. Both
    /// endpoints must have the same URL scheme, so that a hint never leads from TLS to an
    /// unencrypted connection.
    pub(crate) fn may_lead_to(&self, other: &str) -> bool {
        let scheme = |name: &str| name.split(':').next().map(str::to_ascii_lowercase);
        scheme(&self.name) == scheme(other)
    }

    /// Returns the existing connection, if it is still open and was made with the current
    /// certificates.
    pub(crate) fn ready(&self) -> Option<Connection> {
        let mut ready = self.connection().clone()?;
        let renewal = self.certificates.as_ref().map(|all| all.current().number);
        (renewal.unwrap_or(0) == ready.certificates_version && ready.channel.is_open())
            .then_some(ready)
    }

    /// Returns the route's connection, and opens one first if there is no usable one.
    pub(crate) async fn connect(&self) -> Result<Connection, Failure> {
        let mut made = self.connecting.lock().await;
        if let Some(ready) = self.ready() {
            return Ok(ready);
        }
        let pem = self.pem()?;
        let renewal = pem.as_ref().map_or(0, |pem| pem.number);
        let files = self.certificates.clone();
        let channel = Channel::connect_by(&self.hosts, &self.endpoint, pem.as_deref(), files)
            .await
            .map_err(|error| match Distrust::of(&*error, self.own_file()) {
                Some(distrust) => Failure::Distrust(distrust),
                None => Failure::Unreachable(format!("cannot be reached: {}", chain(&*error))),
            })?;
        *made += 1;
        let fresh = Connection {
            channel,
            number: *made,
            certificates_version: renewal,
        };
        *self.connection() = Some(fresh.clone());
        Ok(fresh)
    }

    /// Returns the current certificates. Fails if our own is expired or not yet valid, because no
    /// server would accept it.
    fn pem(&self) -> Result<Option<Arc<Pem>>, Failure> {
        let Some(certificates) = &self.certificates else {
            return Ok(None);
        };
        let pem = certificates.current();
        pem.check_time().map_err(|reason| {
            Failure::Distrust(Distrust {
                reason: format!("was not contacted: {reason}"),
                is_revoked: false,
            })
        })?;
        Ok(Some(pem))
    }

    /// Drops a broken connection, so that the next call opens a new one. Does nothing if another
    /// call has already replaced it.
    pub(crate) fn forget(&self, broken: &Connection) {
        let mut connection = self.connection();
        if connection
            .as_ref()
            .is_some_and(|ready| ready.number == broken.number)
        {
            *connection = None;
        }
    }

    fn connection(&self) -> parking_lot::MutexGuard<'_, Option<Connection>> {
        self.connection.lock()
    }
}

/// Checks that an endpoint's port is a valid TCP port. The URI parser accepts any digits as a port.
/// Without this check, a port that is too large would silently be replaced by the scheme's default.
fn check_port(name: &str) -> Result<(), String> {
    let rest = match name.split_once("://") {
        Some(("http" | "https", rest)) => rest,
        _ => return Ok(()),
    };
    let authority = rest.split('/').next().unwrap_or_default();
    // Look for the port only after the closing bracket, because an IPv6 address contains colons
    // itself.
    let behind = authority.rsplit(']').next().unwrap_or_default();
    match behind.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_err() || port == "0" => Err(format!(
            "{name:?} has the invalid port {port:?}; it must be 1 to 65535"
        )),
        _ => Ok(()),
    }
}

/// Validates an endpoint, and returns true if it uses TLS.
fn check_endpoint(name: &str, certificates: Option<&Certificates>) -> Result<bool, String> {
    let encrypted = match name.split_once("://") {
        Some(("http" | "unix", _)) => false,
        Some(("https", _)) => true,
        _ => {
            return Err(format!(
                "{name:?} is not a valid endpoint; use \"http://host:port\", \"https://host:port\" or \"unix:///path\""
            ));
        }
    };
    check_port(name)?;
    let named = |error: channel::Failure| format!("{name:?}: {}", chain(&*error));
    let origin = channel::origin(name).map_err(named)?;
    match (encrypted, certificates) {
        (false, _) => Ok(false),
        (true, Some(all)) => all
            .current()
            .connector(channel::host(&origin))
            .map(|_| true)
            .map_err(named),
        (true, None) => Err(format!(
            "{name:?} uses TLS, but no CA certificate is configured; specify the CA that signed the server's certificate"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::check_port;

    /// Promise: a port that there is not is refused, instead of another one being called.
    #[test]
    fn a_port_that_there_is_not_is_refused() {
        for bad in [
            "http://h:99999",
            "http://h:0",
            "https://h:x/y",
            "http://[::1]:70000",
        ] {
            assert!(
                check_port(bad).is_err_and(|said| said.contains("1 to 65535")),
                "{bad}"
            );
        }
        for good in [
            "http://h:7400",
            "http://h",
            "http://[::1]",
            "https://[::1]:7400/",
            "unix:///a:b",
        ] {
            assert_eq!(check_port(good), Ok(()), "{good}");
        }
    }
}
