//! Finds the netfilter rules of other programs that change the source address of pod packets.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use ipnet::IpNet;

use crate::host::rules::evaluate::{Packets, Seen, findings};
use crate::host::rules::expressions::SET_SOURCE;
use crate::host::rules::model::{
    BaseChain, Effect, Field, Hook, NEW, Rule, Step, Table, UNICAST, Verdict,
};
use crate::host::rules::values::Values;
use crate::host::rules::{Depth, RuleReader};
use crate::kernel::nftables::{Family, RecordedFlow};
use crate::model::attachment::MAIN_PREFIX;
use crate::{Host, PodRanges};

/// The comment that an administrator puts on a netfilter rule to show that its source translation
/// is intentional.
pub const ALLOW_COMMENT: &str = "berth-allow";
/// The nftables statements and iptables targets that can change a packet's source address. Some of
/// them can also change the destination, but NAT chains are read only at postrouting, where they
/// change the source.
const TRANSLATIONS: [&str; 7] = [
    "masq",
    "nat",
    "MASQUERADE",
    "SNAT",
    "NETMAP",
    "SNPT",
    SET_SOURCE,
];
/// The netfilter priority at which iptables-legacy performs source NAT.
const LEGACY_NAT_PRIORITY: i32 = 100;
/// The maximum number of possibly responsible rules to report. More would make the message too
/// long.
const SUSPECTS_MAX: usize = 3;

/// A netfilter rule that changes the source address of packets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Translator {
    /// A readable description of where the rule is: its table, chain and number.
    pub place: String,
    pub is_allowed: bool,
    /// True if Berth could evaluate all conditions that lead to the rule, so the rule definitely
    /// applies.
    pub is_certain: bool,
}

/// Finds the netfilter rule that changed the source address of the connection `call`. If no rule is
/// certain to have done so, returns the rules that might have.
///
/// NAT chains with a priority above `last_priority` are ignored, because they did not run for this
/// connection.
pub fn find_for_connection(
    host: &Host,
    call: &RecordedFlow,
    last_priority: i32,
) -> io::Result<Vec<Translator>> {
    let packets = first_packets([call.source])
        .with(
            Field::Destination,
            Values::of_networks([call.destination.into()]),
        )
        .with(Field::Protocol, Values::of([call.protocol]))
        .with(Field::DestinationPort, Values::of([call.port]))
        .with(Field::OutLink, Values::of_links([&call.link]));
    let mut search = Search::open(host, call.source, last_priority)?;
    if last_priority >= LEGACY_NAT_PRIORITY {
        search.add_legacy("nat");
    }
    if call.source.is_ipv6() {
        // Also search the `mangle` table, which is where the IPv6 target `SNPT` is used.
        search.add_legacy("mangle");
    }
    if let Some(first) = search
        .find(&packets, UnknownConditions::NeverMatch)?
        .into_iter()
        .next()
    {
        return Ok(vec![first]);
    }
    let mut suspects = search.find(&packets, UnknownConditions::MayMatch)?;
    suspects.truncate(SUSPECTS_MAX);
    Ok(suspects)
}

/// Returns the nftables rules that definitely translate the source of some packets from `pods` to
/// outside hosts. All pods must have the same IP family.
pub fn find_for_pods(
    host: &Host,
    pods: &BTreeSet<IpAddr>,
    peers: &PodRanges,
    last_priority: i32,
) -> io::Result<Vec<Translator>> {
    let Some(&pod) = pods.first() else {
        return Ok(Vec::new());
    };
    let mut search = Search::open(host, pod, last_priority)?;
    let mut links = host.links()?.to_vec();
    links.retain(|link| link.is_up && !link.is_loopback && !link.is_berths());
    let listed = peers.pods.iter().copied().map(IpNet::from);
    let inside = listed.chain(peers.exclusive.iter().copied());
    let inside =
        Values::of_networks(inside.filter(|network| network.addr().is_ipv6() == pod.is_ipv6()));
    let packets = first_packets(pods.iter().copied())
        .with(Field::Destination, inside.complement())
        .with(
            Field::OutLink,
            Values::of_links(links.iter().map(|link| &link.name)),
        );
    search.find(&packets, UnknownConditions::NeverMatch)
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

/// What to assume about a NAT rule if Berth cannot evaluate its conditions: either that the rule
/// does not apply, or that it may apply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnknownConditions {
    NeverMatch,
    MayMatch,
}

struct Search<'a> {
    reader: RuleReader<'a>,
    bases: Vec<BaseChain>,
    /// The locations of the rules that carry the comment [`ALLOW_COMMENT`].
    allowed: BTreeSet<String>,
}

impl<'a> Search<'a> {
    fn open(host: &'a Host, pod: IpAddr, last_priority: i32) -> io::Result<Self> {
        let mut reader = host.rules(Family::for_address(pod), Depth::Sets)?;
        let mut bases = reader.nftables_chains()?;
        bases.retain(|base| {
            sees_forwarded_packets(base) && (!base.is_nat || base.priority <= last_priority)
        });
        // Sort the chains into execution order. Among chains with the same priority, the kernel
        // runs the newest first.
        bases.reverse();
        bases.sort_by_key(|base| base.priority);
        let allowed = BTreeSet::new();
        Ok(Self {
            reader,
            bases,
            allowed,
        })
    }

    /// Adds the base chains of an iptables-legacy table to the search. Errors, such as a missing
    /// iptables-legacy binary, are ignored, because the rule may still be found in nftables.
    fn add_legacy(&mut self, table: &str) {
        let bases = self.reader.legacy_chains(&[table]).unwrap_or_default();
        self.bases
            .extend(bases.into_iter().filter(sees_forwarded_packets));
    }

    fn find(&mut self, packets: &Packets, doubt: UnknownConditions) -> io::Result<Vec<Translator>> {
        let mut all = Vec::new();
        for base in self.bases.clone() {
            let mut rules = |table: &Table, name: &str| self.rules(table, name, doubt);
            for found in findings(&base, packets.clone(), &mut rules)? {
                if let Effect::Other(place) = found.effect {
                    all.push(Translator {
                        is_allowed: self.allowed.contains(&place),
                        is_certain: doubt == UnknownConditions::NeverMatch,
                        place,
                    });
                }
            }
        }
        all.dedup();
        Ok(all)
    }

    fn rules(
        &mut self,
        table: &Table,
        chain: &str,
        doubt: UnknownConditions,
    ) -> io::Result<Rc<[Rule]>> {
        let listed = self.reader.chain(table, chain)?;
        let mut rules = Vec::new();
        for (rule, origin) in listed.rules.iter().zip(listed.origins.iter()) {
            let place = match table {
                Table::Legacy(_) => format!("rule {} in chain {chain} of {table}", origin.id),
                Table::Nftables(_) => format!(
                    "the rule with handle {} in chain {chain} of {table}",
                    origin.id
                ),
            };
            rules.push(doubt.resolve_unknown(label_translation(rule.clone(), &place)));
            self.allowed
                .extend(origin.mentions(ALLOW_COMMENT).then_some(place));
        }
        Ok(rules.into())
    }
}

fn sees_forwarded_packets(base: &BaseChain) -> bool {
    base.hook == Hook::Postrouting
        || !base.is_nat && !matches!(base.hook, Hook::Input | Hook::Output)
}

/// Strips all effects from a rule except its source translation, if it has one. The translation is
/// labelled with `place`, the rule's location. The result of evaluating a chain then shows which
/// rule translated the packets.
fn label_translation(rule: Rule, place: &str) -> Rule {
    let mut kept = Vec::new();
    let mut steps = rule.into_iter().peekable();
    while let Some(step) = steps.next() {
        match step {
            Step::Effect(Effect::Other(name)) if TRANSLATIONS.contains(&name.as_str()) => {
                kept.extend([Step::unknown(place), Step::Verdict(Verdict::Accept)]);
                break;
            }
            // Remove `notrack` together with the `PerPacket` step that follows it. Stateless NAT
            // rules contain `notrack`, and it must not count as an unknown condition.
            Step::Effect(Effect::Track) => drop(steps.next_if_eq(&Step::PerPacket)),
            Step::Effect(_) => {}
            other => kept.push(other),
        }
    }
    kept
}

impl UnknownConditions {
    fn resolve_unknown(self, mut rule: Rule) -> Rule {
        let is_unknown = |step: &Step| {
            matches!(
                step,
                Step::PerFlow
                    | Step::PerPacket
                    | Step::Is(Field::OriginalDestination | Field::OriginalPort, _)
            )
        };
        let leads_on = |step: &Step| matches!(step, Step::Effect(_)) || step.next_chain().is_some();
        if self == Self::MayMatch {
            // Treat conditions on the packet mark as unknown, because an earlier chain may have set
            // any mark.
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
