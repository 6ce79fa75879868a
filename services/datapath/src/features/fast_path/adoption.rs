//! Moves existing TCP connections to the fast path when their pod starts to use it.
//!
//! Such a connection is first stored as a candidate. The eBPF programs then watch how the kernel's
//! network stack forwards its packets. Once a packet has passed unchanged in each direction, the
//! connection moves to the fast path.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::thread::{self, JoinHandle};

use tracing::warn;

use super::flows::{CANDIDATE, PENDING};
use super::layout::{CONFIG, CONNECTIONS, FlowKey, FlowValue, PODS, RECENT};
use super::tracking::{Entries, TIMEOUT_SECONDS};
use crate::kernel::bpf::mapped;
use crate::kernel::conntrack::{Conntrack, Tuple};
use crate::model::error::{During, Error};

/// How many more times a pod's connections are scanned after the first scan, once per maintenance
/// round. The first scan misses connections that are still in their TCP handshake.
const ROUNDS: u8 = 2;

/// Tracks the pods whose existing TCP connections still have to be moved to the fast path.
#[derive(Debug, Default)]
pub struct Adoption {
    /// Maps each fast-path pod, identified by its address and veth index, to the number of
    /// connection scans that remain for it.
    pods: BTreeMap<(Ipv6Addr, u32), u8>,
    due: BTreeSet<Ipv6Addr>,
    /// The background thread that scans conntrack. Reading a large conntrack table takes too long
    /// to do during a CNI ADD.
    worker: Option<JoinHandle<()>>,
}

impl Adoption {
    /// Records which pods now use the fast path, and starts a background scan of their connections
    /// if one is due. Call this after writing the eBPF maps. `own` lists the node's addresses.
    pub fn update(
        &mut self,
        folder: &Path,
        fast: &BTreeSet<(Ipv6Addr, u32)>,
        own: impl Iterator<Item = IpAddr>,
    ) {
        self.pods.retain(|pod, _| fast.contains(pod));
        for pod in fast {
            self.pods.entry(*pod).or_insert_with(|| {
                self.due.insert(pod.0);
                ROUNDS
            });
        }
        if self.due.is_empty() || !self.worker.as_ref().is_none_or(JoinHandle::is_finished) {
            return;
        }
        let folder = folder.to_owned();
        let due = std::mem::take(&mut self.due);
        let own = own.map(mapped).collect();
        self.worker = Some(thread::spawn(move || {
            if let Err(reason) = add_candidates(&folder, &due, &own) {
                warn!(%reason, "cannot move open connections to DataPath V2, so they keep using ordinary kernel routing; load the kernel \
                    module nf_conntrack_netlink");
            }
        }));
    }

    pub fn next_round(&mut self) {
        for ((address, _), rounds) in self.pods.iter_mut().filter(|(_, rounds)| **rounds > 0) {
            *rounds -= 1;
            self.due.insert(*address);
        }
    }

    /// Waits for the background scan to finish. Call this before handing connections back to
    /// conntrack, because a running scan would undo that handover.
    pub fn wait(&mut self) {
        drop(self.worker.take().map(JoinHandle::join));
    }
}

fn ends(tuple: Tuple) -> [Ipv6Addr; 2] {
    [tuple.source, tuple.destination].map(|end| mapped(end.ip()))
}

fn add_candidates(
    folder: &Path,
    due: &BTreeSet<Ipv6Addr>,
    own: &BTreeSet<Ipv6Addr>,
) -> Result<(), Error> {
    if CONFIG.read(folder)?.is_enabled == 0 {
        return Ok(());
    }
    let pods = PODS.open(folder)?;
    let recent = RECENT.open(folder)?;
    let mut connections = CONNECTIONS.open(folder)?;
    let mut conntrack = Conntrack::open().during("open conntrack")?;
    let found = conntrack.established(|tuple| {
        let has_one_of = |set: &BTreeSet<Ipv6Addr>| ends(tuple).iter().any(|end| set.contains(end));
        has_one_of(due) && !has_one_of(own)
    });
    for tuple in found.during("list the conntrack entries")? {
        let (key, client_side) = FlowKey::from_tuple(tuple);
        let has_changed_syn = recent.get(&key).is_some_and(|flow| flow.state == PENDING);
        if has_changed_syn || connections.get(&key).is_some() {
            continue;
        }
        let veth = |address| pods.get(&address).map_or(0, |pod| pod.link);
        let flow = FlowValue {
            state: CANDIDATE,
            links: key.addresses.map(veth),
            ..FlowValue::established(client_side)
        };
        connections.insert(&key, &flow)?;
    }
    Ok(())
}

/// Moves a candidate connection to the fast path by marking it as established in the eBPF map, and
/// updates its conntrack entry.
pub fn adopt(
    folder: &Path,
    entries: &mut Entries,
    key: &FlowKey,
    candidate: &FlowValue,
) -> Result<(), Error> {
    let flow = FlowValue {
        // Use an outdated generation number, so that the flow's next packet is checked against the
        // current rules.
        generation: CONFIG.read(folder)?.generation.wrapping_sub(1),
        links: candidate.links,
        ..FlowValue::established(candidate.client_side)
    };
    entries.connections.insert(key, &flow)?;
    entries.track(key, &flow, TIMEOUT_SECONDS)
}
