//! Finds the destinations that something on the node may take before kube-proxy does, such as a DNS cache. Sockets must not bypass that.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use super::kube_proxy::{FAMILIES, NFTABLES_TABLE};
use super::layout::{DIVERTED, Destination};
use crate::features::firewall::{has_legacy_table, run_legacy};
use crate::kernel::nftables::{Family, Nftables, Summary, TableId};
use crate::kernel::{IPVS_LINK, Kernel};
use crate::model::error::{During, Error};

/// Each with the hooks that a pod's call passes there.
const IPTABLES_TABLES: [(&str, &[Hook]); 4] = [
    ("raw", &[Hook::Prerouting]),
    ("mangle", &Hook::ALL),
    ("nat", &[Hook::Prerouting, Hook::Postrouting]),
    ("filter", &[Hook::Input, Hook::Forward]),
];
/// The usual targets of iptables' table nat. They are not chains.
const TARGETS: [&str; 7] = [
    "ACCEPT",
    "RETURN",
    "MARK",
    "CONNMARK",
    "LOG",
    "MASQUERADE",
    "SNAT",
];
/// Half of the map, which holds the old and the new ones for a moment.
const DESTINATIONS_MAX: usize = 2_048;
/// A source pauses so many times as long as it took to read, because kube-proxy can make its lists very long.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Looks at the calling thread's network namespace.
#[derive(Debug, Default)]
pub struct Diversions([Source; 5]);

#[derive(Debug, Default)]
struct Source {
    found: Vec<Destination>,
    next_read: Option<Instant>,
}

/// With netfilter's numbers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hook {
    Prerouting = 0,
    Input = 1,
    Forward = 2,
    Postrouting = 4,
}

/// What a rule asks of a packet, and of its connection's original destination.
#[derive(Clone)]
struct Rule {
    packet: Summary,
    original: Summary,
}

impl Rule {
    fn of_line(line: &str) -> Self {
        Self {
            packet: Summary::of_line(line),
            original: Summary::original_of_line(line),
        }
    }
}

impl Hook {
    const ALL: [Self; 4] = [
        Self::Prerouting,
        Self::Input,
        Self::Forward,
        Self::Postrouting,
    ];

    fn iptables_chain(self) -> &'static str {
        match self {
            Self::Prerouting => "PREROUTING",
            Self::Input => "INPUT",
            Self::Forward => "FORWARD",
            Self::Postrouting => "POSTROUTING",
        }
    }

    /// Only IPVS takes calls of Services through the input hook.
    fn sees_services(self) -> bool {
        let ipvs = || Kernel::open().and_then(|mut kernel| kernel.link(IPVS_LINK));
        self != Self::Input || !matches!(ipvs(), Ok(None))
    }
}

impl Diversions {
    /// Reads the sources that are due, and makes the map equal to them.
    pub fn update(&mut self, folder: &Path) -> Result<(), Error> {
        let [routing, iptables, legacy, inet, ip] = &mut self.0;
        let outcomes = [
            routing.read(ClockId::ThreadCPUTime, PAUSE_MAX, in_routing),
            iptables.read(ClockId::ThreadCPUTime, PAUSE_MAX, || {
                in_iptables(&mut Nftables::open()?).during("list iptables' rules")
            }),
            // Other processes do this work.
            legacy.read(ClockId::Monotonic, PAUSE_MAX, || {
                in_legacy().during("run iptables-legacy")
            }),
            inet.read(ClockId::ThreadCPUTime, PAUSE_MAX, || {
                in_nftables(&mut Nftables::open()?, &[Family::Inet])
                    .during("list the node's nftables rules")
            }),
            // In these families kube-proxy has a chain for each endpoint, so the list can take seconds.
            ip.read(ClockId::ThreadCPUTime, Duration::MAX, || {
                in_nftables(&mut Nftables::open()?, &FAMILIES)
                    .during("list the node's nftables rules")
            }),
        ];
        let mut wanted = BTreeSet::from_iter(self.0.iter().flat_map(|one| &one.found).copied());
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
        outcomes.into_iter().collect()
    }
}

impl Source {
    /// After an error, the last result stands.
    fn read(
        &mut self,
        clock: ClockId,
        pause_max: Duration,
        read: fn() -> Result<Vec<Destination>, Error>,
    ) -> Result<(), Error> {
        if self.next_read.is_some_and(|at| at > Instant::now()) {
            return Ok(());
        }
        let now = || Duration::try_from(clock_gettime(clock)).unwrap_or_default();
        let (begun, found) = (now(), read());
        self.next_read =
            Some(Instant::now() + pause_max.min(now().saturating_sub(begun) * PAUSE_FACTOR));
        found.map(|found| self.found = found)
    }
}

/// In mode IPVS kube-proxy itself makes every Service's address local, on a link of its own.
fn in_routing() -> Result<Vec<Destination>, Error> {
    let mut kernel = Kernel::open()?;
    let ipvs = kernel.link(IPVS_LINK)?.map(|link| link.index);
    let servers = ipvs.and_then(|_| File::open("/proc/thread-self/net/ip_vs").ok());
    if servers.is_some_and(|file| has_other_scheduler(BufReader::new(file))) {
        return Ok(vec![Destination::new(None, None)]);
    }
    let local = kernel.local_networks(ipvs)?.into_iter();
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

/// The chains of iptables-nft have fixed names, which saves listing all chains.
fn in_iptables(nftables: &mut Nftables) -> io::Result<Vec<Destination>> {
    let mut found = Vec::new();
    for family in FAMILIES {
        for (table, hooks) in IPTABLES_TABLES {
            let table = TableId::new(family, table);
            for hook in hooks.iter().filter(|hook| hook.sees_services()) {
                found.extend(in_chain(nftables, &table, hook.iptables_chain(), *hook)?);
            }
        }
    }
    Ok(found)
}

fn in_nftables(nftables: &mut Nftables, families: &[Family]) -> io::Result<Vec<Destination>> {
    let mut tables = nftables.foreign_tables()?;
    let mut found = Vec::new();
    tables.retain(|table| table.name != NFTABLES_TABLE);
    let is_used = |family: &&Family| tables.iter().any(|table| table.family == **family);
    for family in families.iter().filter(is_used) {
        for (table, chain, number) in nftables.hooked_chains(*family)? {
            let Some(hook) = Hook::ALL.into_iter().find(|hook| *hook as u32 == number) else {
                continue;
            };
            let is_iptables = FAMILIES.contains(family)
                && IPTABLES_TABLES
                    .iter()
                    .any(|(name, hooks)| table.name == *name && hooks.contains(&hook))
                && chain == hook.iptables_chain();
            if tables.contains(&table) && !is_iptables && hook.sees_services() {
                found.extend(in_chain(nftables, &table, &chain, hook)?);
            }
        }
    }
    Ok(found)
}

/// A verdict map counts as a jump to each of its chains.
fn in_chain(
    nftables: &mut Nftables,
    table: &TableId,
    chain: &str,
    hook: Hook,
) -> io::Result<Vec<Destination>> {
    follow(chain, hook, |chain| {
        let mut all = Vec::new();
        for listed in nftables.rules(table, Some(chain))? {
            let mut rule = Rule {
                packet: listed.summary(),
                original: listed.original(table.family),
            };
            let chains = listed
                .verdict_map()
                .map(|map| nftables.chains_of_map(table, map));
            for chain in chains.transpose()?.into_iter().flatten() {
                rule.packet.jump = Some(chain);
                rule.packet.tests_port = false;
                all.push(rule.clone());
            }
            all.push(rule);
        }
        Ok(all)
    })
}

fn in_legacy() -> io::Result<Vec<Destination>> {
    let mut found = Vec::new();
    for family in FAMILIES {
        for (table, hooks) in IPTABLES_TABLES {
            if !has_legacy_table(family, table) {
                continue;
            }
            let list = |chain: &str| {
                run_legacy(
                    family,
                    format!("--table {table} --list-rules {chain}").trim_end(),
                )
            };
            let failed = || io::Error::other("it is missing, or another program holds its lock");
            // A firewall has many chains, and kube-proxy's table is too large to print.
            let whole = (table != "nat")
                .then(|| list("").ok_or_else(failed))
                .transpose()?;
            for hook in hooks.iter().filter(|hook| hook.sees_services()) {
                let first = hook.iptables_chain();
                found.extend(match &whole {
                    Some(listed) => in_listing(listed, *hook),
                    None => follow(first, *hook, |chain| match list(chain) {
                        Some(listed) => Ok(listed.lines().map(Rule::of_line).collect()),
                        None if chain == first => Err(failed()),
                        // It was a target.
                        None => Ok(Vec::new()),
                    }),
                }?);
            }
        }
    }
    Ok(found)
}

fn in_listing(listed: &str, hook: Hook) -> io::Result<Vec<Destination>> {
    follow(hook.iptables_chain(), hook, |chain| {
        let own = listed
            .lines()
            .filter(|line| line.split(' ').nth(1) == Some(chain));
        Ok(own.map(Rule::of_line).collect())
    })
}

/// The destinations that the rules of this chain, and of those that it jumps to, tell from a backend or send elsewhere.
fn follow(
    chain: &str,
    hook: Hook,
    mut rules: impl FnMut(&str) -> io::Result<Vec<Rule>>,
) -> io::Result<Vec<Destination>> {
    let mut pending = vec![(chain.to_owned(), None)];
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some((chain, port)) = pending.pop() {
        if chain.starts_with("KUBE-")
            || TARGETS.contains(&&*chain)
            || !seen.insert((chain.clone(), port))
        {
            continue;
        }
        for Rule { packet, original } in rules(&chain)? {
            if packet.is_for_host {
                continue;
            }
            let tests =
                |one: &Summary| (one.tests_address || one.tests_port) && !packet.excludes_tcp;
            if tests(&original) {
                found.push(Destination::new(original.network, original.port));
            }
            let sees_service = match hook {
                Hook::Prerouting => packet.diverts || packet.network.is_some() || tests(&packet),
                // Every firewall names ports here, and means the node's own.
                Hook::Input => packet.network.is_some(),
                Hook::Forward | Hook::Postrouting => false,
            };
            let port = packet.port.or(port);
            if sees_service {
                found.push(Destination::new(packet.network, port));
            } else {
                pending.extend(packet.jump.map(|chain| (chain, port)));
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
