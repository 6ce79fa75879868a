//! Takes over the TCP connections that a pod had before it became fast. They are candidates until the programs have seen the stack
//! forward a packet of each direction unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::thread::{self, JoinHandle};

use tracing::warn;

use super::flows::{CANDIDATE, PENDING, now_seconds};
use super::layout::{CLIENT_PORTS, CONFIG, CONNECTIONS, FlowKey, FlowValue, PODS, PortUse, RECENT};
use super::ports::FAST_PORTS;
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
        has_one_of(due) && !has_one_of(own) && FAST_PORTS.contains(&tuple.source.port())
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

/// Makes the candidates among these flows fast.
pub fn adopt(folder: &Path, keys: &[FlowKey]) -> Result<(), Error> {
    if keys.is_empty() {
        return Ok(());
    }
    // So that their next packets are judged.
    let generation = CONFIG.read(folder)?.generation.wrapping_sub(1);
    let mut connections = CONNECTIONS.open(folder)?;
    let mut ports = CLIENT_PORTS.open(folder)?;
    let mut conntrack = Conntrack::open().during("open conntrack")?;
    for key in keys {
        let Some(candidate) = connections.get(key).filter(FlowValue::has_passed) else {
            continue;
        };
        let flow = FlowValue {
            generation,
            links: candidate.links,
            ..FlowValue::established(candidate.client_side)
        };
        let client = key.client(&flow);
        let others = ports.get(&client).map_or(0, |used| used.connections);
        let used = PortUse {
            connections: others.saturating_add(1),
            opened_seconds: now_seconds(),
        };
        ports.insert(&client, &used)?;
        connections.insert(key, &flow)?;
        // It would never see the connection end, and take the next one with these ends for established.
        conntrack
            .remove(key.request(&flow))
            .during("delete a conntrack entry")?;
    }
    Ok(())
}
