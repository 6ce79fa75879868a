//! Detects other programs on the node that try to open a BGP session with the same router and the
//! same local address as Berth. The design is described in the `OVERVIEW.md` of `services/bgp`.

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
use table::{Activity, id};

/// The `SO_PRIORITY` value that identifies the packets of Berth's own BGP sessions. Unlike a packet
/// mark, it does not affect routing. Its low bits select the "interactive" class in queueing
/// disciplines.
pub const OWN_PRIORITY: u32 = 0xbe57_0006;
const BGP_PORT: u16 = 179;
/// How often to repair the nftables table, and to refresh the list of sockets that listen on the
/// BGP port.
const REFRESH_EVERY: Duration = Duration::from_secs(2);

/// A pair of a local address and a BGP router. A router accepts only one session for each such
/// pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peering {
    pub local: IpAddr,
    pub router: SocketAddr,
}

/// Watches for other BGP speakers on this node. Its nftables table stays in the kernel after this
/// value is dropped, and keeps recording their connections.
#[derive(Debug, Default)]
pub struct SpeakerWatch {
    /// The watched sessions, keyed by the name of the BGP peer.
    peerings: BTreeMap<String, Peering>,
    table: ManagedTable,
    /// The keys that each nftables set had when it was last read. They are used to refill the sets
    /// if another program flushes the ruleset.
    keys: BTreeMap<String, Vec<Vec<u8>>>,
    listeners: Vec<TcpSocket>,
    refreshed_at: Option<Instant>,
    has_failed: bool,
}

/// Deletes the nftables table that records other programs' BGP connections.
pub fn remove() -> Result<(), Error> {
    ManagedTable::remove([id()])
}

impl Peering {
    /// Returns true if another process has a TCP connection with the router, or is opening one.
    /// This is expensive, because the kernel scans all connections.
    pub fn has_other_socket(self) -> bool {
        !self.other_sockets(ESTABLISHED | SYN_SENT).is_empty()
    }

    fn other_sockets(self, states: u32) -> Vec<TcpSocket> {
        let mut all = tcp_sockets::list(states, Port::Peer(self.router.port()));
        all.extend(tcp_sockets::list(states, Port::Local(BGP_PORT)));
        all.retain(|socket| self.matches_connection(socket.ends) && !socket.is_own());
        all
    }

    fn matches_connection(self, ends: Ends) -> bool {
        let is_accepted = ends.local.port() == BGP_PORT
            && ends.peer.ip() == self.router.ip()
            && !self.is_within_node();
        ends.local.ip() == self.local && (ends.peer == self.router || is_accepted)
    }

    /// Returns true if the router runs on this node. In that case, the program that listens on the
    /// BGP port is the router itself, and not a competing speaker.
    fn is_within_node(self) -> bool {
        self.router.ip().is_loopback() || self.router.ip() == self.local
    }
}

impl SpeakerWatch {
    /// Starts or continues watching a BGP session, and repairs the nftables table if necessary.
    /// Call this before any query about `peering`.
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

    /// Stops watching all BGP peers except `peers`. If none remain, this deletes the nftables
    /// table, even if an earlier agent process created it.
    pub fn retain(&mut self, peers: &BTreeSet<String>) {
        let had_some = !self.peerings.is_empty();
        self.peerings.retain(|name, _| peers.contains(name));
        if peers.is_empty() && (had_some || self.refreshed_at.is_none()) {
            self.refresh();
            self.keys.clear();
        }
    }

    /// Returns true if another program is exchanging BGP messages with the router. This stays true
    /// after that program's last packet, for a little longer than the usual BGP restart time of 120
    /// s.
    pub fn has_speaker(&mut self, peering: Peering) -> bool {
        self.has_activity(Activity::Speaking, peering)
    }

    /// Returns true if another program has just started to connect to the router.
    ///
    /// Berth drops that program's first SYN, which TCP retransmits after a second. If Berth closes
    /// its own session within that second, the router never sees two connections.
    pub fn has_dialer(&mut self, peering: Peering) -> bool {
        self.has_activity(Activity::Dialing, peering)
    }

    /// Returns the inode of the listening socket that would accept a BGP connection from the
    /// router, if there is one.
    pub fn listener(&self, peering: Peering) -> Option<u32> {
        let fits = |socket: &&TcpSocket| {
            let address = socket.ends.local.ip();
            address == peering.local
                || address.is_unspecified() && (address.is_ipv6() || peering.local.is_ipv4())
        };
        let inodes = self
            .listeners
            .iter()
            .filter(fits)
            .map(|socket| socket.inode);
        inodes.min().filter(|_| !peering.is_within_node())
    }

    fn has_activity(&mut self, seen: Activity, peering: Peering) -> bool {
        if self.table.written().is_none() {
            return false;
        }
        let keys = self.read(&seen.name(peering.local.is_ipv6()));
        keys.iter()
            .filter_map(|key| table::read_key(key))
            .any(|ends| peering.matches_connection(ends))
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
        // Compare only the chains, because the kernel fills the sets at run time.
        if self.table.verify()
            && self
                .table
                .written()
                .is_some_and(|written| written.chains == wanted.chains)
        {
            return Ok(());
        }
        let filled = self.with_elements(wanted);
        self.table.forget();
        self.table.write(filled)
    }

    /// Fills the sets of a new table, so that it starts with the BGP connections that are already
    /// known. These are the old table's elements, and any session that another program established
    /// while no table was recording.
    fn with_elements(&mut self, mut table: Table) -> Table {
        let sockets = Vec::from_iter(
            self.peerings
                .values()
                .flat_map(|peering| peering.other_sockets(ESTABLISHED)),
        );
        for set in &mut table.sets {
            let running = sockets
                .iter()
                .filter(|socket| set.name == Activity::Speaking.name(socket.ends.local.is_ipv6()));
            let keys = running
                .map(|socket| table::key(socket.ends))
                .chain(self.read(&set.name).to_vec());
            set.elements = Arc::new(keys.map(Element::from).collect());
        }
        table
    }
}
