//! Finds the destinations that something on the node may take before kube-proxy does, such as a DNS cache. Sockets must not bypass that.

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
/// The targets and statements that send a packet elsewhere.
const DIVERTING: [&str; 7] = [
    "DNAT", "REDIRECT", "NETMAP", "TPROXY", "nat", "redir", "tproxy",
];
/// Half of the map, which holds the old and the new ones for a moment.
const DESTINATIONS_MAX: usize = 2_048;

/// What the local addresses, nftables and iptables-legacy have last shown. After a source's error, its last result stands.
#[derive(Debug, Default)]
pub struct Diversions([Vec<Destination>; 3]);

/// What a rule asks of a destination. A condition that is not understood is left out, so this may match more packets than the rule.
struct Tested {
    network: Option<IpNet>,
    port: Option<u16>,
    /// The rule looks at the address or the port in any way, also by a set, a range or a negation.
    is_tested: bool,
}

impl Diversions {
    /// Reads the sources, and makes the map equal to them.
    pub fn update(&mut self, host: &Host, folder: &Path) -> Result<(), Error> {
        let ipvs = host.ipvs_link()?;
        let in_nftables = in_rules(host, ipvs.is_some(), |reader| reader.nftables_chains());
        let in_legacy = in_rules(host, ipvs.is_some(), |reader| {
            reader.legacy_chains(&LEGACY_TABLES)
        });
        let sources = [
            in_routing(ipvs),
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
            .try_for_each(|one| map.insert(one, &1))?;
        present
            .difference(&wanted)
            .try_for_each(|one| map.remove(one))?;
        outcome
    }
}

/// In mode IPVS kube-proxy itself makes every Service's address local, on a link of its own.
fn in_routing(ipvs: Option<u32>) -> Result<Vec<Destination>, Error> {
    let servers = ipvs.and_then(|_| File::open("/proc/thread-self/net/ip_vs").ok());
    if servers.is_some_and(|file| has_other_scheduler(BufReader::new(file))) {
        return Ok(vec![Destination::new(None, None)]);
    }
    let local = Kernel::open()?.local_networks(ipvs)?.into_iter();
    Ok(local
        .map(|network| Destination::new(Some(network), None))
        .collect())
}

/// A random choice can stand in for round robin, but not for source hashing or least connections. kube-proxy uses one for all Services.
fn has_other_scheduler(servers: impl BufRead) -> bool {
    let first = servers
        .lines()
        .map_while(Result::ok)
        .find(|line| line.starts_with("TCP"));
    first.is_some_and(|line| !matches!(line.split_whitespace().nth(2), Some("rr" | "wrr")))
}

fn in_rules(
    host: &Host,
    has_ipvs: bool,
    base_chains: impl Fn(&mut RuleReader) -> io::Result<Vec<BaseChain>>,
) -> io::Result<Vec<Destination>> {
    let mut found = Vec::new();
    for family in FAMILIES {
        let mut reader = host.rules(family, Depth::Chains)?;
        for base in base_chains(&mut reader)? {
            // Only IPVS takes calls of Services through the input hook.
            let sees_services = matches!(
                base.hook,
                Hook::Prerouting | Hook::Forward | Hook::Postrouting
            ) || base.hook == Hook::Input && has_ipvs;
            if sees_services && base.table.id().name != NFTABLES_TABLE {
                let chains: &mut Chains = &mut |table, name| Ok(reader.chain(table, name)?.rules);
                found.extend(follow(&base, family == Family::Ip6, chains)?);
            }
        }
    }
    Ok(found)
}

/// The destinations that the rules of this chain, and of those that it jumps to, tell from a backend or send elsewhere.
fn follow(base: &BaseChain, is_ipv6: bool, chains: &mut Chains) -> io::Result<Vec<Destination>> {
    let mut pending = vec![(base.name.clone(), None)];
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some((chain, port)) = pending.pop() {
        if chain.starts_with("KUBE-") || !seen.insert((chain.clone(), port)) {
            continue;
        }
        for rule in chains(&base.table, &chain)?.iter() {
            // The rules for host ports match only the node's own addresses.
            if conditions(rule, Field::DestinationType).any(|types| *types == Values::of([LOCAL])) {
                continue;
            }
            let may_be_tcp =
                conditions(rule, Field::Protocol).all(|protocols| protocols.contains(TCP.into()));
            let original = Tested::new(
                rule,
                Field::OriginalDestination,
                Field::OriginalPort,
                is_ipv6,
            );
            if original.is_tested && may_be_tcp {
                found.push(Destination::new(original.network, original.port));
            }
            let packet = Tested::new(rule, Field::Destination, Field::DestinationPort, is_ipv6);
            let sees_service = match base.hook {
                Hook::Prerouting => {
                    rule.iter().any(diverts)
                        || packet.network.is_some()
                        || packet.is_tested && may_be_tcp
                }
                // Every firewall names ports here, and means the node's own.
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

impl Tested {
    fn new(rule: &Rule, address: Field, port: Field, is_ipv6: bool) -> Self {
        let network = conditions(rule, address).find_map(|values| {
            match Vec::from_iter(values.networks(is_ipv6).take(2))[..] {
                [only] if only.prefix_len() > 0 => Some(only),
                _ => None,
            }
        });
        let mut single_ports = conditions(rule, port).filter(|values| values.count() == 1);
        // The matches `tcp` and `udp` of iptables-nft always have a range of ports.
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
