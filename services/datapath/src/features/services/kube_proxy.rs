//! Finds kube-proxy by what it has put into the kernel, in any of its modes, or by its port.

use std::io;

use crate::Host;
use crate::host::rules::model::{Step, Table};
use crate::host::rules::{Depth, FAMILIES, RuleReader};
use crate::kernel::nftables::{Nftables, TableId};
use crate::kernel::tcp_sockets::{self, LISTEN, Port};
use crate::model::error::{During, Error};

pub const NFTABLES_TABLE: &str = "kube-proxy";
const IPTABLES_CHAIN: &str = "KUBE-SERVICES";
/// This port shows a running kube-proxy before its first sync, and after a flush of its rules. Replacements serve its health port too.
const METRICS_PORT: u16 = 10249;
const STEP: &str = "look for kube-proxy's rules";

/// Whether kube-proxy runs, or has left its rules. It blocks.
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
