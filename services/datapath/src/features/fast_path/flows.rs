//! Reads the fast path's eBPF maps of flows (see `bpf/flows.h`), and removes flows that have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

use rustix::time::{ClockId, clock_gettime};

use super::layout::{CONNECTIONS, FlowKey, FlowValue, RECENT, TCP_STATES, UDP_LEASES};
use crate::Error;
use crate::kernel::bpf::{self, Layout, Map};
use crate::kernel::conntrack::{TCP, Tuple};

/// The number of connections at which the eBPF map `connections` is reported as full: 90% of its
/// capacity.
const NEARLY_FULL: usize = (1 << 17) / 10 * 9;
/// The maximum number of entries to read when iterating over an eBPF map. The kernel restarts an
/// iteration if the current key is deleted, so without a limit it might never end.
pub const WALK_MAX: usize = 1 << 20;
/// How long an idle, established TCP connection stays in the eBPF map. Five days is also
/// conntrack's default.
const ESTABLISHED_SECONDS: u32 = 5 * 24 * 3600;
// The values of `enum state` in `bpf/flows.h`.
pub const FAST: u8 = 0;
/// The flow's first packet is still passing through the kernel's network stack. The flow becomes
/// fast if that packet leaves the node unchanged.
pub const PENDING: u8 = 1;
/// The connection was opened before its pod used the fast path. It moves to the fast path once a
/// packet in each direction has left the node unchanged.
pub const CANDIDATE: u8 = 3;
// Combinations of the flags of `enum progress` in `bpf/flows.h`.
const SEEN_REPLY_AND_HANDSHAKE: u8 = 3;
const SEEN_BOTH_FINS: u8 = 12;
const PASSED_BOTH_WAYS: u8 = 96;

pub struct Flow {
    pub protocol: u8,
    pub client: SocketAddr,
    pub server: SocketAddr,
    pub is_established: bool,
    pub expires_in_seconds: u32,
}

impl FlowKey {
    /// Builds the eBPF map key for a connection, in the same way as the C function `make_key`. Both
    /// directions share one key. Also returns the index (0 or 1) of the tuple's source within the
    /// key.
    pub fn from_tuple(tuple: Tuple) -> (Self, u8) {
        let rank = |end: SocketAddr| {
            let octets = bpf::mapped(end.ip()).octets();
            let words = [3, 2, 1, 0].map(|at: usize| u32::from_ne_bytes(octets.as_chunks().0[at]));
            (words, end.port().to_be())
        };
        let is_swapped = rank(tuple.source) > rank(tuple.destination);
        let mut ends = [tuple.source, tuple.destination];
        ends.rotate_left(is_swapped.into());
        let key = Self {
            addresses: ends.map(|end| bpf::mapped(end.ip())),
            ports: ends.map(|end| end.port().to_be_bytes()),
            protocol: tuple.protocol.into(),
        };
        (key, is_swapped.into())
    }

    fn tuple(&self, source_side: u8) -> Tuple {
        let end = |side: usize| {
            SocketAddr::new(
                self.addresses[side].to_canonical(),
                u16::from_be_bytes(self.ports[side]),
            )
        };
        Tuple {
            protocol: self.protocol as u8,
            source: end(usize::from(source_side != 0)),
            destination: end(usize::from(source_side == 0)),
        }
    }

    pub fn request(&self, flow: &FlowValue) -> Tuple {
        self.tuple(flow.client_side)
    }
}

impl FlowValue {
    pub fn established(client_side: u8) -> Self {
        Self {
            expires_seconds: now_seconds() + ESTABLISHED_SECONDS,
            generation: 0,
            links: [0; 2],
            state: FAST,
            client_side,
            progress: SEEN_REPLY_AND_HANDSHAKE,
            needs_driver: 0,
        }
    }

    /// Returns true if this connection is ready to move to the fast path. It must be a candidate,
    /// and the kernel's network stack must have forwarded one of its packets unchanged in each
    /// direction.
    pub fn has_passed_both_ways(&self) -> bool {
        self.state == CANDIDATE && self.progress & PASSED_BOTH_WAYS == PASSED_BOTH_WAYS
    }

    pub fn is_open(&self, now: u32) -> bool {
        self.expires_seconds > now && self.progress & SEEN_BOTH_FINS != SEEN_BOTH_FINS
    }

    /// Returns how many ends of the TCP connection have closed (0, 1 or 2). A reset closes both.
    pub fn closed_ends(&self) -> u32 {
        (self.progress & SEEN_BOTH_FINS).count_ones()
    }

    pub fn is_fast_and_open(&self, now: u32) -> bool {
        self.state == FAST && self.is_open(now)
    }
}

pub fn now_seconds() -> u32 {
    clock_gettime(ClockId::Monotonic).tv_sec as u32
}

/// Returns the flows that match `is_wanted` from the eBPF maps `recent` and `connections`.
///
/// A connection can move from `recent` to `connections` at any time. Reading `recent` first ensures
/// that such a connection is not missed.
pub fn all(
    folder: &Path,
    is_wanted: impl Fn(&FlowKey, &FlowValue) -> bool,
) -> Result<BTreeMap<FlowKey, FlowValue>, Error> {
    let mut found = BTreeMap::new();
    for map in [RECENT, CONNECTIONS] {
        let map = map.open(folder)?;
        found.extend(
            map.entries()
                .take(WALK_MAX)
                .filter(|(key, flow)| is_wanted(key, flow)),
        );
    }
    Ok(found)
}

/// Removes all UDP and ping flows from the fast path's maps, so that their next packets pass
/// through the kernel's network stack.
pub fn end_datagrams(folder: &Path) -> Result<(), Error> {
    retain(UDP_LEASES.open(folder)?, |_| false)?;
    retain(RECENT.open(folder)?, |key| key.protocol == u32::from(TCP))
}

fn retain<V: Layout>(
    mut map: Map<FlowKey, V>,
    keep: impl Fn(&FlowKey) -> bool,
) -> Result<(), Error> {
    let keys = Vec::from_iter(map.keys().take(WALK_MAX).filter(|key| !keep(key)));
    keys.iter().try_for_each(|key| map.remove(key))
}

/// Returns the flows that currently use the fast path. Each direction of a UDP flow is a separate
/// entry.
pub fn list(folder: &Path) -> Result<Vec<Flow>, Error> {
    let now = now_seconds();
    let shown = |tuple: Tuple, is_established, expires_seconds: u32| Flow {
        protocol: tuple.protocol,
        client: tuple.source,
        server: tuple.destination,
        is_established,
        expires_in_seconds: expires_seconds - now,
    };
    let mut flows = Vec::new();
    for (key, flow) in all(folder, |_, flow| {
        flow.state == FAST && flow.expires_seconds > now
    })? {
        let has_opened = flow.progress & SEEN_REPLY_AND_HANDSHAKE == SEEN_REPLY_AND_HANDSHAKE;
        flows.push(shown(
            key.request(&flow),
            has_opened && flow.is_open(now),
            flow.expires_seconds,
        ));
    }
    for (key, lease) in UDP_LEASES.open(folder)?.entries().take(1 << 17) {
        let expires_seconds = (lease.expires_ns / 1_000_000_000) as u32;
        if lease.starts_ns != u64::MAX && expires_seconds > now {
            flows.push(shown(key.tuple(0), false, expires_seconds));
        }
    }
    Ok(flows)
}

/// Removes connections from the eBPF maps if they have expired or their pod is gone. Also removes
/// TCP state entries that have no connection. `links` holds the indexes of the current pods' veths.
pub fn sweep(folder: &Path, links: &BTreeSet<u32>) -> Result<(), Error> {
    let now = now_seconds();
    let is_alive = |flow: &FlowValue| {
        flow.expires_seconds > now
            && flow
                .links
                .iter()
                .all(|link| *link == 0 || links.contains(link))
    };
    let mut connections = CONNECTIONS.open(folder)?;
    let mut ended = Vec::new();
    let mut alive_count = 0;
    for (key, flow) in connections.entries().take(1 << 18) {
        if is_alive(&flow) {
            alive_count += 1;
        } else {
            ended.push(key);
        }
    }
    if alive_count >= NEARLY_FULL {
        bpf::count_refused_entry(CONNECTIONS.name);
    }
    ended.iter().try_for_each(|key| connections.remove(key))?;
    retain(TCP_STATES.open(folder)?, |key| {
        connections.get(key).is_some()
    })
}
