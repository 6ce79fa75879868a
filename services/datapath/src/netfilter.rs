//! The node's one nftables table. It keeps translated connections on a way that the VPC accepts, and has no rule for a single pod.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::{Command, Stdio};

use ipnet::IpNet;

use crate::attachment::{MAIN_PREFIX, Mode, Request, SIDE_PREFIX};
use crate::error::{During, Error};
use crate::kernel::MARK;

pub const TABLE: &str = "inet berth";
/// kube-proxy (0x4000) and portmap (0x2000) mark the first packet of a connection that they will masquerade.
const TO_BE_MASQUERADED: u32 = 0x6000;

/// The table's chains for these pods; empty = they need no table.
pub fn chains<'a>(
    requests: impl Iterator<Item = &'a Request> + Clone,
    pod_cidrs: &[IpNet],
) -> String {
    let mut chains = String::new();
    if requests
        .clone()
        .any(|one| matches!(one.mode, Mode::Shared(_)))
    {
        // These packets will leave with the node's address, which only the node's own ENI may send. The chain runs behind DNAT.
        let mark = format!("meta mark set meta mark | {MARK}");
        chains += &format!(
            "chain by_node {{ type filter hook prerouting priority -90; ct status & (snat | dnat) == 0 accept; \
             iifname \"{SIDE_PREFIX}*\" {mark}; iifname != \"{MAIN_PREFIX}*\" accept; \
             ct direction reply {mark}; ct status snat {mark}; meta mark & {TO_BE_MASQUERADED} != 0 {mark}; }}\n"
        );
    }
    let mut rules = masquerades(requests.clone(), pod_cidrs);
    if requests.clone().any(|one| one.mode.direct().is_some()) {
        // Else the answer would bypass the node, and nobody would translate it back.
        rules.extend(
            ["iifname", "oifname"]
                .map(|side| format!("{side} \"{SIDE_PREFIX}*\" ct status dnat masquerade;")),
        );
    }
    if !rules.is_empty() {
        chains += &format!(
            "chain source {{ type nat hook postrouting priority 110; {} }}\n",
            rules.join(" ")
        );
    }
    chains
}

fn masquerades<'a>(
    requests: impl Iterator<Item = &'a Request>,
    pod_cidrs: &[IpNet],
) -> Vec<String> {
    let addresses = requests
        .filter(|one| one.masquerade)
        .flat_map(|one| &one.addresses);
    let subnets: BTreeSet<IpNet> = addresses.map(|one| one.address.trunc()).collect();
    let rule = |subnet: &IpNet| {
        let ip = if subnet.addr().is_ipv6() { "ip6" } else { "ip" };
        let pods = subnets
            .iter()
            .chain(pod_cidrs)
            .filter(|other| other.addr().is_ipv6() == subnet.addr().is_ipv6());
        let elsewhere: Vec<String> = pods.map(|other| format!("{ip} daddr != {other}")).collect();
        format!("{ip} saddr {subnet} {} masquerade;", elsewhere.join(" "))
    };
    subnets.iter().map(rule).collect()
}

/// Replaces the table in one transaction.
pub fn install(chains: &str) -> Result<(), Error> {
    let mut script = format!("add table {TABLE}\ndelete table {TABLE}\n");
    if !chains.is_empty() {
        script += &format!("table {TABLE} {{\n{chains}}}\n");
    }
    nft(&script).map(drop).during(format_args!(
        "write table {TABLE} with nft, of the package nftables"
    ))
}

/// A flushed table keeps its chains, so this looks for a rule.
pub fn is_installed() -> bool {
    nft(&format!("list table {TABLE}\n"))
        .is_ok_and(|listed| listed.contains("masquerade") || listed.contains("mark set"))
}

fn nft(script: &str) -> io::Result<String> {
    let mut child = Command::new("nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let written = child
        .stdin
        .take()
        .map(|mut input| input.write_all(script.as_bytes()));
    let output = child.wait_with_output()?;
    if !output.status.success() {
        return Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        ));
    }
    written.transpose()?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
