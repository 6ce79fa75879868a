//! Lets connections to pods, and the tunnel's VXLAN packets, skip the NAT chains of other programs.
//! This saves time because kube-proxy has a NAT rule for every Service.
//!
//! The kernel skips a hook's remaining NAT chains as soon as one chain has set up a translation for
//! the connection. So Berth adds an earlier chain that translates the destination address to
//! itself.

mod lease;
mod missed;
mod proof;
mod table;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use tracing::{info, warn};

use crate::host::rules::model::{BaseChain, Table};
use crate::host::rules::{Depth, FAMILIES, RuleReader};
use crate::kernel::nftables::{Family, ManagedTable};
use crate::{Error, Host, Pace, PodRanges};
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

/// Maintains the nftables table `inet berth-nat-shortcut`. The table works only while
/// [`Self::reconcile`] is called at least every two seconds.
#[derive(Debug, Default)]
pub struct NatBypass {
    table: ManagedTable,
    /// The result of the last check of the NAT rules, or `None` before the first check.
    checked: Option<Checked>,
    /// True if the NAT rules have changed since the last check.
    has_rule_change: bool,
    /// The result of an earlier check of the NAT rules, from before the latest change. It tells us
    /// which flows may have skipped a newly added rule. We keep this result until we have deleted
    /// the conntrack entries of those flows.
    superseded: Option<Checked>,
    /// True if we have already warned that outdated conntrack entries could not be deleted.
    has_warned: bool,
    pace: Pace,
    /// The last logged reason why some connections cannot skip the NAT chains. It is stored so that
    /// the same reason is not logged again.
    obstacle: Option<String>,
}

/// The result of checking the NAT rules of both IP families.
#[derive(Debug, PartialEq, Eq)]
struct Checked {
    /// The traffic for which the rules were checked.
    classes: Classes,
    /// The results for IPv4 and for IPv6. `None` means that no connection of that family skips the
    /// NAT chains.
    proofs: [Option<Proof>; 2],
}

/// Deletes the table that lets connections skip other programs' NAT chains, if it exists.
pub fn remove() -> Result<(), Error> {
    ManagedTable::remove([table::id()])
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
        self.has_rule_change = true;
    }

    /// Updates the nftables table that lets connections skip other programs' NAT chains. If a check
    /// of those chains is due, it runs first. An empty `scope` deletes the table. This call blocks.
    ///
    /// A failure only makes new connections slower, so it is logged instead of returned.
    pub fn reconcile(&mut self, host: &Host, scope: &Scope) {
        let classes = Classes::from_scope(scope);
        let has_new_classes = self
            .checked
            .as_ref()
            .is_none_or(|last| last.classes != classes);
        let is_outdated = self.has_rule_change || has_new_classes;
        // Ignore errors from this lease renewal and from `self.write` below. If they persist, they
        // are logged after the next check of the NAT rules.
        let _ = self.renew_lease();
        // Reading the NAT rules is expensive, so checks are rate-limited. If no traffic is eligible
        // for the bypass, a check reads no rules, and the limit does not apply.
        let may_check = self.pace.has_waited_enough() || classes.is_empty();
        if self.pace.is_due() || is_outdated && may_check {
            let obstacle = self.prove(host, classes);
            let obstacle = self.apply(host, scope).err().or(obstacle);
            if let Some(reason) = obstacle.as_ref().filter(|_| obstacle != self.obstacle) {
                info!(
                    reason,
                    "some new connections pass all of the node's NAT rules, which is slower among many Services"
                );
            }
            self.obstacle = obstacle;
        } else if !is_outdated {
            let _ = self.write(scope);
        }
    }

    /// Checks the NAT rules of both IP families, and stores the results. Returns the most
    /// significant reason why some connections cannot skip the chains, if there is one.
    fn prove(&mut self, host: &Host, classes: Classes) -> Option<String> {
        host.unwatch_nat();
        self.has_rule_change = false;
        let results = self
            .pace
            .run(|| FAMILIES.map(|family| prove(host, family, &classes)));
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
        let obstacle = obstacle.or_else(|| proofs.iter().flatten().find_map(Proof::obstacle));
        let checked = Checked { classes, proofs };
        if self.checked.as_ref() != Some(&checked) {
            let earlier = self
                .checked
                .take()
                .or_else(|| missed::read_leftover(self.table.socket().ok()?, &checked.classes));
            let earlier = earlier.filter(|earlier| earlier.proofs.iter().any(Option::is_some));
            self.superseded = self.superseded.take().or(earlier);
            self.checked = Some(checked);
            // Make the next write recreate the table. The kernel rejects some updates of an
            // existing interval set, but always accepts a new set.
            self.table.forget();
        }
        obstacle
    }

    /// Writes the bypass table according to the last check of the NAT rules. Also deletes the
    /// conntrack entries of existing flows that may have skipped a new rule.
    fn apply(&mut self, host: &Host, scope: &Scope) -> Result<(), String> {
        self.write(scope).map_err(|error| error.to_string())?;
        // The table's rules match only while they have a lease (see `lease.rs`), and a newly
        // created table has none. So renew the lease now, before the slow deletion below.
        let renewed = self.renew_lease();
        if let Some(earlier) = &self.superseded {
            match missed::restart_flows(host, earlier) {
                Ok(()) => self.superseded = None,
                Err(reason) if !self.has_warned => {
                    self.has_warned = true;
                    warn!(%reason, "cannot restart the flows that may have skipped a new NAT rule; retrying. To make them \
                        follow the rule now, run `conntrack -D -d ADDRESS` with the address that the rule matches");
                }
                Err(_) => {}
            }
            // The lease lasts only a few seconds, and deleting conntrack entries can take most of
            // that time. So renew the lease again.
            let _ = self.renew_lease();
        }
        renewed.map_err(|error| format!("the table's lease cannot be renewed: {error}"))
    }

    /// Writes the bypass table. If this fails, the table's lease is no longer renewed, so the
    /// outdated table in the kernel stops working within seconds.
    fn write(&mut self, scope: &Scope) -> Result<(), Error> {
        match &self.checked {
            Some(checked) => self.table.write(table::build(scope, &checked.proofs)),
            None => Ok(()),
        }
    }

    /// Renews the bypass table's lease. Without a renewal, the table's rules stop matching after a
    /// few seconds. Does nothing if there is no table.
    fn renew_lease(&mut self) -> io::Result<()> {
        let has_table = self
            .table
            .written()
            .is_some_and(|table| !table.chains.is_empty());
        let Some(checked) = self.checked.as_ref().filter(|_| has_table) else {
            return Ok(());
        };
        let mut sent = Ok(());
        for (proof, is_ipv6) in checked.proofs.iter().zip([false, true]) {
            if proof.is_some() {
                sent = sent.and(lease::send_renewal(is_ipv6));
            }
        }
        let socket = self.table.socket().map_err(io::Error::other)?;
        let renewed = socket.element_keys(&table::id(), lease::SET);
        if renewed.is_ok_and(|families| families.len() >= checked.proofs.iter().flatten().count()) {
            return Ok(());
        }
        // The renewal has failed. Check whether another program has flushed the table, so that the
        // next write can restore the table.
        self.table.verify();
        sent?;
        Err(io::Error::other(
            "a rule drops UDP on the interface lo, or exempts it from conntrack",
        ))
    }
}

fn base_chains(reader: &mut RuleReader) -> io::Result<Vec<BaseChain>> {
    let mut bases = reader.nftables_chains()?;
    bases.extend(reader.legacy_chains(&["nat"])?);
    Ok(bases)
}

/// Checks which connections of one IP family can safely skip the NAT chains. Returns `None` if the
/// chains are too short for skipping them to be worthwhile.
fn prove(host: &Host, family: Family, classes: &Classes) -> io::Result<Option<Proof>> {
    if classes.is_empty() {
        return Ok(None);
    }
    let mut reader = host.rules(family, Depth::WatchedNat)?;
    let bases = base_chains(&mut reader)?;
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
