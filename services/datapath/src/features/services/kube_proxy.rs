//! Detects kube-proxy in any of its modes, by its rules and interfaces in the kernel or by its
//! metrics port.

use std::{fs, io};

use crate::Host;
use crate::host::rules::model::{Step, Table};
use crate::host::rules::{Depth, FAMILIES, RuleReader};
use crate::kernel::nftables::{Family, Nftables, TableId};
use crate::kernel::tcp_sockets::{self, LISTEN, Port};
use crate::model::error::{During, Error};

pub const NFTABLES_TABLE: &str = "kube-proxy";
const IPTABLES_CHAIN: &str = "KUBE-SERVICES";
/// kube-proxy's metrics port. A listener on it reveals a running kube-proxy that has no rules,
/// either before its first sync or after a flush.
///
/// The health port would not work for this, because replacements for kube-proxy listen on it too.
const METRICS_PORT: u16 = 10249;
const HEALTH_PORT: u16 = 10256;
const STEP: &str = "look for kube-proxy's rules";

/// Returns true if kube-proxy is running on this node, or has left its rules in the kernel. This
/// call blocks.
pub fn has_kube_proxy(host: &Host) -> Result<bool, Error> {
    if has_table_or_link(host)? || is_kube_proxy_listening() {
        return Ok(true);
    }
    for family in FAMILIES {
        if find_iptables_nat(host, family).during(STEP)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns true if kube-proxy has written its rules for Services. In mode `iptables`, it creates
/// empty chains first, and may need many seconds to fill them. This call blocks.
pub fn has_kube_proxy_synced(host: &Host) -> Result<bool, Error> {
    if has_table_or_link(host)? {
        return Ok(true);
    }
    let mut has_rules = false;
    for family in FAMILIES {
        if let Some((mut reader, nat)) = find_iptables_nat(host, family).during(STEP)? {
            if reader
                .chain(&nat, IPTABLES_CHAIN)
                .during(STEP)?
                .rules
                .is_empty()
            {
                return Ok(false);
            }
            has_rules = true;
        }
    }
    Ok(has_rules)
}

/// Returns true if a program listens on kube-proxy's metrics port.
pub fn is_kube_proxy_listening() -> bool {
    !tcp_sockets::list(LISTEN, Port::Local(METRICS_PORT)).is_empty()
}

/// Returns true if there is any sign of a running kube-proxy. This process may itself listen on
/// kube-proxy's health port, so our own sockets on that port are ignored.
pub fn is_kube_proxy_running() -> bool {
    let health = || tcp_sockets::list(LISTEN, Port::Local(HEALTH_PORT));
    is_kube_proxy_listening() || health().iter().any(|socket| !socket.is_own()) || has_process()
}

/// Returns true if a process named kube-proxy runs in this thread's network namespace. This finds a
/// kube-proxy that is configured with other ports.
fn has_process() -> bool {
    let own = fs::read_link("/proc/thread-self/ns/net").ok();
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.any(|process| {
        fs::read(process.path().join("comm")).is_ok_and(|name| name == b"kube-proxy\n")
            && fs::read_link(process.path().join("ns/net")).ok() == own
    })
}

/// Returns true if the node has kube-proxy's nftables table or its IPVS interface. kube-proxy
/// creates them in its modes `nftables` and `ipvs`, respectively.
fn has_table_or_link(host: &Host) -> Result<bool, Error> {
    let tables = Nftables::open()?.foreign_tables().during(STEP)?;
    Ok(tables.iter().any(|table| table.name == NFTABLES_TABLE) || host.ipvs_link()?.is_some())
}

/// Looks for an iptables `nat` table that jumps to kube-proxy's chain, in the given IP family.
/// Returns a rule reader and that table, or `None` if there is no such table.
fn find_iptables_nat(host: &Host, family: Family) -> io::Result<Option<(RuleReader<'_>, Table)>> {
    let mut reader = host.rules(family, Depth::Chains)?;
    let nat = TableId::new(family, "nat");
    let table = Table::Nftables(nat.clone());
    if has_jump(&mut reader, &table)? {
        return Ok(Some((reader, table)));
    }
    reader.readable_legacy_chains("nat")?;
    let table = Table::Legacy(nat);
    Ok(has_jump(&mut reader, &table)?.then_some((reader, table)))
}

fn has_jump(reader: &mut RuleReader, nat: &Table) -> io::Result<bool> {
    let output = reader.chain(nat, "OUTPUT")?.rules;
    let mut jumps = output.iter().flatten().filter_map(Step::next_chain);
    Ok(jumps.any(|chain| chain == IPTABLES_CHAIN))
}
