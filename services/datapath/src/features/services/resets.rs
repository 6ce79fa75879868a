//! Resets TCP connections whose Service backend is gone.
//!
//! With kube-proxy, the client's next packet would reach another backend, which would answer with a
//! reset. But a socket that eBPF has translated keeps sending to the old backend's address. So the
//! agent has to send the reset itself.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::Services;
use super::layout::{Cookie, TCP_CONNECTIONS, TcpConnection};
use super::verdict::{Evidence, is_lost};
use crate::kernel::bpf::Map;
use crate::kernel::tcp::{Ends, Inspector, TcpStatus};
use crate::model::error::{During, Error};

/// How often to scan for connections to dead backends even if no endpoints have changed. Endpoint
/// changes are not reported while Berth's operator is down, but the servers can still release a
/// pod's address during that time.
const SCAN_EVERY: Duration = Duration::from_secs(5);
/// The margin of error in the kernel's report of how long a TCP peer has been silent. The kernel
/// measures that time in clock ticks of up to 10 ms.
const CLOCK_TICKS: Duration = Duration::from_millis(20);
/// The maximum number of connections to read in one scan. The kernel restarts a map iteration if
/// the current entry is deleted, so without a limit it might never end.
const SCANNED_MAX: usize = 1 << 18;

/// The state that [`Services::reset_tcp`] keeps between calls.
#[derive(Debug, Default)]
pub struct Resets {
    scanned_at: Option<Instant>,
    /// The connections whose backend may be gone, keyed by namespace cookie and then by socket
    /// cookie.
    suspects: BTreeMap<Cookie, BTreeMap<Cookie, SuspectConnection>>,
}

/// A TCP connection whose Service backend may be gone.
#[derive(Debug)]
struct SuspectConnection {
    evidence: Evidence,
    /// The time at which the backend's pod was found to have left this node. It is reset to `None`
    /// if the backend's address sends something after that.
    departed_at: Option<Instant>,
    retrying_since: Option<Instant>,
}

type Connections = Map<Cookie, TcpConnection>;

impl Services {
    /// Resets the TCP connections whose Service backend is gone, and returns how many it reset.
    /// Call this several times a second. `is_released` must return true if no pod in the cluster
    /// has the given address.
    pub fn reset_tcp(
        &self,
        resets: &mut Resets,
        is_released: impl Fn(IpAddr) -> bool,
    ) -> Result<usize, Error> {
        let has_news = std::mem::take(&mut self.state().backends_changed);
        if has_news
            || resets
                .scanned_at
                .is_none_or(|at| at.elapsed() >= SCAN_EVERY)
        {
            self.find_suspects(resets, is_released)?;
        }
        let counts = resets.suspects.iter_mut().map(|(cookie, suspects)| {
            let Some(namespace) = self.state().namespaces.by_cookie(*cookie) else {
                return Ok(0);
            };
            let mut connections = TCP_CONNECTIONS.open(&self.folder)?;
            let count = namespace.run(|| self.reset_lost(&mut connections, suspects));
            count.flatten().during("reset TCP connections")
        });
        // Collect the results first, so that an error in one namespace does not keep the others
        // from being processed.
        Vec::from_iter(counts).into_iter().sum()
    }

    fn find_suspects(
        &self,
        resets: &mut Resets,
        is_released: impl Fn(IpAddr) -> bool,
    ) -> Result<(), Error> {
        let connections = TCP_CONNECTIONS.open(&self.folder)?;
        let departed = std::mem::take(&mut self.state().departed);
        let before = std::mem::take(&mut resets.suspects);
        let mut listed = BTreeMap::new();
        for (socket, connection) in connections.entries().take(SCANNED_MAX) {
            let frontend = connection.frontend.to_frontend();
            let backend = connection.backend.to_backend().ip();
            let endpoints = listed
                .entry(frontend)
                .or_insert_with(|| self.state().catalog.lock().endpoints(frontend));
            let evidence = Evidence {
                is_unlisted: endpoints
                    .as_ref()
                    .is_some_and(|all| !all.contains(&backend)),
                has_left: is_released(backend),
            };
            let known = before
                .get(&connection.namespace)
                .and_then(|all| all.get(&socket));
            let departed_at = departed
                .get(&backend)
                .copied()
                .or_else(|| known?.departed_at);
            if evidence.is_unlisted || evidence.has_left || departed_at.is_some() {
                let retrying_since = known.and_then(|known| known.retrying_since);
                let suspects = resets.suspects.entry(connection.namespace).or_default();
                suspects.insert(
                    socket,
                    SuspectConnection {
                        evidence,
                        departed_at,
                        retrying_since,
                    },
                );
            }
        }
        resets.scanned_at = Some(Instant::now());
        Ok(())
    }

    /// Checks which of the connections in `suspects` have really lost their backend, and resets
    /// them. Returns the number of resets. The calling thread must be in the connections' network
    /// namespace.
    fn reset_lost(
        &self,
        connections: &mut Connections,
        suspects: &mut BTreeMap<Cookie, SuspectConnection>,
    ) -> io::Result<usize> {
        let mut inspector = Inspector::open()?;
        let mut count = 0;
        for (socket, suspect) in suspects {
            let Some(connection) = connections
                .get(socket)
                .filter(|connection| connection.local.port != 0)
            else {
                continue;
            };
            let ends = Ends {
                local: connection.local.to_backend(),
                peer: connection.backend.to_backend(),
            };
            let Some(progress) = inspector.progress(ends, *socket)? else {
                // The socket no longer exists, so remove its entry. An eBPF hook normally does
                // this, but it does not run for the kernel's own sockets.
                connections.remove(socket)?;
                continue;
            };
            if suspect.should_reset(progress) {
                let raw = self
                    .plain_pods
                    .preserve_entry(connection.namespace, || ends.raw_socket())?;
                ends.reset(
                    &raw,
                    connection
                        .first_sequence
                        .wrapping_add(progress.received_bytes),
                )?;
                count += 1;
            }
        }
        Ok(count)
    }
}

impl SuspectConnection {
    /// Updates the evidence from the socket's current state, and returns true if the connection
    /// should be reset now.
    fn should_reset(&mut self, progress: TcpStatus) -> bool {
        let silent_for = progress.peer_silent_for;
        self.departed_at
            .take_if(|at| at.elapsed() > silent_for + CLOCK_TICKS);
        let since = self.retrying_since.unwrap_or_else(Instant::now);
        self.retrying_since = progress.is_retrying.then_some(since);
        let retrying_for = self
            .retrying_since
            .map_or(Duration::ZERO, |at| at.elapsed());
        let evidence = Evidence {
            has_left: self.evidence.has_left || self.departed_at.is_some(),
            ..self.evidence
        };
        is_lost(evidence, progress, retrying_for.min(silent_for))
    }
}
