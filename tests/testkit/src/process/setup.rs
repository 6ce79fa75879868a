//! What a cluster's replicas are started with beside names, folders and ports.

use berth_client::TlsFiles;
use berth_testkit_core::berthd::{Listeners, Server};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Error;
use crate::certificates::Files;

/// The default is clear text, with [`test_defaults`](crate::berthd::test_defaults).
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// Flags of every replica.
    pub flags: Vec<String>,
    /// With which certificates an administrator calls; with some, the client listeners speak TLS.
    pub administrator: Option<TlsFiles>,
    /// The replica alone begins with a copy of this data directory.
    pub data: Option<PathBuf>,
    /// The replica alone goes on in this data directory, which something else has made.
    pub made: Option<PathBuf>,
    /// Another program than `berthd`.
    pub program: Option<String>,
    /// Of its environment.
    pub variables: Vec<(String, String)>,
    /// Where replicas listen; none = on the loopback interface.
    pub address: Option<Ipv4Addr>,
    /// Replicas reach each other through something else.
    pub peers: Option<PeersThrough>,
    /// The replica at this place runs `berthd-planted` without this safeguard.
    pub planted: Option<(usize, String)>,
}

/// Given the port on which a replica listens for the others, the port that these are told.
#[derive(Clone)]
pub struct PeersThrough(Arc<dyn Fn(u16) -> u16 + Send + Sync>);

impl fmt::Debug for PeersThrough {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeersThrough")
    }
}

// === impl Setup ===

impl Setup {
    /// One flag more, with its value.
    pub fn flag(mut self, name: &str, value: &str) -> Self {
        self.flags.extend([name.to_owned(), value.to_owned()]);
        self
    }

    /// Replicas that other hosts reach, in clear text.
    pub fn listening_at(mut self, address: Ipv4Addr) -> Self {
        self.flags.push("--insecure-listen".to_owned());
        self.address = Some(address);
        self
    }

    /// Elections and heartbeats as fast as in production, for a test that measures a failover or needs a quick one.
    pub fn shipped_ticks(self) -> Self {
        self.variable("BERTH_TICK_MS", "50")
    }

    /// Reserves the ports of the replica at this place.
    pub(super) fn server(&self, at: usize, folder: &Path) -> Result<Server, Error> {
        let host = self.address.unwrap_or(Ipv4Addr::LOCALHOST);
        let mut listeners = Listeners::reserve(host).map_err(|_| Error::NoPorts)?;
        listeners.tls = self.administrator.is_some();
        let mut server = Server::new(&format!("berth-{}", at + 1), folder, listeners);
        if let Some(PeersThrough(proxy)) = &self.peers {
            server.peer_proxy = Some(SocketAddr::from((host, proxy(listeners.peer.port()))));
        }
        Ok(server)
    }

    /// One replica that goes on with a copy of a data directory.
    pub fn on(self, data: &Path) -> Self {
        Self {
            data: Some(data.to_owned()),
            ..self
        }
    }

    /// One replica that goes on in a data directory that `berthd` has made otherwise.
    pub fn made(self, data: &Path) -> Self {
        Self {
            made: Some(data.to_owned()),
            ..self
        }
    }

    /// Replicas that run this program.
    pub fn program(self, program: &str) -> Self {
        Self {
            program: Some(program.to_owned()),
            ..self
        }
    }

    /// With one replica, by its place, in which a safeguard is taken out.
    pub fn planted(self, at: usize, switch: &str) -> Self {
        Self {
            planted: Some((at, switch.to_owned())),
            ..self
        }
    }

    /// Replicas that reach each other through something that is made for each port on which one listens.
    pub fn peers_through(self, through: impl Fn(u16) -> u16 + Send + Sync + 'static) -> Self {
        Self {
            peers: Some(PeersThrough(Arc::new(through))),
            ..self
        }
    }

    /// What the replica at this place runs, instead of `berthd`.
    pub(super) fn of(&self, at: usize) -> Self {
        match &self.planted {
            Some((place, switch)) if *place == at => self
                .clone()
                .program("berthd-planted")
                .variable("BERTH_PLANTED", switch),
            _ => self.clone(),
        }
    }

    /// One variable more.
    pub fn variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Client listeners that speak TLS with the server's files; the administrator's are for readiness.
    pub fn client_tls(self, server: &Files, administrator: &Files) -> Self {
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let secure = self
            .flag("--tls-client-ca", &text(&server.ca))
            .flag("--tls-client-cert", &text(&server.cert))
            .flag("--tls-client-key", &text(&server.key));
        Self {
            administrator: Some(administrator.client()),
            ..secure
        }
    }
}

// === impl Files ===

impl Files {
    pub fn client(&self) -> TlsFiles {
        TlsFiles {
            authority: self.ca.clone(),
            identity: Some((self.cert.clone(), self.key.clone())),
            server_name: None,
        }
    }
}
