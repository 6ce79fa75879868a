//! Implements the fence, which stops a pod from sending from its addresses once their lease has
//! expired. The fence consists of nftables tables in the pod's network namespace.
//!
//! There is one table for each nftables family, named after the pod's interface. Each table has two
//! alternating sets of allowed addresses, called sides, whose elements the kernel expires. The
//! table's only chain drops packets from a fenced address, unless the address is in the side that
//! is in use.
//!
//! A lease is renewed in two steps:
//! 1. Before sending the request, the agent *arms* the unused side. That adds the addresses to it
//!    and starts their timeout.
//! 2. Once the servers confirm the renewal, the agent switches the rules to that side.
//!
//! So the lease always counts from before the request was sent, even if the agent stalls or
//! crashes.

mod proxy;

pub use proxy::ProxyFence;

use std::io;
use std::net::IpAddr;

use crate::kernel::nftables::{
    Chain, Family, Field, Hook, Key, ListedRule, Nftables, Rule, Set, SetKind, Step, Table,
    TableId, Transaction,
};
use crate::kernel::octets;
use crate::model::error::During;

const CHAIN: &str = "send";
/// The nftables families in which a fence has a table. `inet` and `arp` filter the packets that the
/// kernel sends. `netdev` also filters raw frames that a program has built itself.
const FAMILIES: [Family; 3] = [Family::Inet, Family::Arp, Family::Netdev];

/// One of a fence's two sets of allowed addresses. The rules use one side while the other is
/// prepared for the next lease renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The side that the rules of a newly installed fence refer to.
    A,
    /// The side that takes over at the first lease renewal.
    B,
}

/// The nftables rules that block a pod interface's addresses when their lease expires. All methods
/// act on the calling thread's network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The name of the pod's interface, from `CNI_IFNAME`.
    pub interface: String,
    /// The fenced addresses: at most one IPv4 and one IPv6 address.
    pub addresses: Vec<IpAddr>,
    /// True if the fence includes the `netdev` table, which filters raw frames. That table requires
    /// Linux 5.16, and the interface must already exist.
    pub sees_frames: bool,
}

impl Side {
    pub fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }

    fn set(self, is_ipv6: bool) -> &'static str {
        match (self, is_ipv6) {
            (Self::A, false) => "armed-a4",
            (Self::A, true) => "armed-a6",
            (Self::B, false) => "armed-b4",
            (Self::B, true) => "armed-b6",
        }
    }
}

impl Fence {
    /// Checks that the kernel supports the nftables rules of a fence, without installing anything.
    pub fn check_support() -> io::Result<()> {
        let fence = Self {
            interface: "probe".to_owned(),
            addresses: vec![IpAddr::from([198, 51, 100, 1])],
            sees_frames: false,
        };
        let mut nftables = Nftables::open()?;
        let checked = nftables.check(fence.tables(fence.families()));
        let tables = Vec::from_iter(fence.families().iter().map(|family| fence.table(*family)));
        let checked = checked.during("create a fence's nftables tables");
        Ok(checked.map_err(|error| error.caused_by(nftables.missing_features(&tables)))?)
    }

    /// Installs the fence's tables, replacing any existing ones. The pod cannot send from the
    /// fenced addresses until `arm` and then `open` have been called.
    pub fn install(&self) -> io::Result<()> {
        Nftables::open()?.commit(self.tables(self.families()))
    }

    /// Adds the `netdev` table, which filters raw frames. The table needs the interface to exist.
    /// This is a separate step because some CNI plugins request addresses before they create the
    /// interface.
    ///
    /// The table stays without rules until the next call to `open`, so that it does not block a pod
    /// that is already sending.
    pub fn install_for_frames(&mut self) -> io::Result<()> {
        let mut changes = self.tables(&[Family::Netdev]);
        changes.flush_chain(&self.id(Family::Netdev), CHAIN);
        Nftables::open()?.commit(changes)?;
        self.sees_frames = true;
        Ok(())
    }

    /// Prepares a lease renewal: adds the addresses to the sets of `side`, which starts their
    /// timeout in the kernel. `side` must be the side that the rules are not using.
    pub fn arm(&self, side: Side, timeout_ms: u64) -> io::Result<()> {
        self.change(|changes, table| {
            for address in self.addresses_in(table.family) {
                let set = side.set(address.is_ipv6());
                changes.flush_set(table, set);
                changes.add_elements(table, set, [&octets(address).into()], Some(timeout_ms));
            }
        })
    }

    /// Switches the rules to the address sets of `side`. The pod can then send from its addresses
    /// until they time out in those sets.
    pub fn open(&self, side: Side) -> io::Result<()> {
        self.change(|changes, table| {
            changes.flush_chain(table, CHAIN);
            for rule in self.rules(table.family, side) {
                changes.add_rule(table, CHAIN, &rule, None);
            }
        })
    }

    /// Blocks the addresses immediately by emptying the sets of both sides.
    pub fn close(&self) -> io::Result<()> {
        self.change(|changes, table| sets().for_each(|set| changes.flush_set(table, &set.name)))
    }

    /// Removes the fence by deleting its nftables tables. Tables that do not exist are skipped.
    pub fn lift(&self) -> io::Result<()> {
        let mut nftables = Nftables::open()?;
        let mut changes = Transaction::default();
        for table in FAMILIES.map(|family| self.id(family)) {
            if nftables.has_table(&table)? {
                changes.delete_table(&table);
            }
        }
        nftables.commit(changes)
    }

    /// Removes the fence from an interface, but only if the lease of the interface's addresses is
    /// still valid. Returns true if the interface can send afterwards.
    pub fn lift_if_open(interface: &str) -> io::Result<bool> {
        let mut fence = Self {
            interface: interface.to_owned(),
            addresses: Vec::new(),
            sees_frames: false,
        };
        let Some(side) = fence.adopt()? else {
            return Ok(true);
        };
        for is_ipv6 in [false, true] {
            if !Nftables::open()?
                .element_keys(&fence.id(Family::Inet), side.set(is_ipv6))?
                .is_empty()
            {
                return fence.lift().map(|()| true);
            }
        }
        Ok(false)
    }

    /// Returns true if the interface has a fence, whether or not it is currently blocking packets.
    pub fn exists(interface: &str) -> io::Result<bool> {
        Nftables::open()?.has_table(&TableId::new(Family::Inet, &format!("berth-{interface}")))
    }

    /// Takes over a fence that an earlier agent process installed. Returns the side that its rules
    /// refer to, or `None` if there is no fence.
    pub fn adopt(&mut self) -> io::Result<Option<Side>> {
        let mut nftables = Nftables::open()?;
        self.sees_frames = nftables.has_table(&self.id(Family::Netdev))?;
        let rules = nftables.rules(&self.id(Family::Inet), None)?;
        Ok(active_side(&rules))
    }

    fn families(&self) -> &'static [Family] {
        &FAMILIES[..if self.sees_frames { 3 } else { 2 }]
    }

    fn id(&self, family: Family) -> TableId {
        TableId::new(family, &format!("berth-{}", self.interface))
    }

    fn addresses_in(&self, family: Family) -> impl Iterator<Item = IpAddr> {
        let all = self.addresses.iter().copied();
        all.filter(move |address| family != Family::Arp || address.is_ipv4())
    }

    fn change(&self, mut each: impl FnMut(&mut Transaction, &TableId)) -> io::Result<()> {
        let mut changes = Transaction::default();
        for family in self.families() {
            each(&mut changes, &self.id(*family));
        }
        Nftables::open()?.commit(changes)
    }

    fn tables(&self, families: &[Family]) -> Transaction {
        let mut changes = Transaction::default();
        for &family in families {
            changes.replace_table(&self.table(family));
        }
        changes
    }

    fn table(&self, family: Family) -> Table {
        let hook = match family {
            Family::Arp => Hook::ArpOutput,
            Family::Netdev => Hook::Egress(self.interface.clone()),
            _ => Hook::Output,
        };
        Table {
            id: self.id(family),
            sets: sets().collect(),
            chains: vec![Chain::filter(CHAIN, hook, 0, self.rules(family, Side::A))],
        }
    }

    fn rules(&self, family: Family, side: Side) -> Vec<Rule> {
        let rules_for = |address: IpAddr| {
            senders(family, address.is_ipv6())
                .into_iter()
                .map(move |(kind, sender)| {
                    let is_armed = sender.is_in(side.set(address.is_ipv6()));
                    let steps = [sender.is(&octets(address)), !is_armed, Step::Drop];
                    Rule::from(Vec::from_iter(kind.into_iter().chain(steps)))
                })
        };
        self.addresses_in(family).flat_map(rules_for).collect()
    }
}

fn active_side(rules: &[ListedRule]) -> Option<Side> {
    [Side::A, Side::B].into_iter().find(|side| {
        let sets = [side.set(false), side.set(true)];
        rules
            .iter()
            .any(|rule| sets.iter().any(|set| rule.mentions(set)))
    })
}

/// Lists the kinds of packet that a table of this nftables family must check. Each entry has an
/// optional match for that kind, and the field that holds the sender's address.
fn senders(family: Family, is_ipv6: bool) -> Vec<(Option<Step>, Field)> {
    let frame = |kind: u16| Some(Field::EtherType.is(&kind.to_be_bytes()));
    let source = Field::Source { is_ipv6 };
    match family {
        Family::Arp => vec![(None, Field::ArpSender)],
        Family::Netdev if is_ipv6 => vec![(frame(0x86dd), source)],
        Family::Netdev => vec![(frame(0x0800), source), (frame(0x0806), Field::ArpSender)],
        _ => vec![(Some(Step::family(is_ipv6)), source)],
    }
}

fn sets() -> impl Iterator<Item = Set> {
    let both = |side: Side| {
        [false, true].map(|is_ipv6| Set {
            name: side.set(is_ipv6).into(),
            key: Key::Address { is_ipv6 },
            kind: SetKind::Expiring,
            elements: Default::default(),
        })
    };
    [Side::A, Side::B].into_iter().flat_map(both)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{assert_golden, nft, parse};

    /// Promise: a fence's tables are those of the golden file.
    #[test]
    fn the_tables_are_golden() {
        let fence = Fence {
            interface: "eth0".into(),
            addresses: vec![parse("198.51.100.7"), parse("fd00::7")],
            sees_frames: true,
        };
        assert_golden(
            "fence-in-pod",
            &nft::transaction(fence.tables(fence.families())),
        );
    }

    /// Promise: every rule drops only what one of the fenced addresses sends, and only while the named side lacks it.
    #[test]
    fn rules_concern_the_fenced_addresses_alone() {
        let fence = Fence {
            interface: "eth0".into(),
            addresses: ["198.51.100.7", "fd00::7"]
                .map(|text| text.parse().expect("an address"))
                .into(),
            sees_frames: true,
        };
        let rules = FAMILIES.map(|family| fence.rules(family, Side::B)).concat();
        assert_eq!(rules.len(), 6);
        for rule in rules {
            let [
                ..,
                Step::Compare {
                    value,
                    is_equal: true,
                    ..
                },
                Step::Lookup {
                    set,
                    is_member: false,
                    ..
                },
                Step::Drop,
            ] = &rule.steps[..]
            else {
                panic!("{rule:?}");
            };
            assert!(fence.addresses.iter().any(|own| octets(*own) == *value));
            assert!(set.starts_with("armed-b"));
        }
    }
}
