//! Finds flows that have skipped a new NAT rule, and sends them through the NAT chains again.
//!
//! When another program adds a NAT rule, the agent needs a moment to notice. A flow that starts in
//! that moment still bypasses the NAT chains. Conntrack remembers that decision, so without this
//! module the flow would stay untranslated until it goes idle.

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

/// Deletes the conntrack entries of flows that may have skipped a new NAT rule. An entry is deleted
/// only if both of these are true:
/// - `earlier`, the previous check of the NAT rules, allowed the flow to bypass NAT.
/// - One of the current NAT rules might affect the flow.
///
/// Update the bypass table before calling this, or the flows would bypass NAT again.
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

/// Reads the bypass table that a killed agent has left in the kernel, and returns the traffic that
/// this table allowed to bypass NAT. Returns `None` if there is no such table.
///
/// This function does not read the table's exceptions for certain destinations and ports. So the
/// result can include more traffic than the table really allowed.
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
