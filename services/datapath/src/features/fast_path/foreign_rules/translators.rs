//! Finds other programs' rules that change the source of pods' packets.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use ipnet::IpNet;

use super::evaluate::{Packets, Seen, findings};
use super::expressions::{SET_SOURCE, translate};
use super::legacy::Listing;
use super::model::{
    BaseChain, Effect, Field, Hook, Kind, NEW, Rule, Step, Table, UNICAST, Verdict,
};
use super::values::Values;
use super::{Reader, RuleMonitor, base_chain, legacy_tables};
use crate::PodRanges;
use crate::kernel::Kernel;
use crate::kernel::nftables::{Family, Nftables, TableId};
use crate::model::attachment::MAIN_PREFIX;

/// By this comment the administrator says that a rule is wanted.
pub const ALLOW_COMMENT: &str = "berth-allow";
/// Statements and targets. NAT chains are read only at the hook where they change the source.
const TRANSLATIONS: [&str; 7] = [
    "masq",
    "nat",
    "MASQUERADE",
    "SNAT",
    "NETMAP",
    "SNPT",
    SET_SOURCE,
];
const LEGACY_NAT_PRIORITY: i32 = 100;
/// More would not fit into a message.
const SUSPECTS_MAX: usize = 3;

/// The first packet of a pod's connection.
#[derive(Debug)]
pub struct Call {
    pub pod: IpAddr,
    pub to: IpAddr,
    pub protocol: u8,
    pub port: u16,
    /// By which it left.
    pub link: String,
}

/// A rule that changes the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Translator {
    /// Its table, chain and number, in words.
    pub place: String,
    pub is_allowed: bool,
    /// All conditions on the way to it are understood.
    pub is_certain: bool,
}

/// The rule that has translated this packet, or else those that may have. NAT chains behind `last_priority` have had no say.
pub fn of_call(call: &Call, last_priority: i32) -> io::Result<Vec<Translator>> {
    let packets = first_packets([call.pod])
        .with(Field::Destination, Values::of_networks([call.to.into()]))
        .with(Field::Protocol, Values::of([call.protocol]))
        .with(Field::DestinationPort, Values::of([call.port]))
        .with(Field::OutLink, Values::of_links([&call.link]));
    let mut monitor = RuleMonitor::default();
    let mut search = Search::open(&mut monitor, call.pod, last_priority)?;
    if last_priority >= LEGACY_NAT_PRIORITY {
        search.add_legacy(Kind::Nat);
    }
    if call.pod.is_ipv6() {
        // For SNPT.
        search.add_legacy(Kind::Filter);
    }
    if let Some(first) = search.find(&packets, Doubt::Acquits)?.into_iter().next() {
        return Ok(vec![first]);
    }
    let mut suspects = search.find(&packets, Doubt::Suspects)?;
    suspects.truncate(SUSPECTS_MAX);
    Ok(suspects)
}

/// The nftables rules that translate some packets from these pods, all of one family, to outside hosts.
pub fn of_pods(
    pods: &BTreeSet<IpAddr>,
    peers: &PodRanges,
    last_priority: i32,
) -> io::Result<Vec<Translator>> {
    let Some(&pod) = pods.first() else {
        return Ok(Vec::new());
    };
    let mut monitor = RuleMonitor::default();
    let mut search = Search::open(&mut monitor, pod, last_priority)?;
    let mut links = search.reader.kernel.links().map_err(io::Error::other)?;
    links.retain(|link| link.is_up && !link.is_loopback && !link.is_berths());
    let listed = peers.pods.iter().copied().map(IpNet::from);
    let inside = listed.chain(peers.exclusive.iter().copied());
    let inside = Values::of_networks(inside.filter(|one| one.addr().is_ipv6() == pod.is_ipv6()));
    let packets = first_packets(pods.iter().copied())
        .with(Field::Destination, inside.complement())
        .with(
            Field::OutLink,
            Values::of_links(links.iter().map(|link| &link.name)),
        );
    search.find(&packets, Doubt::Acquits)
}

fn first_packets(pods: impl IntoIterator<Item = IpAddr>) -> Packets {
    Packets::all(Seen::None)
        .with(
            Field::Source,
            Values::of_networks(pods.into_iter().map(IpNet::from)),
        )
        .with(Field::SourceType, Values::of([UNICAST]))
        .with(Field::DestinationType, Values::of([UNICAST]))
        .with(Field::InLink, Values::of_links([format!("{MAIN_PREFIX}+")]))
        .with(Field::State, Values::of([NEW]))
}

/// What a condition that is not understood means for the rules behind it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Doubt {
    Acquits,
    Suspects,
}

struct Search<'a> {
    reader: Reader<'a>,
    family: Family,
    bases: Vec<BaseChain>,
    legacy: BTreeMap<TableId, Listing>,
    /// The places of the rules that have [`ALLOW_COMMENT`].
    allowed: BTreeSet<String>,
}

impl<'a> Search<'a> {
    fn open(monitor: &'a mut RuleMonitor, pod: IpAddr, last_priority: i32) -> io::Result<Self> {
        let family = if pod.is_ipv6() {
            Family::Ip6
        } else {
            Family::Ip
        };
        let mut nftables = Nftables::open().map_err(io::Error::other)?;
        let mut chains = monitor.base_chains(&mut nftables)?;
        chains.retain(|chain| !chain.is_nat || chain.priority <= last_priority);
        // Among equal priorities the newest chain runs first.
        chains.reverse();
        chains.sort_by_key(|chain| chain.priority);
        let bases = chains.iter().filter_map(|chain| {
            base_chain(chain, family).filter(|base| is_on_the_way(base, chain.is_nat))
        });
        Ok(Self {
            reader: Reader {
                nftables,
                kernel: Kernel::open().map_err(io::Error::other)?,
                monitor,
                kind: Kind::Nat,
                error: None,
            },
            family,
            bases: bases.collect(),
            legacy: BTreeMap::new(),
            allowed: BTreeSet::new(),
        })
    }

    /// Without the program iptables-legacy, the rule may still be found in nftables.
    fn add_legacy(&mut self, kind: Kind) {
        for (id, table) in legacy_tables(self.family, kind).unwrap_or_default() {
            let bases = table
                .bases
                .iter()
                .filter(|base| is_on_the_way(base, kind == Kind::Nat));
            self.bases.extend(bases.cloned());
            self.legacy.insert(id, table);
        }
    }

    fn find(&mut self, packets: &Packets, doubt: Doubt) -> io::Result<Vec<Translator>> {
        let mut known = BTreeMap::<(Table, String), Rc<[Rule]>>::new();
        let mut all = Vec::new();
        for base in self.bases.clone() {
            let mut rules = |table: &Table, name: &str| {
                let key = (table.clone(), name.to_owned());
                if let Some(rules) = known.get(&key) {
                    return Ok(rules.clone());
                }
                let rules = self.rules(table, name)?.into_iter();
                let rules = rules.map(|rule| doubt.settle(rule)).collect();
                Ok(known.entry(key).or_insert(rules).clone())
            };
            for found in findings(&base, packets.clone(), &mut rules)? {
                if let Effect::Other(place) = found.effect {
                    all.push(Translator {
                        is_allowed: self.allowed.contains(&place),
                        is_certain: doubt == Doubt::Acquits,
                        place,
                    });
                }
            }
        }
        all.dedup();
        self.reader.error.take().map_or(Ok(all), Err)
    }

    fn rules(&mut self, table: &Table, chain: &str) -> io::Result<Vec<Rule>> {
        let mut rules = Vec::new();
        match table {
            Table::Legacy(id) => {
                for (rule, number) in self.legacy[id]
                    .rules(chain, &mut self.reader)
                    .into_iter()
                    .zip(1..)
                {
                    rules.push(labelled(
                        rule,
                        &format!("rule {number} in chain {chain} of {table}"),
                    ));
                }
            }
            Table::Nftables(id) => {
                for listed in self.reader.nftables.rules(id, Some(chain))? {
                    let handle = listed.handle().unwrap_or_default();
                    let place =
                        format!("the rule with handle {handle} in chain {chain} of {table}");
                    let parts =
                        translate(&listed, id, self.family == Family::Ip6, &mut self.reader);
                    rules.extend(parts.into_iter().map(|rule| labelled(rule, &place)));
                    self.allowed
                        .extend(listed.mentions(ALLOW_COMMENT).then_some(place));
                }
            }
        }
        Ok(rules)
    }
}

fn is_on_the_way(base: &BaseChain, is_nat: bool) -> bool {
    base.hook == Hook::Postrouting || !is_nat && !matches!(base.hook, Hook::Input | Hook::Output)
}

/// A translation becomes the rule's only effect, and is named by the rule's place.
fn labelled(rule: Rule, place: &str) -> Rule {
    let mut kept = Vec::new();
    let mut steps = rule.into_iter().peekable();
    while let Some(step) = steps.next() {
        match step {
            Step::Effect(Effect::Other(name)) if TRANSLATIONS.contains(&name.as_str()) => {
                kept.extend([Step::unknown(place), Step::Verdict(Verdict::Accept)]);
                break;
            }
            // `notrack`, which stateless NAT has, is no condition.
            Step::Effect(Effect::Track) => drop(steps.next_if_eq(&Step::PerPacket)),
            Step::Effect(_) => {}
            other => kept.push(other),
        }
    }
    kept
}

impl Doubt {
    fn settle(self, mut rule: Rule) -> Rule {
        let is_unknown = |step: &Step| matches!(step, Step::PerFlow | Step::PerPacket);
        let leads_on = |step: &Step| {
            matches!(
                step,
                Step::Effect(_) | Step::Verdict(Verdict::Jump(_) | Verdict::Goto(_))
            )
        };
        if self == Self::Suspects {
            // An earlier chain may have set any mark.
            for step in rule.iter_mut().filter(|step| matches!(step, Step::Mark(_))) {
                *step = Step::PerFlow;
            }
        } else if rule.iter().any(is_unknown) && rule.iter().any(leads_on) {
            rule.clear();
        } else {
            rule.retain(|step| !is_unknown(step));
        }
        rule
    }
}
