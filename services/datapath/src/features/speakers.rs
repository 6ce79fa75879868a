//! Finds other programs of the node that want one of Berth's BGP sessions. The speaker's `OVERVIEW.md` has the design.

mod source;
mod table;

pub use source::source_address;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::kernel::nftables::{Element, ManagedTable, Table};
use crate::kernel::tcp::Ends;
use crate::kernel::tcp_sockets::{self, ESTABLISHED, LISTEN, Port, SYN_SENT, TcpSocket};
use crate::model::error::Error;
use table::{Seen, id};

/// The SO_PRIORITY of Berth's own sessions. Unlike a mark, it changes no route. Its low bits mean "interactive" to a queue.
pub const OWN_PRIORITY: u32 = 0xbe57_0006;
const BGP_PORT: u16 = 179;
const REFRESH_EVERY: Duration = Duration::from_secs(2);

/// A router takes one session for each of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peering {
    pub local: IpAddr,
    pub router: SocketAddr,
}

/// Its table outlasts it, and goes on recording.
#[derive(Debug, Default)]
pub struct SpeakerWatch {
    /// By the peer's name.
    peerings: BTreeMap<String, Peering>,
    table: ManagedTable,
    /// The keys of each set as last read, for when another program flushes the ruleset.
    keys: BTreeMap<String, Vec<Vec<u8>>>,
    listeners: Vec<TcpSocket>,
    refreshed_at: Option<Instant>,
    has_failed: bool,
}

/// Deletes the table.
pub fn remove() -> Result<(), Error> {
    ManagedTable::remove([id()])
}

impl Peering {
    /// Whether another process has a connection with the router, or is opening one. The kernel walks all connections for it.
    pub fn has_other_socket(self) -> bool {
        !self.other_sockets(ESTABLISHED | SYN_SENT).is_empty()
    }

    fn other_sockets(self, states: u32) -> Vec<TcpSocket> {
        let mut all = tcp_sockets::list(states, Port::Peer(self.router.port()));
        all.extend(tcp_sockets::list(states, Port::Local(BGP_PORT)));
        all.retain(|one| self.has(one.ends) && !one.is_own());
        all
    }

    fn has(self, ends: Ends) -> bool {
        let is_accepted = ends.local.port() == BGP_PORT
            && ends.peer.ip() == self.router.ip()
            && !self.is_within_node();
        ends.local.ip() == self.local && (ends.peer == self.router || is_accepted)
    }

    /// Then the program on BGP's port is the router itself.
    fn is_within_node(self) -> bool {
        self.router.ip().is_loopback() || self.router.ip() == self.local
    }
}

impl SpeakerWatch {
    /// Call it before asking about the peering. It also repairs the table.
    pub fn watch(&mut self, peer: &str, peering: Peering) {
        let is_new = self.peerings.insert(peer.to_owned(), peering) != Some(peering);
        if is_new
            || self
                .refreshed_at
                .is_none_or(|at| at.elapsed() >= REFRESH_EVERY)
        {
            self.listeners = tcp_sockets::list(LISTEN, Port::Local(BGP_PORT));
            self.refresh();
        }
    }

    /// Forgets all other peers. Without any, it deletes the table, also that of an earlier run.
    pub fn retain(&mut self, peers: &BTreeSet<String>) {
        let had_some = !self.peerings.is_empty();
        self.peerings.retain(|name, _| peers.contains(name));
        if peers.is_empty() && (had_some || self.refreshed_at.is_none()) {
            self.refresh();
            self.keys.clear();
        }
    }

    /// Whether another program speaks BGP with the router, or did so within its restart time.
    pub fn has_speaker(&mut self, peering: Peering) -> bool {
        self.has(Seen::Speaking, peering)
    }

    /// Whether another program has just begun to connect. If Berth leaves within a second, the router sees only that one.
    pub fn has_dialer(&mut self, peering: Peering) -> bool {
        self.has(Seen::Dialing, peering)
    }

    /// The inode of the socket that would get a connection from the router.
    pub fn listener(&self, peering: Peering) -> Option<u32> {
        let fits = |one: &&TcpSocket| {
            let address = one.ends.local.ip();
            address == peering.local
                || address.is_unspecified() && (address.is_ipv6() || peering.local.is_ipv4())
        };
        let inodes = self.listeners.iter().filter(fits).map(|one| one.inode);
        inodes.min().filter(|_| !peering.is_within_node())
    }

    fn has(&mut self, seen: Seen, peering: Peering) -> bool {
        if self.table.written().is_none() {
            return false;
        }
        let keys = self.read(&seen.name(peering.local.is_ipv6()));
        keys.iter()
            .filter_map(|key| table::read_key(key))
            .any(|ends| peering.has(ends))
    }

    fn read(&mut self, set: &str) -> &[Vec<u8>] {
        let known = self.keys.entry(set.to_owned()).or_default();
        if let Ok(nftables) = self.table.socket()
            && let Ok(keys) = nftables.element_keys(&id(), set)
        {
            *known = keys;
        }
        known
    }

    fn refresh(&mut self) {
        self.refreshed_at = Some(Instant::now());
        let outcome = self.write();
        if let Err(reason) = &outcome
            && !self.has_failed
            && !self.peerings.is_empty()
        {
            tracing::warn!(%reason, "Berth may not notice a BGP speaker that starts later on this node; load the kernel's nftables modules");
        }
        self.has_failed = outcome.is_err() && !self.peerings.is_empty();
    }

    fn write(&mut self) -> Result<(), Error> {
        let wanted = table::table(self.peerings.values());
        // The rules fill the sets, so only the chains are compared.
        if self.table.verify()
            && self
                .table
                .written()
                .is_some_and(|it| it.chains == wanted.chains)
        {
            return Ok(());
        }
        let filled = self.with_elements(wanted);
        self.table.forget();
        self.table.write(filled)
    }

    /// What the old table had, and the sessions that began while no rule watched them.
    fn with_elements(&mut self, mut table: Table) -> Table {
        let sockets = Vec::from_iter(
            self.peerings
                .values()
                .flat_map(|one| one.other_sockets(ESTABLISHED)),
        );
        for set in &mut table.sets {
            let running = sockets
                .iter()
                .filter(|one| set.name == Seen::Speaking.name(one.ends.local.is_ipv6()));
            let keys = running
                .map(|one| table::key(one.ends))
                .chain(self.read(&set.name).to_vec());
            set.elements = Arc::new(keys.map(Element::from).collect());
        }
        table
    }
}
