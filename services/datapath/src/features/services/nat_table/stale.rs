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
}

impl Stale {
    /// Records that a frontend's entry changes from `old` to `new`.
    pub fn note_affinities(&mut self, frontend: Frontend, old: &Entry, new: Option<&Entry>) {
        if !old.is_in(Map::Sticky) {
            return;
        }
        // If the external traffic policy has changed, a client's backend may still exist, but may
        // no longer be allowed for that client.
        let is_alike = |new: &&Entry| {
            new.is_in(Map::Sticky) && new.is_in(Map::Outside) == old.is_in(Map::Outside)
        };
        match new.filter(is_alike) {
            Some(new) if !old.loses_backend_in(new) => return,
            Some(_) => {}
            None => drop(self.reset.insert(frontend)),
        }
        self.affinities.insert(frontend);
    }

    pub fn clear_affinities(&mut self) {
        self.affinities.clear();
        self.reset.clear();
    }

    /// Returns true if the UDP flow's conntrack entry must be deleted. That is the case if the
    /// entry sends the flow to a backend that is no longer serving, or keeps it from being
    /// translated.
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
            // The flow is untranslated, so it began before the frontend existed, and is stale. Node
            // ports are an exception, because we match them only by port number. If such a flow has
            // had replies, it probably goes to the same port on an unrelated host, so keep it.
            return contents.get(frontend).is_some()
                && !(frontend.is_node_port() && flow.is_answered);
        }
        serving.binary_search(&flow.reached).is_err()
    }

    /// Returns true if a session affinity from the destination `dialed` to `backend` is outdated
    /// and must be deleted.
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
        self.reset.contains(&frontend) || self.affinities.contains(&frontend) && !is_kept()
    }
}

/// Finds the frontend for the destination `dialed`. That is `dialed` itself if it is a current or
/// just removed frontend. Otherwise it is the node port with the same port number.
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
