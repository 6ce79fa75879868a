//! Lets connections to pods, and the tunnel's own packets, skip other programs' NAT chains. kube-proxy has a rule there for each Service.
//!
//! The kernel leaves a hook's NAT chains as soon as one has bound the connection, so an earlier chain translates the destination to itself.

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

/// Just before iptables' NAT. Earlier chains keep their effect without any proof.
const PRIORITY: i32 = -101;
/// Fewer rules cost a connection less than 3 %, which is not worth a new rule's moment of delay.
const RULES_MIN: usize = 32;
const PRIVATE: [&str; 4] = [
    "10.0.0.0/8",
    "100.64.0.0/10",
    "172.16.0.0/12",
    "192.168.0.0/16",
];
/// The prefix length of a VPC's IPv6 block.
const VPC_IPV6_BITS: u8 = 56;

/// The connections that may skip the chains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub(crate) pods: PodRanges,
    /// Their addresses never skip, because a new Service must work at once.
    pub(crate) service_cidrs: Vec<IpNet>,
    pub(crate) tunnel_port: Option<u16>,
    /// The ends of the tunnel.
    pub nodes: BTreeSet<IpAddr>,
}

/// Keeps the table `inet berth-nat-bypass`. It ends with the process, because only a running agent notices new rules.
#[derive(Debug)]
pub struct NatBypass {
    table: ManagedTable,
    /// For what the proofs were made. None = the rules have changed since.
    proven: Option<Classes>,
    /// For IPv4 and for IPv6. None = that family's connections skip nothing.
    proofs: [Option<Proof>; 2],
    pace: Pace,
    /// Why some connections skip nothing, so that the log has it once.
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
    /// A node with ENIs knows only its own pods' vSwitches, so it takes the block that the VPC lies in.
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
    /// Call it when the host announces a change under [`crate::Topic::Nat`].
    pub fn note_change(&mut self) {
        self.proven = None;
    }

    /// Repeats the proof if that is due, and writes the table. Blocks. A failure costs only speed, so it is only logged.
    pub fn keep_up(&mut self, host: &Host, scope: &Scope) {
        let classes = Classes::of(scope);
        let is_outdated = self.proven.as_ref() != Some(&classes);
        if self.pace.is_due() || is_outdated && self.pace.is_rested() {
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
            // The next proof logs a failure that lasts.
            self.write(scope);
        }
    }

    /// Returns the widest obstacle.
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
            // The kernel refuses some changes of an interval set, but never a new one.
            self.table.forget();
        }
        self.proofs = proofs;
        obstacle.or_else(|| self.proofs.iter().flatten().find_map(Proof::obstacle))
    }

    /// Returns why it has failed.
    fn write(&mut self, scope: &Scope) -> Option<String> {
        let error = self.table.write(table::of(scope, &self.proofs)).err()?;
        // The old table may skip a new rule.
        self.table = ManagedTable::owned();
        Some(format!("{error}; the table needs Linux 5.12"))
    }
}

/// None if the connections pass too few rules to gain from skipping them.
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
        // A verdict map is one rule, whatever its size.
        let listed = chain.origins.chunk_by(|one, next| one.id == next.id);
        longest = listed.count().max(longest);
        Ok(chain.rules)
    };
    let proof = Proof::new(classes, family == Family::Ip6, &bases, &mut rules)?;
    Ok((longest >= RULES_MIN).then_some(proof))
}

#[cfg(test)]
mod tests;
