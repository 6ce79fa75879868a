//! Takes over the TCP connections that a pod had before it became fast. They are candidates until the programs have seen the stack
//! forward a packet of each direction unchanged.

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

/// Of the upkeep, in which a pod's connections are looked at again: one may have been opening.
const ROUNDS: u8 = 2;

#[derive(Debug, Default)]
pub struct Adoption {
    /// The fast pods by address and veth, and how many rounds each has left.
    pods: BTreeMap<(Ipv6Addr, u32), u8>,
    due: BTreeSet<Ipv6Addr>,
    /// Reading a large conntrack table takes longer than an ADD may wait.
    worker: Option<JoinHandle<()>>,
}

impl Adoption {
    /// After the maps were written. `own`: the node's addresses.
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
        let (folder, due) = (folder.to_owned(), std::mem::take(&mut self.due));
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

    /// Before a handover, which it would undo.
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
        let (key, client_side) = FlowKey::of(tuple);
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

/// Makes a candidate fast.
pub fn adopt(
    folder: &Path,
    entries: &mut Entries,
    key: &FlowKey,
    candidate: &FlowValue,
) -> Result<(), Error> {
    let flow = FlowValue {
        // An old one, so that its next packet is judged.
        generation: CONFIG.read(folder)?.generation.wrapping_sub(1),
        links: candidate.links,
        ..FlowValue::established(candidate.client_side)
    };
    entries.connections.insert(key, &flow)?;
    entries.track(key, &flow, TIMEOUT_SECONDS)
}
