//! Decides which conntrack entries and session affinities are out of date after the Service table
//! has changed. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::contents::Contents;
use super::entry::Entry;
use super::maps::Map;
use crate::Transport;
use crate::features::services::frontend::Frontend;
use crate::kernel::conntrack::services::UdpFlow;

/// The frontends whose conntrack entries or affinities have yet to be checked.
#[derive(Debug, Default)]
pub struct Stale {
    /// Maps each changed UDP frontend to the sorted list of backends that existing flows may keep
    /// using.
    pub udp: BTreeMap<Frontend, Vec<SocketAddr>>,
    /// The frontends that may have affinities to a removed backend.
    pub affinities: BTreeSet<Frontend>,
    /// The frontends that must lose all their affinities.
    reset: BTreeSet<Frontend>,
    /// The backends that a frontend no longer offers to some or all of its callers.
    lost: BTreeSet<(Frontend, SocketAddr)>,
}

impl Stale {
    /// Call this when a frontend's entry changes from `old` to `new`. If the change can make
    /// session affinities outdated, this marks the frontend for cleanup.
    pub fn note_affinities(&mut self, frontend: Frontend, old: &Entry, new: Option<&Entry>) {
        if !old.is_in(Map::Sticky) {
            return;
        }
        // If the external traffic policy has changed, reset all of the frontend's affinities. The
        // new policy might forbid a client's backend, even though that backend still exists.
        let is_alike = |new: &&Entry| {
            new.is_in(Map::Sticky) && new.is_in(Map::Outside) == old.is_in(Map::Outside)
        };
        match new.filter(is_alike) {
            Some(new) => {
                let backends = old.backends_lost_in(new);
                if backends.is_empty() {
                    return;
                }
                let lost = backends.into_iter().map(|backend| (frontend, backend));
                self.lost.extend(lost);
            }
            None => drop(self.reset.insert(frontend)),
        }
        self.affinities.insert(frontend);
    }

    pub fn clear_affinities(&mut self) {
        self.affinities.clear();
        self.reset.clear();
        self.lost.clear();
    }

    /// Returns true if the UDP flow's conntrack entry must be deleted. There are two such cases:
    /// - The entry sends the flow to a backend that is no longer serving.
    /// - The flow is addressed to a Service, but the entry leaves it untranslated.
    pub fn is_flow_stale(&self, contents: &Contents, flow: &UdpFlow) -> bool {
        let dialed = Frontend {
            address: flow.dialed.ip(),
            port: flow.dialed.port(),
            transport: Transport::Udp,
        };
        let frontend = resolve(contents, dialed, |frontend| self.udp.contains_key(frontend));
        let Some(serving) = self.udp.get(&frontend) else {
            return false;
        };
        if flow.reached == flow.dialed {
            // The flow is untranslated, so it began before the frontend existed. Such a flow is
            // stale, with one exception: a flow to a node port that has had replies. We match node
            // ports only by port number, so that flow probably goes to an unrelated host that uses
            // the same port.
            return contents.get(frontend).is_some()
                && !(frontend.is_node_port() && flow.is_answered);
        }
        serving.binary_search(&flow.reached).is_err()
    }

    /// Returns true if a session affinity is outdated and must be deleted. The affinity applies to
    /// a client that connects to `dialed`, and sends that client to `backend`.
    pub fn is_affinity_stale(
        &self,
        contents: &Contents,
        dialed: Frontend,
        backend: SocketAddr,
    ) -> bool {
        let frontend = resolve(contents, dialed, |frontend| {
            self.affinities.contains(frontend)
        });
        let is_kept = || {
            contents
                .get(frontend)
                .is_some_and(|entry| entry.has_backend(backend))
        };
        self.reset.contains(&frontend)
            || self.lost.contains(&(frontend, backend))
            || self.affinities.contains(&frontend) && !is_kept()
    }
}

/// Returns the frontend that handles connections to `dialed`. If `dialed` is a frontend, or was one
/// until the latest changes, this returns `dialed`. Otherwise it returns the node port with the
/// same port number.
fn resolve(
    contents: &Contents,
    dialed: Frontend,
    has_changed: impl Fn(&Frontend) -> bool,
) -> Frontend {
    if contents.get(dialed).is_some() || has_changed(&dialed) {
        dialed
    } else {
        dialed.as_node_port()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::{Contents, Entry, Frontend, Stale, Transport};
    use crate::features::services::frontend::{Kind, Outside, Target};
    use crate::features::services::nat_table::contents::Previous;

    /// Promise: clients lose their affinity to a terminating backend, even if outside callers still
    /// get that backend. Affinities to a ready backend stay (control).
    #[test]
    fn a_terminating_backend_loses_its_affinities() {
        let [near, far] = [1, 2].map(|host| SocketAddr::from(([10, 88, 0, host], 80)));
        let frontend = Frontend {
            address: [192, 0, 2, 1].into(),
            port: 80,
            transport: Transport::Tcp,
        };
        let [old, new] = [vec![near, far], vec![far]].map(|backends| {
            let target = Target {
                backends,
                affinity_seconds: 600,
                outside: Outside::LocalBackends(vec![near]),
                ..Target::default()
            };
            Entry::new(frontend, Kind::External, &target)
        });
        let mut stale = Stale::default();
        stale.note_affinities(frontend, &old, Some(&new));
        let mut contents = Contents::default();
        contents.set(frontend, Some(new), &mut Previous::default());
        assert!(stale.is_affinity_stale(&contents, frontend, near));
        assert!(!stale.is_affinity_stale(&contents, frontend, far));
    }
}
