//! Makes flows pass the NAT chains again if they have skipped a new rule.
//!
//! The agent needs a moment to notice a new rule. A flow that starts in that time takes the bypass,
//! and its conntrack entry would keep it untranslated for as long as it has traffic.

use std::io;
use std::net::IpAddr;

use super::proof::{Classes, Exceptions, Proof};
use super::{Checked, table};
use crate::Host;
use crate::host::rules::evaluate::Packets;
use crate::host::rules::model::{Field, Table};
use crate::host::rules::{Depth, FAMILIES};
use crate::kernel::conntrack::untranslated::{self, FirstPacket};
use crate::kernel::nftables::{Family, Nftables};

/// Deletes the conntrack entries of flows that may have skipped a new NAT rule. Those are the flows
/// that the `earlier` check allowed to bypass NAT, and that a current rule may affect. Update the
/// bypass table before calling this, or the flows would bypass NAT again.
pub(super) fn restart_flows(host: &Host, earlier: &Checked) -> io::Result<()> {
    host.forget_legacy_tables();
    for (family, proof) in FAMILIES.into_iter().zip(&earlier.proofs) {
        let Some(proof) = proof else {
            continue;
        };
        let is_ipv6 = family == Family::Ip6;
        let mut reader = host.rules(family, Depth::Sets)?;
        let bases = super::base_chains(&mut reader)?;
        let mut rules = |table: &Table, name: &str| Ok(reader.chain(table, name)?.rules);
        let missed = proof.find_missed(&earlier.classes, is_ipv6, &bases, &mut rules)?;
        if !missed.is_empty() {
            untranslated::restart(is_ipv6, |first| {
                missed.iter().any(|class| contains(class, first))
            })?;
        }
    }
    Ok(())
}

pub(super) fn contains(class: &Packets, packet: &FirstPacket) -> bool {
    let number = |address| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    class
        .get(Field::Destination)
        .contains(number(packet.destination))
        && class.get(Field::Source).contains(number(packet.source))
        && class.get(Field::Protocol).contains(packet.protocol.into())
        && class
            .get(Field::DestinationPort)
            .contains(packet.port.into())
}

/// Reconstructs which traffic could bypass NAT under a table that a killed agent has left in the
/// kernel. Returns `None` if there is no such table. The destinations and ports that the table
/// excludes are not read, so the result may include more traffic than the table allowed.
pub(super) fn read_leftover(socket: &mut Nftables, classes: &Classes) -> Option<Checked> {
    if !socket.has_table(&table::id()).ok()? {
        return None;
    }
    let mut exceptions = |chain| {
        let rules = socket.rules(&table::id(), Some(chain));
        let is_absent = rules.is_ok_and(|rules| rules.is_empty());
        Exceptions {
            obstacle: is_absent.then(|| format!("the table has no chain {chain}")),
            ..Exceptions::default()
        }
    };
    let proofs = [0, 1].map(|family| {
        Some(Proof {
            pods: exceptions(table::TO_PODS[family]),
            tunnel: exceptions(table::TUNNEL[family]),
        })
    });
    let classes = classes.clone();
    Some(Checked { classes, proofs })
}
