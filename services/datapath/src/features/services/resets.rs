//! Resets the TCP connections whose backends are gone. With kube-proxy another backend would do that, but a translated socket goes on
//! sending to the old address.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::Services;
use super::layout::{Cookie, TCP_CONNECTIONS, TcpConnection};
use super::verdict::{Evidence, is_lost};
use crate::kernel::bpf::Map;
use crate::kernel::tcp::{Ends, Inspector, Progress};
use crate::model::error::{During, Error};

/// Also without a change of endpoints, because the ledger releases addresses while no operator runs.
const SCAN_EVERY: Duration = Duration::from_secs(5);
/// The kernel counts a silence in ticks of up to 10 ms.
const CLOCK_TICKS: Duration = Duration::from_millis(20);
/// A walk of the map begins again when its current entry is deleted.
const SCANNED_MAX: usize = 1 << 18;

/// What [`Services::reset_tcp`] keeps between its calls.
#[derive(Debug, Default)]
pub struct Resets {
    scanned_at: Option<Instant>,
    /// By the cookies of namespace and socket.
    suspects: BTreeMap<Cookie, BTreeMap<Cookie, Suspect>>,
}

/// A connection whose backend may be gone.
#[derive(Debug)]
struct Suspect {
    evidence: Evidence,
    /// When its pod was first missed on this node. None once the address has answered again.
    departed_at: Option<Instant>,
    retrying_since: Option<Instant>,
}

type Connections = Map<Cookie, TcpConnection>;

impl Services {
    /// Call it several times a second. `is_released`: no pod anywhere has the address. Returns how many connections it has reset.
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
        // All namespaces have their turn before an error counts.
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
                .or_insert_with(|| self.state().catalog.endpoints(frontend));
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
                    Suspect {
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

    /// In the suspects' namespace.
    fn reset_lost(
        &self,
        connections: &mut Connections,
        suspects: &mut BTreeMap<Cookie, Suspect>,
    ) -> io::Result<usize> {
        let mut inspector = Inspector::open()?;
        let mut count = 0;
        for (socket, suspect) in suspects {
            let Some(connection) = connections.get(socket).filter(|one| one.local.port != 0) else {
                continue;
            };
            let ends = Ends {
                local: connection.local.to_backend(),
                peer: connection.backend.to_backend(),
            };
            let Some(progress) = inspector.progress(ends, *socket)? else {
                // The kernel's own sockets skip the hook that does this.
                connections.remove(socket)?;
                continue;
            };
            if suspect.judge(progress) {
                let raw = self
                    .plain_pods
                    .keeping(connection.namespace, || ends.raw_socket())?;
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

impl Suspect {
    /// Whether it is to be reset now.
    fn judge(&mut self, progress: Progress) -> bool {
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
