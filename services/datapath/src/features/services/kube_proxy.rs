//! Detects kube-proxy in any of its modes, by its rules and interfaces in the kernel or by its
//! metrics port.

use std::io;

use crate::Host;
use crate::host::rules::model::{Step, Table};
use crate::host::rules::{Depth, FAMILIES, RuleReader};
use crate::kernel::nftables::{Nftables, TableId};
use crate::kernel::tcp_sockets::{self, LISTEN, Port};
use crate::model::error::{During, Error};

pub const NFTABLES_TABLE: &str = "kube-proxy";
const IPTABLES_CHAIN: &str = "KUBE-SERVICES";
/// kube-proxy's metrics port. A listener on it reveals a running kube-proxy that has no rules,
/// either before its first sync or after a flush.
///
/// The health port would not work for this, because replacements for kube-proxy listen on it too.
const METRICS_PORT: u16 = 10249;
const STEP: &str = "look for kube-proxy's rules";

/// Returns true if kube-proxy is running on this node, or has left its rules in the kernel. This
/// call blocks.
pub fn has_kube_proxy(host: &Host) -> Result<bool, Error> {
    let tables = Nftables::open()?.foreign_tables().during(STEP)?;
    Ok(tables.iter().any(|table| table.name == NFTABLES_TABLE)
        || host.ipvs_link()?.is_some()
        || !tcp_sockets::list(LISTEN, Port::Local(METRICS_PORT)).is_empty()
        || is_in_iptables(host).during(STEP)?)
}

fn is_in_iptables(host: &Host) -> io::Result<bool> {
    for family in FAMILIES {
        let mut reader = host.rules(family, Depth::Chains)?;
        let nat = TableId::new(family, "nat");
        if has_jump(&mut reader, &Table::Nftables(nat.clone()))? {
            return Ok(true);
        }
        reader.readable_legacy_chains("nat")?;
        if has_jump(&mut reader, &Table::Legacy(nat))? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_jump(reader: &mut RuleReader, nat: &Table) -> io::Result<bool> {
    let output = reader.chain(nat, "OUTPUT")?.rules;
    let mut jumps = output.iter().flatten().filter_map(Step::next_chain);
    Ok(jumps.any(|chain| chain == IPTABLES_CHAIN))
}
