//! The fence of one interface, as nftables tables inside the pod's network namespace.
//!
//! Each family has a table that is named after the interface. Its one chain drops packets from the fenced addresses, unless the address
//! is in the set that the rule names. There are two such sets, whose elements expire in the kernel. One is *armed* before a renewal is
//! sent, and the rules name it only once the renewal is confirmed. So the time runs from before the sending, whatever happens to the agent.

mod proxy;

pub use proxy::ProxyFence;

use std::io;
use std::net::IpAddr;

use crate::kernel::nftables::{
    Chain, Family, Field, Hook, Key, ListedRule, Nftables, Rule, Set, SetKind, Step, Table,
    TableId, Transaction,
};
use crate::kernel::octets;

const CHAIN: &str = "send";
/// `inet` and `arp` see what the kernel sends. `netdev` also sees frames that a program has built itself.
const FAMILIES: [Family; 3] = [Family::Inet, Family::Arp, Family::Netdev];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The rules of a new fence name it.
    A,
    /// It is armed first.
    B,
}

/// Its methods act in the calling thread's network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// `CNI_IFNAME`
    pub interface: String,
    /// At most one of each family.
    pub addresses: Vec<IpAddr>,
    /// Whether it has the `netdev` table, which needs the interface and Linux 5.16.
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
    /// Whether the kernel would accept a fence. It installs nothing.
    pub fn check_support() -> io::Result<()> {
        let fence = Self {
            interface: "probe".to_owned(),
            addresses: vec![IpAddr::from([198, 51, 100, 1])],
            sees_frames: false,
        };
        Nftables::open()?.check(fence.tables(fence.families()))
    }

    /// Replaces all tables. The addresses are silent then.
    pub fn install(&self) -> io::Result<()> {
        Nftables::open()?.commit(self.tables(self.families()))
    }

    /// Adds the `netdev` table. It has no rules until a side is opened, because the pod may be sending already.
    /// Some plugins ask for addresses before they make the interface.
    pub fn install_for_frames(&mut self) -> io::Result<()> {
        let mut changes = self.tables(&[Family::Netdev]);
        changes.flush_chain(&self.id(Family::Netdev), CHAIN);
        Nftables::open()?.commit(changes)?;
        self.sees_frames = true;
        Ok(())
    }

    /// Starts the kernel's timer for this side. The rules must name the other one.
    pub fn arm(&self, side: Side, timeout_ms: u64) -> io::Result<()> {
        self.change(|changes, table| {
            for address in self.addresses_in(table.family) {
                let set = side.set(address.is_ipv6());
                changes.flush_set(table, set);
                changes.add_elements(table, set, [&octets(address).into()], Some(timeout_ms));
            }
        })
    }

    /// The rules name this side from now on.
    pub fn open(&self, side: Side) -> io::Result<()> {
        self.change(|changes, table| {
            changes.flush_chain(table, CHAIN);
            for rule in self.rules(table.family, side) {
                changes.add_rule(table, CHAIN, &rule, None);
            }
        })
    }

    /// Silences the addresses at once, whichever side the rules name.
    pub fn close(&self) -> io::Result<()> {
        self.change(|changes, table| sets().for_each(|set| changes.flush_set(table, &set.name)))
    }

    /// Removes whatever tables it has.
    pub fn lift(&self) -> io::Result<()> {
        let (mut nftables, mut changes) = (Nftables::open()?, Transaction::default());
        for table in FAMILIES.map(|family| self.id(family)) {
            if nftables.has_table(&table)? {
                changes.delete_table(&table);
            }
        }
        nftables.commit(changes)
    }

    /// Removes an interface's fence unless its lease has expired. Whether the interface can send afterwards.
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

    /// Whether an interface has a fence, open or closed.
    pub fn exists(interface: &str) -> io::Result<bool> {
        Nftables::open()?.has_table(&TableId::new(Family::Inet, &format!("berth-{interface}")))
    }

    /// Takes over what an earlier run installed, and returns the side that its rules name.
    pub fn adopt(&mut self) -> io::Result<Option<Side>> {
        let mut nftables = Nftables::open()?;
        self.sees_frames = nftables.has_table(&self.id(Family::Netdev))?;
        let rules = nftables.rules(&self.id(Family::Inet), None)?;
        Ok(named_side(&rules))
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
            let hook = match family {
                Family::Arp => Hook::ArpOutput,
                Family::Netdev => Hook::Egress(self.interface.clone()),
                _ => Hook::Output,
            };
            changes.replace_table(&Table {
                id: self.id(family),
                sets: sets().collect(),
                chains: vec![Chain::filter(CHAIN, hook, 0, self.rules(family, Side::A))],
            });
        }
        changes
    }

    fn rules(&self, family: Family, side: Side) -> Vec<Rule> {
        let of = |address: IpAddr| {
            senders(family, address.is_ipv6())
                .into_iter()
                .map(move |(kind, sender)| {
                    let is_armed = sender.is_in(side.set(address.is_ipv6()));
                    let steps = [sender.is(&octets(address)), !is_armed, Step::Drop];
                    Rule::from(Vec::from_iter(kind.into_iter().chain(steps)))
                })
        };
        self.addresses_in(family).flat_map(of).collect()
    }
}

fn named_side(rules: &[ListedRule]) -> Option<Side> {
    [Side::A, Side::B].into_iter().find(|side| {
        let sets = [side.set(false), side.set(true)];
        rules
            .iter()
            .any(|rule| sets.iter().any(|set| rule.mentions(set)))
    })
}

/// The kinds of packets that a family sees, each with the field that names its sender.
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
