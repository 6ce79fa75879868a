//! Packets on the eBPF fast path bypass netfilter. This module checks that doing so is safe: other
//! programs' netfilter rules must accept those packets unchanged. It reports the traffic for which
//! this cannot be proved.

mod proof;

pub use proof::{Group, Tunnel, Unproven};

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;

use crate::host::rules::model::{BaseChain, Table};
use crate::host::rules::{Depth, FAMILIES, RuleReader};
use crate::kernel::Kernel;
use crate::kernel::nftables::Family;
use crate::{Host, Pace};

const FILTER_TABLES: [&str; 4] = ["raw", "mangle", "filter", "security"];
/// If the netfilter rules cannot be read, the result of the last successful check stays in use.
/// This is the limit on such failures in a row. Beyond it, the affected traffic leaves the fast
/// path.
const FAILURES_MAX: u32 = 3;

/// Describes the traffic that bypasses netfilter on the fast path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bypass {
    pub(crate) groups: BTreeSet<Group>,
    pub(crate) tunnel: Option<Tunnel>,
}

/// Repeatedly checks that the node's netfilter rules would not affect fast-path traffic. It caches
/// the previous result.
#[derive(Debug, Default)]
pub struct Prover {
    filter: LastProof,
    nat: LastProof,
    nat_pace: Pace,
    /// A hash of the netfilter rules that the last check read.
    digest: Option<u64>,
    has_changed: bool,
}

/// The result of the last successful check of the netfilter rules. It is reused for a while if the
/// rules cannot be read, for example because another program holds the iptables-legacy lock.
#[derive(Debug, Default)]
struct LastProof {
    proof: Option<(Bypass, Unproven)>,
    failures: u32,
}

impl Prover {
    /// Reads the node's netfilter rules, and returns the traffic in `bypass` that those rules might
    /// drop or change. Also starts watching the relevant chains for changes. This call blocks.
    pub fn find_unproven(&mut self, host: &Host, bypass: &Bypass) -> Unproven {
        if bypass.groups.is_empty() {
            return Unproven::default();
        }
        // Retry once, because an nftables set may be deleted while a rule that uses it is being
        // read.
        let filtered = self
            .check_filter_chains(host, bypass)
            .or_else(|_| self.check_filter_chains(host, bypass));
        let cause = |error| format!("the node's netfilter rules cannot be checked ({error})");
        let filtered = self.filter.update(bypass, filtered);
        let mut unproven =
            filtered.unwrap_or_else(|error| Unproven::everything(&bypass.groups, &cause(error)));
        if bypass.tunnel.is_some() && unproven.tunnel.is_none() {
            let translated = self.check_nat_chains(host, bypass);
            unproven.tunnel =
                translated.map_or_else(|error| Some(cause(error)), |found| found.tunnel);
        }
        unproven
    }

    /// Returns true if the checked netfilter rules have changed since the last call. Rewriting
    /// identical rules does not count as a change.
    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    fn check_filter_chains(&mut self, host: &Host, bypass: &Bypass) -> io::Result<Unproven> {
        host.unwatch_rules();
        let mut unproven = Unproven::default();
        let mut digest = DefaultHasher::new();
        for family in FAMILIES {
            let has_family =
                |group: &&Group| group.subnet.addr().is_ipv6() == (family == Family::Ip6);
            let part = Bypass {
                groups: bypass.groups.iter().filter(has_family).cloned().collect(),
                tunnel: bypass.tunnel.clone().filter(|_| family == Family::Ip),
            };
            if part != Bypass::default() {
                let mut reader = host.rules(family, Depth::Watched)?;
                let mut bases = reader.nftables_chains()?;
                bases.retain(|base| !base.is_nat);
                bases.extend(reader.legacy_chains(&FILTER_TABLES)?);
                part.check(&bases, &mut reader, &mut unproven)?
                    .hash(&mut digest);
            }
        }
        let digest = digest.finish();
        self.has_changed |= self
            .digest
            .replace(digest)
            .is_some_and(|known| known != digest);
        Ok(unproven)
    }

    /// Checks whether the node's NAT chains may translate the tunnel's VXLAN packets.
    ///
    /// Pod traffic needs no such check. The first packet of each flow passes through the NAT
    /// chains, so the eBPF programs see whether the flow is translated.
    ///
    /// NAT chains have a rule for each Service and change constantly, so they are polled instead of
    /// watched.
    fn check_nat_chains(&mut self, host: &Host, bypass: &Bypass) -> io::Result<Unproven> {
        if let Some(known) = self.nat.get(bypass).filter(|_| !self.nat_pace.is_due()) {
            return Ok(known);
        }
        let read = self.nat_pace.run(|| {
            let mut reader = host.rules(Family::Ip, Depth::Sets)?;
            let mut bases = reader.nftables_chains()?;
            bases.retain(|base| base.is_nat);
            bases.extend(reader.legacy_chains(&["nat"])?);
            let tunnel = Bypass {
                tunnel: bypass.tunnel.clone(),
                ..Bypass::default()
            };
            let mut unproven = Unproven::default();
            tunnel
                .check(&bases, &mut reader, &mut unproven)
                .map(|_| unproven)
        });
        self.nat.update(bypass, read)
    }
}

impl Bypass {
    /// Returns true if this traffic includes all the traffic in `other`, so that a successful check
    /// of `self` also holds for `other`.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let has = |group: &Group| {
            self.groups.iter().any(|own| {
                own.subnet == group.subnet
                    && own.veths == group.veths
                    && own.links == group.links
                    && own.peers.is_superset(&group.peers)
            })
        };
        other.groups.iter().all(has) && (other.tunnel.is_none() || other.tunnel == self.tunnel)
    }

    /// Evaluates the chains in `bases` for this traffic, and adds any traffic that they may affect
    /// to `unproven`. Returns a hash of the rules in all chains that were reached.
    fn check(
        &self,
        bases: &[BaseChain],
        reader: &mut RuleReader,
        unproven: &mut Unproven,
    ) -> io::Result<u64> {
        let nodes = match &self.tunnel {
            Some(tunnel) => Vec::from_iter(Kernel::open()?.tunnel_peers(tunnel.device)?),
            None => Vec::new(),
        };
        let mut digest = DefaultHasher::new();
        Vec::from_iter(bases.iter().map(|base| base.has_drop_policy)).hash(&mut digest);
        let mut hashed = BTreeSet::new();
        let mut rules = |table: &Table, name: &str| {
            let rules = reader.chain(table, name)?.rules;
            if hashed.insert((table.clone(), name.to_owned())) {
                rules.hash(&mut digest);
            }
            Ok(rules)
        };
        for base in bases {
            for group in &self.groups {
                unproven.check_pods(group, base, &mut rules)?;
            }
            if let Some(tunnel) = &self.tunnel {
                unproven.check_tunnel(tunnel, &nodes, base, &mut rules)?;
            }
        }
        Ok(digest.finish())
    }
}

impl LastProof {
    fn get(&self, bypass: &Bypass) -> Option<Unproven> {
        let (known, unproven) = self.proof.as_ref()?;
        (known == bypass && self.failures <= FAILURES_MAX).then(|| unproven.clone())
    }

    fn update(&mut self, bypass: &Bypass, read: io::Result<Unproven>) -> io::Result<Unproven> {
        self.failures += 1;
        if let Ok(unproven) = &read {
            self.proof = Some((bypass.clone(), unproven.clone()));
            self.failures = 0;
        }
        read.or_else(|error| self.get(bypass).ok_or(error))
    }
}

#[cfg(test)]
pub mod tests;
