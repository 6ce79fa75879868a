//! Stops the node from replying to ARP and ND requests for its pods' addresses once their lease
//! expires. This is needed because the kernel's proxy entries never expire. A node whose agent has
//! died would otherwise keep attracting traffic for an address that has moved to another node.
//!
//! Like the fence inside a pod, this uses two alternating nftables sets whose elements expire. Each
//! renewal rewrites all addresses, so nothing is left behind when a pod ends.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use super::{CHAIN, Side, active_side, sets};
use crate::kernel::nftables::{
    Chain, Element, Family, Field, Hook, Key, Nftables, Rule, Set, SetKind, Step, Table, TableId,
    Transaction,
};
use crate::kernel::{from_octets, octets};

/// The name of the nftables set of addresses that need a lease. The node answers ARP and ND
/// requests for such an address only while the address is also in the set of valid leases.
const FENCED: &str = "fenced";
const ICMPV6: u8 = 58;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;

/// Manages the nftables tables `arp berth-fence` and `ip6 berth-fence` in the node's network
/// namespace. They block ARP and ND replies for addresses whose lease has expired.
#[derive(Debug)]
pub struct ProxyFence {
    /// The nftables socket. It is kept open because closing it blocks in the kernel, which would
    /// delay lease renewals. That in turn would delay the CNI ADD of a pod with a static address,
    /// which waits for a renewal.
    nftables: Nftables,
    /// The changes that [`Self::confirm`] will commit once the servers confirm the renewal.
    pending: Option<Transaction>,
}

impl ProxyFence {
    /// Opens an nftables socket in the calling thread's network namespace. This does not change any
    /// rules yet.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            nftables: Nftables::open()?,
            pending: None,
        })
    }

    pub(crate) fn tables() -> [TableId; 2] {
        [false, true].map(id)
    }

    /// Starts the kernel's timeout for all of the node's fenced addresses. Call this before sending
    /// a lease renewal. The new timeout takes effect only after [`Self::confirm`].
    pub fn arm(&mut self, addresses: &[IpAddr], timeout_ms: u64) -> io::Result<()> {
        self.pending = None;
        let mut now = Transaction::default();
        let mut confirmed = Transaction::default();
        for is_ipv6 in [false, true] {
            let id = id(is_ipv6);
            let own = addresses
                .iter()
                .filter(|address| address.is_ipv6() == is_ipv6);
            let elements: Vec<Element> = own.map(|address| octets(*address).into()).collect();
            let named = active_side(&self.nftables.rules(&id, None)?);
            if elements.is_empty() {
                if named.is_some() {
                    confirmed.delete_table(&id);
                }
                continue;
            }
            if named.is_none() {
                now.replace_table(&table(is_ipv6));
            }
            let side = named.unwrap_or(Side::A).other();
            now.flush_set(&id, side.set(is_ipv6));
            now.add_elements(&id, side.set(is_ipv6), &elements, Some(timeout_ms));
            confirmed.flush_set(&id, FENCED);
            confirmed.add_elements(&id, FENCED, &elements, None);
            confirmed.flush_chain(&id, CHAIN);
            confirmed.add_rule(&id, CHAIN, &rule(is_ipv6, side), None);
        }
        self.nftables.commit(now)?;
        self.pending = Some(confirmed);
        Ok(())
    }

    /// Switches the rules to the timeout that the last call to `arm` started. Call this once the
    /// servers have confirmed the renewal.
    pub fn confirm(&mut self) -> io::Result<()> {
        let changes = self.pending.take().unwrap_or_default();
        self.nftables.commit(changes)
    }

    /// Maps each fenced address to whether its lease is still valid. This is read from the kernel,
    /// so it also works after the agent restarts.
    pub fn leases(&mut self) -> io::Result<BTreeMap<IpAddr, bool>> {
        let mut leases = BTreeMap::new();
        for is_ipv6 in [false, true] {
            let id = id(is_ipv6);
            let Some(side) = active_side(&self.nftables.rules(&id, None)?) else {
                continue;
            };
            let armed = self.nftables.element_keys(&id, side.set(is_ipv6))?;
            for key in self.nftables.element_keys(&id, FENCED)? {
                leases.extend(from_octets(&key).map(|address| (address, armed.contains(&key))));
            }
        }
        Ok(leases)
    }
}

fn id(is_ipv6: bool) -> TableId {
    let family = if is_ipv6 { Family::Ip6 } else { Family::Arp };
    TableId::new(family, "berth-fence")
}

fn table(is_ipv6: bool) -> Table {
    let fenced = Set {
        name: FENCED.into(),
        key: Key::Address { is_ipv6 },
        kind: SetKind::Plain,
        elements: Default::default(),
    };
    let hook = if is_ipv6 {
        Hook::Output
    } else {
        Hook::ArpOutput
    };
    Table {
        id: id(is_ipv6),
        sets: sets().chain([fenced]).collect(),
        chains: vec![Chain::filter(CHAIN, hook, 0, vec![rule(is_ipv6, Side::A)])],
    }
}

fn rule(is_ipv6: bool, side: Side) -> Rule {
    let mut steps = Vec::new();
    let mut claimed = Field::ArpSender;
    if is_ipv6 {
        steps.push(Field::Protocol.is(&[ICMPV6]));
        steps.push(Field::IcmpType.is(&[NEIGHBOUR_ADVERTISEMENT]));
        claimed = Field::NeighbourTarget;
    }
    let is_armed = claimed.is_in(side.set(is_ipv6));
    steps.extend([claimed.is_in(FENCED), !is_armed, Step::Drop]);
    Rule::from(steps)
}

#[cfg(test)]
mod tests {
    use crate::tests::{assert_golden, nft};

    /// Promise: the tables that fence the node's ARP and ND answers are those of the golden file.
    #[test]
    fn the_tables_are_golden() {
        let tables = [false, true].map(|is_ipv6| nft::table(&super::table(is_ipv6)));
        assert_golden("fence-on-node", &tables.concat());
    }
}
