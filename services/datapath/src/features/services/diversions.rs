//! Finds the destinations that something on the node, such as a DNS cache, may intercept before
//! kube-proxy sees them. These must not be translated at the socket, because that would bypass the
//! interception.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use ipnet::IpNet;

use super::kube_proxy::NFTABLES_TABLE;
use super::layout::{DIVERTED, Destination};
use crate::Host;
use crate::host::rules::evaluate::Chains;
use crate::host::rules::model::{BaseChain, Effect, Field, Hook, LOCAL, Rule, Step};
use crate::host::rules::values::Values;
use crate::host::rules::{Depth, FAMILIES, RuleReader};
use crate::kernel::Kernel;
use crate::kernel::conntrack::TCP;
use crate::kernel::nftables::Family;
use crate::model::error::{During, Error};

const LEGACY_TABLES: [&str; 4] = ["raw", "mangle", "nat", "filter"];
/// The iptables targets and nftables statements that redirect a packet to another destination.
const DIVERTING: [&str; 7] = [
    "DNAT", "REDIRECT", "NETMAP", "TPROXY", "nat", "redir", "tproxy",
];
/// The maximum number of intercepted destinations to list individually. Beyond that, all
/// destinations are left to kube-proxy. This is half the eBPF map's capacity, because the map
/// briefly holds both the old and the new entries.
const DESTINATIONS_MAX: usize = 2_048;

/// The destinations that something on the node may intercept, as last read. There is one list for
/// each source of information: the node's local addresses, nftables, and iptables-legacy. If
/// reading a source fails, its previous list is kept.
#[derive(Debug, Default)]
pub struct Diversions([Vec<Destination>; 3]);

/// The destination address and port that a netfilter rule matches. Conditions that cannot be
/// interpreted are ignored, so this may match more packets than the rule does.
struct RuleMatch {
    network: Option<IpNet>,
    port: Option<u16>,
    /// True if the rule tests the address or the port in any way, including with a set, a range or
    /// a negation.
    is_tested: bool,
}

impl Diversions {
    /// Reads the node's local addresses and netfilter rules, and updates the eBPF map of
    /// intercepted destinations to match.
    pub fn update(&mut self, host: &Host, folder: &Path) -> Result<(), Error> {
        let ipvs = host.ipvs_link()?;
        let in_nftables = find_in_rules(host, ipvs.is_some(), |reader| reader.nftables_chains());
        let in_legacy = find_in_rules(host, ipvs.is_some(), |reader| {
            reader.legacy_chains(&LEGACY_TABLES)
        });
        let sources = [
            find_in_routing(ipvs),
            in_nftables.during("list the node's nftables rules"),
            in_legacy.during("list the rules of iptables-legacy"),
        ];
        let mut outcome = Ok(());
        for (known, read) in self.0.iter_mut().zip(sources) {
            outcome = outcome.and(read.map(|found| *known = found));
        }
        let mut wanted = BTreeSet::from_iter(self.0.iter().flatten().copied());
        if wanted.len() > DESTINATIONS_MAX {
            wanted = [Destination::new(None, None)].into();
        }
        let mut map = DIVERTED.open(folder)?;
        let present = BTreeSet::from_iter(map.keys());
        wanted
            .difference(&present)
            .try_for_each(|destination| map.insert(destination, &1))?;
        present
            .difference(&wanted)
            .try_for_each(|destination| map.remove(destination))?;
        outcome
    }
}

/// Returns the destinations that are local to the node. Addresses on the interface `ipvs` are
/// ignored, because kube-proxy in IPVS mode puts every Service's address there.
fn find_in_routing(ipvs: Option<u32>) -> Result<Vec<Destination>, Error> {
    let servers = ipvs.and_then(|_| File::open("/proc/thread-self/net/ip_vs").ok());
    if servers.is_some_and(|file| has_other_scheduler(BufReader::new(file))) {
        return Ok(vec![Destination::new(None, None)]);
    }
    let local = Kernel::open()?.local_networks(ipvs)?.into_iter();
    Ok(local
        .map(|network| Destination::new(Some(network), None))
        .collect())
}

/// Returns true if IPVS uses a scheduler other than round robin.
///
/// Berth picks backends at random. That can stand in for round robin, but not for source hashing or
/// least connections. Only the first Service is checked, because kube-proxy uses the same scheduler
/// for all Services.
fn has_other_scheduler(servers: impl BufRead) -> bool {
    let first = servers
        .lines()
        .map_while(Result::ok)
        .find(|line| line.starts_with("TCP"));
    first.is_some_and(|line| !matches!(line.split_whitespace().nth(2), Some("rr" | "wrr")))
}

fn find_in_rules(
    host: &Host,
    has_ipvs: bool,
    base_chains: impl Fn(&mut RuleReader) -> io::Result<Vec<BaseChain>>,
) -> io::Result<Vec<Destination>> {
    let mut found = Vec::new();
    for family in FAMILIES {
        let mut reader = host.rules(family, Depth::Chains)?;
        for base in base_chains(&mut reader)? {
            // Check the input hook only with IPVS. Otherwise, connections to Services never pass
            // through it.
            let sees_services = matches!(
                base.hook,
                Hook::Prerouting | Hook::Forward | Hook::Postrouting
            ) || base.hook == Hook::Input && has_ipvs;
            if sees_services && base.table.id().name != NFTABLES_TABLE {
                let chains: &mut Chains = &mut |table, name| Ok(reader.chain(table, name)?.rules);
                found.extend(find_in_chains(&base, family == Family::Ip6, chains)?);
            }
        }
    }
    Ok(found)
}

/// Walks through a base chain and the chains that it jumps to, and returns the destinations that
/// must not be translated at the socket.
///
/// A destination is returned if a rule redirects it. It is also returned if a rule matches it,
/// because that rule would no longer match once the Service's address is replaced with a backend's.
fn find_in_chains(
    base: &BaseChain,
    is_ipv6: bool,
    chains: &mut Chains,
) -> io::Result<Vec<Destination>> {
    let mut pending = vec![(base.name.clone(), None)];
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some((chain, port)) = pending.pop() {
        if chain.starts_with("KUBE-") || !seen.insert((chain.clone(), port)) {
            continue;
        }
        for rule in chains(&base.table, &chain)?.iter() {
            // Skip rules that match only the node's own addresses, such as those for host ports.
            if conditions(rule, Field::DestinationType).any(|types| *types == Values::of([LOCAL])) {
                continue;
            }
            let may_be_tcp =
                conditions(rule, Field::Protocol).all(|protocols| protocols.contains(TCP.into()));
            let original = RuleMatch::new(
                rule,
                Field::OriginalDestination,
                Field::OriginalPort,
                is_ipv6,
            );
            if original.is_tested && may_be_tcp {
                found.push(Destination::new(original.network, original.port));
            }
            let packet = RuleMatch::new(rule, Field::Destination, Field::DestinationPort, is_ipv6);
            let sees_service = match base.hook {
                Hook::Prerouting => {
                    rule.iter().any(diverts)
                        || packet.network.is_some()
                        || packet.is_tested && may_be_tcp
                }
                // At the input hook, only a match on the address counts. Every firewall matches
                // ports here, but those rules are meant for the node's own ports.
                Hook::Input => packet.network.is_some(),
                _ => false,
            };
            let port = packet.port.or(port);
            if sees_service {
                found.push(Destination::new(packet.network, port));
            } else {
                let next = rule.iter().filter_map(Step::next_chain);
                pending.extend(next.map(|chain| (chain.to_owned(), port)));
            }
        }
    }
    Ok(found)
}

fn conditions(rule: &Rule, field: Field) -> impl Iterator<Item = &Values> {
    rule.iter().filter_map(move |step| step.values(field))
}

fn diverts(step: &Step) -> bool {
    matches!(step, Step::Effect(Effect::Other(name)) if DIVERTING.contains(&name.as_str()))
}

impl RuleMatch {
    fn new(rule: &Rule, address: Field, port: Field, is_ipv6: bool) -> Self {
        let network = conditions(rule, address).find_map(|values| {
            match Vec::from_iter(values.networks(is_ipv6).take(2))[..] {
                [only] if only.prefix_len() > 0 => Some(only),
                _ => None,
            }
        });
        let mut single_ports = conditions(rule, port).filter(|values| values.count() == 1);
        // Do not count the full port range as a test. The `tcp` and `udp` matches of iptables-nft
        // always contain a port range.
        let every_port = Values::range(0..=u16::MAX.into());
        Self {
            network,
            port: single_ports
                .find_map(|values| u16::try_from(*values.ranges().next()?.start()).ok()),
            is_tested: conditions(rule, address).next().is_some()
                || conditions(rule, port).any(|values| *values != every_port),
        }
    }
}

#[cfg(test)]
mod tests;
