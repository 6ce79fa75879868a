//! Parses the output of `iptables-legacy --list-rules` into the common rule model. This module does
//! no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Lookups;
use super::extensions::{
    address_type, approximate_match, approximate_target, in_ip_set, side_effect, state, tcp_flags,
};
use super::model::{BaseChain, Field, Hook, Rule, Step, Table, Verdict};
use super::values::Values;
use crate::kernel::nftables::TableId;

// In each of the next three lists, a name's index is its bit number in the kernel's mask.
const STATES: [&str; 4] = ["INVALID", "ESTABLISHED", "RELATED", "NEW"];
const ADDRESS_TYPES: [&str; 3] = ["UNSPEC", "UNICAST", "LOCAL"];
const TCP_FLAGS: [&str; 6] = ["FIN", "SYN", "RST", "PSH", "ACK", "URG"];
const PER_SERVICE: [&str; 2] = ["KUBE-SVC-", "KUBE-SEP-"];
/// The iptables matches whose conditions come entirely from their options. For these, `-m NAME`
/// alone tests nothing, so only the options that follow it need to be interpreted.
const BY_OPTIONS: [&str; 12] = [
    "addrtype",
    "conntrack",
    "icmp",
    "icmp6",
    "mark",
    "multiport",
    "physdev",
    "pkttype",
    "set",
    "state",
    "tcp",
    "udp",
];

#[derive(Debug, Default)]
pub struct Listing {
    pub bases: Vec<BaseChain>,
    /// Maps each chain's name to its rules, as lines of text.
    chains: BTreeMap<String, Vec<String>>,
}

impl Listing {
    pub fn new(table: &TableId, text: &str) -> Self {
        let mut listing = Self::default();
        for line in without_quoted_text(text).lines() {
            let mut parts = line.splitn(3, ' ');
            let [command, name, rest] = [(); 3].map(|()| parts.next().unwrap_or_default());
            // Skip kube-proxy's per-Service chains. They make up most of a large table, and only
            // packets to Services reach them.
            if PER_SERVICE.iter().any(|prefix| name.starts_with(prefix)) {
                continue;
            }
            let rules = listing.chains.entry(name.to_owned()).or_default();
            match command {
                "-A" => rules.push(rest.to_owned()),
                "-P" => listing.bases.push(BaseChain {
                    table: Table::Legacy(table.clone()),
                    name: name.to_owned(),
                    hook: match name {
                        "PREROUTING" => Hook::Prerouting,
                        "INPUT" => Hook::Input,
                        "OUTPUT" => Hook::Output,
                        "POSTROUTING" => Hook::Postrouting,
                        _ => Hook::Forward,
                    },
                    priority: match (table.name.as_str(), name) {
                        ("raw", _) => -300,
                        ("mangle", _) => -150,
                        ("nat", "PREROUTING" | "OUTPUT") => -100,
                        ("nat", _) => 100,
                        ("security", _) => 50,
                        _ => 0,
                    },
                    is_nat: table.name == "nat",
                    links: Vec::new(),
                    has_drop_policy: rest != "ACCEPT",
                }),
                _ => {}
            }
        }
        listing
    }

    pub fn lines(&self, chain: &str) -> &[String] {
        self.chains.get(chain).map_or(&[], Vec::as_slice)
    }

    pub fn rules(&self, chain: &str, lookups: &mut dyn Lookups) -> Vec<Rule> {
        let lines = self.lines(chain).iter();
        lines.map(|line| self.rule(line, lookups)).collect()
    }

    fn rule(&self, line: &str, lookups: &mut dyn Lookups) -> Rule {
        let words = Vec::from_iter(line.split_whitespace());
        // Group the words into options, each with its leading `!` and its values. The word after
        // `--comment` is always a value, even if it starts with a dash.
        let options = words.chunk_by(|word, next| {
            ["!", "--comment"].contains(word) || !next.starts_with(['-', '!'])
        });
        let mut steps = Vec::new();
        let mut module = "";
        for option in options {
            let is_inverted = option[0] == "!";
            match option[usize::from(is_inverted)..] {
                ["-j", target] => steps.push(self.target(target, line)),
                ["-g", chain] => steps.push(Step::Verdict(Verdict::Goto(chain.to_owned()))),
                ["-m", "rpfilter"] => {
                    module = "rpfilter";
                    steps.push(Step::Constant(!words.contains(&"--invert")));
                }
                ["-m", name, ..] => {
                    module = name;
                    steps.extend(side_effect(name));
                    steps.extend(
                        (!BY_OPTIONS.contains(&name) || option.len() > 2)
                            .then(|| approximate_match(name)),
                    );
                }
                ["--match-set", name, sides] => {
                    steps.extend(
                        sides
                            .contains("dst")
                            .then(|| Step::opaque_test(Field::Destination)),
                    );
                    steps.extend(lookups.ip_set(name).map_or(vec![Step::PerFlow], |set| {
                        in_ip_set(set, sides.starts_with("src"), is_inverted)
                    }))
                }
                ["--dst-range", _] => {
                    steps.extend([Step::opaque_test(Field::Destination), Step::PerFlow])
                }
                ["--ports", _] => {
                    steps.extend([Step::opaque_test(Field::DestinationPort), Step::PerFlow])
                }
                ["-j", ..] => steps.push(Step::unknown("an unknown target")),
                ref option => steps.push(condition(module, option).map_or_else(
                    || approximate_match(module),
                    |step| step.inverted_if(is_inverted),
                )),
            }
        }
        steps
    }

    fn target(&self, name: &str, line: &str) -> Step {
        match name {
            "ACCEPT" => Step::Verdict(Verdict::Accept),
            "DROP" => Step::Verdict(Verdict::Drop),
            "RETURN" => Step::Verdict(Verdict::Return),
            "MARK" if line.contains("-j MARK --set-xmark 0x0/") => Step::Constant(true),
            "CONNMARK" if line.contains("-j CONNMARK --restore-mark") => Step::Constant(true),
            _ if self.chains.contains_key(name) => Step::Verdict(Verdict::Jump(name.to_owned())),
            _ => approximate_target(name),
        }
    }
}

/// Removes everything inside quotes from an iptables listing, because text in a rule's comment
/// could be mistaken for a rule.
fn without_quoted_text(listing: &str) -> String {
    let mut kept = String::new();
    let mut is_quoted = false;
    let mut letters = listing.chars();
    while let Some(letter) = letters.next() {
        is_quoted ^= letter == '"';
        if !is_quoted {
            kept.push(letter);
        } else if letter == '\\' {
            letters.next();
        }
    }
    kept
}

fn condition(module: &str, option: &[&str]) -> Option<Step> {
    Some(match (module, option) {
        ("", ["-s", network]) => {
            Step::Is(Field::Source, Values::of_networks([network.parse().ok()?]))
        }
        ("", ["-d", network]) => Step::Is(
            Field::Destination,
            Values::of_networks([network.parse().ok()?]),
        ),
        ("", ["-i", link]) => Step::Is(Field::InLink, Values::of_links([link])),
        ("", ["-o", link]) => Step::Is(Field::OutLink, Values::of_links([link])),
        ("", ["-p", name]) => Step::Is(Field::Protocol, Values::of(protocol(name))),
        ("", ["-f"]) | ("physdev", ["--physdev-is-bridged"]) => Step::Constant(false),
        (_, ["--sport" | "--sports", list]) => Step::Is(Field::SourcePort, ports(list)?),
        (_, ["--dport" | "--dports", list]) => Step::Is(Field::DestinationPort, ports(list)?),
        (_, ["--ctorigdst", text]) => {
            let network = text.parse().or(text.parse::<IpAddr>().map(Into::into));
            Step::Is(
                Field::OriginalDestination,
                Values::of_networks([network.ok()?]),
            )
        }
        (_, ["--ctorigdstport", list]) => Step::Is(Field::OriginalPort, ports(list)?),
        ("tcp", ["--tcp-flags", mask, set]) => {
            tcp_flags(bits(&TCP_FLAGS, mask) as u8, bits(&TCP_FLAGS, set) as u8)
        }
        ("icmp" | "icmp6", [_, kind]) => {
            // If no ICMP code is given, assume 0, which is the code of a ping.
            let (kind, code) = kind.split_once('/').unwrap_or((kind, "0"));
            Step::Is(
                Field::SourcePort,
                Values::of([u16::from_be_bytes([kind.parse().ok()?, code.parse().ok()?])]),
            )
        }
        ("conntrack" | "state", ["--ctstate" | "--state", list]) => state(bits(&STATES, list)),
        ("addrtype", ["--src-type", list]) => {
            address_type(Field::SourceType, bits(&ADDRESS_TYPES, list))
        }
        ("addrtype", ["--dst-type", list]) => {
            address_type(Field::DestinationType, bits(&ADDRESS_TYPES, list))
        }
        ("mark", ["--mark", mark]) => Step::Mark(mark.split('/').next() == Some("0x0")),
        ("rpfilter", _) => Step::Constant(true),
        ("pkttype", ["--pkt-type", kind]) => Step::Constant(*kind == "unicast"),
        _ => return None,
    })
}

/// Converts a protocol name or number to its number. Returns `None` for the name of a protocol that
/// the fast path never carries.
fn protocol(name: &str) -> Option<u8> {
    match name {
        "icmp" => Some(1),
        "tcp" => Some(6),
        "udp" => Some(17),
        "icmpv6" | "ipv6-icmp" => Some(58),
        _ => name.parse().ok(),
    }
}

fn ports(list: &str) -> Option<Values> {
    let ranges = list
        .split(',')
        .map(|range| range.split_once(':').unwrap_or((range, range)));
    ranges
        .map(|(first, last)| Some(first.parse().ok()?..=last.parse().ok()?))
        .collect()
}

/// Converts a comma-separated list of names to a bit mask, where a name's bit is its index in
/// `names`. Other names are ignored, because they describe states or flags that no fast-path packet
/// has.
fn bits(names: &[&str], list: &str) -> u16 {
    let places = list
        .split(',')
        .filter_map(|word| names.iter().position(|name| *name == word));
    places.fold(0, |bits, at| bits | (1 << at))
}
