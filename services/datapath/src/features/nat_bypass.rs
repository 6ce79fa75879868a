//! Lets connections to pods, and the tunnel's VXLAN packets, skip the NAT chains of other programs.
//! This saves time because kube-proxy has a NAT rule for every Service.
//!
//! The kernel skips a hook's remaining NAT chains as soon as one chain has set up a translation for
//! the connection. So Berth adds an earlier chain that translates the destination address to
//! itself.

mod proof;
mod table;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use tracing::info;

use crate::host::rules::model::Table;
use crate::host::rules::{Depth, FAMILIES};
use crate::kernel::nftables::{Family, ManagedTable};
use crate::{Host, Pace, PodRanges};
use proof::{Classes, Proof};

/// The priority of Berth's NAT chains, which run just before those of iptables. Chains with a lower
/// priority still run, so their rules need not be checked.
const PRIORITY: i32 = -101;
/// The bypass is used only if some NAT chain has at least this many rules.
///
/// With fewer rules, the chains slow down a new connection by less than 3%. That is too little to
/// justify the bypass's drawback: a new NAT rule takes effect only after a short delay.
const RULES_MIN: usize = 32;
const PRIVATE: [&str; 4] = [
    "10.0.0.0/8",
    "100.64.0.0/10",
    "172.16.0.0/12",
    "192.168.0.0/16",
];
/// The prefix length of the IPv6 block that a VPC is assigned.
const VPC_IPV6_BITS: u8 = 56;

/// Describes the connections that may skip other programs' NAT chains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub(crate) pods: PodRanges,
    /// The Service CIDRs. Connections to them never skip the NAT chains, because a new Service must
    /// work immediately.
    pub(crate) service_cidrs: Vec<IpNet>,
    pub(crate) tunnel_port: Option<u16>,
    /// The addresses of the nodes, which are the endpoints of the VXLAN tunnel.
    pub nodes: BTreeSet<IpAddr>,
}

/// Maintains the nftables table `inet berth-nat-shortcut`. The kernel deletes the table when this
/// process exits, because only a running agent can notice new NAT rules that must not be skipped.
#[derive(Debug)]
pub struct NatBypass {
    table: ManagedTable,
    /// The traffic for which the NAT rules were last checked, or `None` if the rules have changed
    /// since then.
    proven: Option<Classes>,
    /// The results of checking the NAT rules, for IPv4 and for IPv6. `None` means that no
    /// connection of that family skips the NAT chains.
    proofs: [Option<Proof>; 2],
    pace: Pace,
    /// The last logged reason why some connections cannot skip the NAT chains. It is stored so that
    /// the same reason is not logged again.
    obstacle: Option<String>,
}

impl Default for NatBypass {
    fn default() -> Self {
        Self {
            table: ManagedTable::owned(),
            proven: None,
            proofs: [None, None],
            pace: Pace::default(),
            obstacle: None,
        }
    }
}

impl Scope {
    /// Lets connections to the whole VPC that contains `subnet` skip the NAT chains.
    ///
    /// A node with ENIs knows only the vSwitches of its own pods, not the VPC's range. So this uses
    /// the private IPv4 range or the IPv6 block that contains `subnet`. If the Service CIDR is
    /// unknown, only `subnet` itself is added.
    pub(crate) fn add_vpc_of(&mut self, subnet: IpNet) {
        let mut blocks = Vec::from_iter(PRIVATE.iter().flat_map(|text| text.parse::<IpNet>()));
        if subnet.addr().is_ipv6() {
            blocks.extend(IpNet::new(subnet.addr(), VPC_IPV6_BITS).map(|block| block.trunc()));
        }
        let is_alike = |cidr: &IpNet| cidr.addr().is_ipv6() == subnet.addr().is_ipv6();
        let knows_services = self.service_cidrs.iter().any(is_alike);
        blocks.retain(|block| knows_services && block.contains(&subnet));
        self.pods.exclusive.insert(blocks.pop().unwrap_or(subnet));
    }
}

impl NatBypass {
    /// Marks the last check of the NAT rules as outdated. Call this when the host's monitor reports
    /// a change for [`crate::Topic::Nat`].
    pub fn note_change(&mut self) {
        self.proven = None;
    }

    /// Updates the nftables table that lets connections skip other programs' NAT chains. If a check
    /// of those chains is due, it runs first. This call blocks.
    ///
    /// A failure only makes new connections slower, so it is logged instead of returned.
    pub fn reconcile(&mut self, host: &Host, scope: &Scope) {
        let classes = Classes::from_scope(scope);
        let is_outdated = self.proven.as_ref() != Some(&classes);
        if self.pace.is_due() || is_outdated && self.pace.has_waited_enough() {
            let obstacle = self.prove(host, &classes);
            self.proven = Some(classes);
            let obstacle = self.write(scope).or(obstacle);
            if let Some(reason) = obstacle.as_ref().filter(|_| obstacle != self.obstacle) {
                info!(
                    reason,
                    "some new connections pass all of the node's NAT rules, which is slower among many Services"
                );
            }
            self.obstacle = obstacle;
        } else if !is_outdated {
            // Ignore a write error here. If it persists, it is logged after the next check of the
            // rules.
            self.write(scope);
        }
    }

    /// Checks the NAT rules of both IP families, and stores the results. Returns the most
    /// significant reason why some connections cannot skip the chains, if there is one.
    fn prove(&mut self, host: &Host, classes: &Classes) -> Option<String> {
        host.unwatch_nat();
        let results = self
            .pace
            .run(|| FAMILIES.map(|family| prove(host, family, classes)));
        let mut obstacle = None;
        let proofs = results.map(|result| match result {
            Ok(proof) => proof,
            Err(error) => {
                obstacle = Some(format!("the rules cannot be checked: {error}"));
                None
            }
        });
        if proofs.iter().all(Option::is_none) {
            host.unwatch_nat();
        }
        if proofs != self.proofs {
            // Make the next write recreate the table. The kernel rejects some updates of an
            // existing interval set, but always accepts a new set.
            self.table.forget();
        }
        self.proofs = proofs;
        obstacle.or_else(|| self.proofs.iter().flatten().find_map(Proof::obstacle))
    }

    /// Writes the bypass table to the kernel. Returns an error message if that fails.
    fn write(&mut self, scope: &Scope) -> Option<String> {
        let error = self.table.write(table::build(scope, &self.proofs)).err()?;
        // Delete the outdated table by closing the socket that owns it. If the table stayed, it
        // might let connections skip a new NAT rule.
        self.table = ManagedTable::owned();
        Some(format!("{error}; the table needs Linux 5.12"))
    }
}

/// Checks which connections of one IP family can safely skip the NAT chains. Returns `None` if the
/// chains are too short for skipping them to be worthwhile.
fn prove(host: &Host, family: Family, classes: &Classes) -> io::Result<Option<Proof>> {
    if classes.is_empty() {
        return Ok(None);
    }
    let mut reader = host.rules(family, Depth::WatchedNat)?;
    let mut bases = reader.nftables_chains()?;
    bases.extend(reader.legacy_chains(&["nat"])?);
    let mut longest = 0;
    let mut rules = |table: &Table, name: &str| {
        let chain = reader.chain(table, name)?;
        // Count rules by their ID, so that a verdict map counts as one rule regardless of its size.
        let listed = chain.origins.chunk_by(|origin, next| origin.id == next.id);
        longest = listed.count().max(longest);
        Ok(chain.rules)
    };
    let proof = Proof::new(classes, family == Family::Ip6, &bases, &mut rules)?;
    Ok((longest >= RULES_MIN).then_some(proof))
}

#[cfg(test)]
mod tests;
