//! A summary of a backup's contents, which can be printed as text or as JSON.

use super::Backup;
use crate::codec::hex;
use berth_domain::Ledger;
use berth_domain::row::{ClaimState, Node};
use serde::Serialize;
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

/// A summary of a backup. Its fields appear in JSON output, so they must not be renamed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Contents {
    pub cluster_id: String,
    /// The ledger's revision, which is also the last revision of the backup's history.
    pub revision: u64,
    /// The history's running hash at `revision`, in hexadecimal.
    pub chain: String,
    pub ledger_time_ms: u64,
    /// The time of the ledger's last change, in milliseconds since 1970.
    pub wall_time_ms: u64,
    /// The time at which the backup was made, in milliseconds since 1970.
    pub saved_wall_ms: u64,
    /// The version of the berthd program that made the backup.
    pub program_version: String,
    /// The oldest revision in the backup's history.
    pub history_first_revision: u64,
    /// The number of event groups in the backup's history. A group holds the events of one
    /// revision.
    pub history_groups: u64,
    /// True if the history is complete from the first revision, and replaying it reproduced the
    /// backup's ledger.
    pub replayed: bool,
    /// The size of the backup file.
    pub bytes: u64,
    /// The number of allocations, each of which assigns addresses to a sandbox.
    pub allocations: u64,
    /// The number of claims. A claim reserves a static address for a workload.
    pub claims: u64,
    /// The number of claims whose address is currently used by a sandbox.
    pub claims_bound: u64,
    /// A summary of each node, ordered by node id.
    pub nodes: Vec<NodeSummary>,
    /// A summary of each vSwitch, ordered by vSwitch id.
    pub vswitches: Vec<VSwitchSummary>,
    /// Set if the backup was made during an unfinished disaster recovery. Lists the nodes that the
    /// recovery was still waiting for.
    pub recovery_waits_for: Option<Vec<String>>,
    /// Descriptions of the consistency rules that the backup's ledger violates.
    pub violations: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeSummary {
    pub name: String,
    /// The identity that the node is registered with, which distinguishes it from another node of
    /// the same name.
    pub identity: String,
    /// The number of allocations on the node, each of which assigns addresses to a sandbox.
    pub allocations: u32,
    /// The number of warm (pre-allocated) addresses on the node, IPv4 and IPv6 together.
    pub idle: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct VSwitchSummary {
    pub name: String,
    /// A summary for each of the vSwitch's address families, IPv4 first.
    pub families: Vec<FamilySummary>,
}

/// The address counts of a vSwitch's IPv4 or IPv6 subnet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FamilySummary {
    /// The subnet in CIDR notation, for example "10.0.3.0/24".
    pub cidr: String,
    /// The number of addresses in the subnet. It is a decimal string, because an IPv6 count needs
    /// 128 bits.
    pub size: String,
    /// The number of addresses in each state, as pairs of state name and count. States with no
    /// addresses are omitted.
    pub states: Vec<(&'static str, String)>,
}

// === impl Contents ===

impl Contents {
    pub(super) fn from_backup(backup: &Backup) -> Self {
        let header = &backup.header;
        let ledger = &backup.ledger;
        let bound = |state: &ClaimState| matches!(state, ClaimState::Bound { .. });
        Self {
            cluster_id: header.cluster_id.clone(),
            revision: header.revision,
            chain: hex(&header.chain),
            ledger_time_ms: header.ledger_time_ms,
            wall_time_ms: header.wall_time_ms,
            saved_wall_ms: header.saved_wall_ms,
            program_version: header.program_version.clone(),
            history_first_revision: header.history_first_revision,
            history_groups: backup.groups,
            replayed: backup.replayed,
            bytes: backup.bytes,
            allocations: ledger.allocations_len() as u64,
            claims: ledger.claims_len() as u64,
            claims_bound: ledger.claims().filter(|claim| bound(&claim.state)).count() as u64,
            nodes: ledger
                .nodes()
                .map(|node| summarize_node(ledger, node))
                .collect(),
            vswitches: vswitches(ledger),
            recovery_waits_for: recovery_waits_for(ledger),
            violations: backup.violations.clone(),
        }
    }
}

fn summarize_node(ledger: &Ledger, node: &Node) -> NodeSummary {
    let usage = ledger.usage(node.id).copied().unwrap_or_default();
    NodeSummary {
        name: node.name.to_string(),
        identity: node.identity.to_string(),
        allocations: usage.allocations,
        idle: usage.families.iter().map(|family| family.idle).sum(),
    }
}

/// Formats a time in milliseconds since 1970 as an RFC 3339 timestamp in UTC.
pub fn format_timestamp(wall_ms: u64) -> String {
    let moment = UNIX_EPOCH.checked_add(Duration::from_millis(wall_ms));
    moment.map_or_else(
        || format!("{wall_ms} ms since 1970"),
        |moment| humantime::format_rfc3339_seconds(moment).to_string(),
    )
}

/// Returns a summary of each vSwitch, with the number of its addresses in each state.
pub fn vswitches(ledger: &Ledger) -> Vec<VSwitchSummary> {
    let summarize = |row: &std::sync::Arc<berth_domain::row::VSwitch>| {
        let counts = ledger.counts(row.id).unwrap_or_default();
        let families = counts.families().map(|(family, counts)| {
            let non_empty = counts.states().into_iter().filter(|(_, count)| *count > 0);
            FamilySummary {
                cidr: row
                    .subnet(family)
                    .map_or_else(String::new, |subnet| subnet.cidr.to_string()),
                size: counts.size.to_string(),
                states: non_empty
                    .map(|(state, count)| (state, count.to_string()))
                    .collect(),
            }
        });
        VSwitchSummary {
            name: row.name.to_string(),
            families: families.collect(),
        }
    };
    ledger.vswitches().map(summarize).collect()
}

fn recovery_waits_for(ledger: &Ledger) -> Option<Vec<String>> {
    let recovery = ledger.recovery().filter(|recovery| recovery.is_open())?;
    let name = |node: &berth_domain::id::NodeId| match ledger.node(*node) {
        Some(node) => node.name.to_string(),
        None => "confirmation that no unknown nodes run pods".into(),
    };
    Some(recovery.waiting.iter().map(name).collect())
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "cluster      {}", self.cluster_id)?;
        writeln!(
            f,
            "revision     {}, hash {}",
            self.revision,
            &self.chain[..16.min(self.chain.len())]
        )?;
        let saved = format_timestamp(self.saved_wall_ms);
        let changed = format_timestamp(self.wall_time_ms);
        writeln!(
            f,
            "made         {saved}, by berthd {}",
            self.program_version
        )?;
        writeln!(
            f,
            "last change  {changed} (the cluster's internal clock: {} ms)",
            self.ledger_time_ms
        )?;
        let checked = if self.replayed {
            "replayed, and consistent with the ledger"
        } else {
            "hashes verified; not replayed, because the oldest changes have expired"
        };
        let groups = self.history_groups;
        let first = self.history_first_revision;
        if groups == 0 {
            writeln!(
                f,
                "history      none; a restore takes it from a newer scheduled backup in the same place"
            )?;
        } else {
            writeln!(
                f,
                "history      {groups} changes since revision {first}, {checked}"
            )?;
        }
        writeln!(f, "allocations  {}", self.allocations)?;
        writeln!(
            f,
            "claims       {}, {} of them in use by a pod",
            self.claims, self.claims_bound
        )?;
        for node in &self.nodes {
            let NodeSummary {
                name,
                identity,
                allocations,
                idle,
            } = node;
            writeln!(
                f,
                "node         {name} ({identity}): {allocations} allocations, {idle} warm addresses"
            )?;
        }
        for vswitch in &self.vswitches {
            write!(f, "{vswitch}")?;
        }
        if let Some(nodes) = &self.recovery_waits_for {
            writeln!(
                f,
                "recovery     in progress, waiting for {}",
                nodes.join(", ")
            )?;
        }
        for violation in &self.violations {
            writeln!(f, "warning      {violation}")?;
        }
        let verdict = if self.violations.is_empty() {
            "all checksums and consistency checks passed"
        } else {
            "all checksums passed; after a restore, run `berthctl check --repair`"
        };
        write!(f, "file         {} bytes, {verdict}", self.bytes)
    }
}

impl fmt::Display for VSwitchSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for family in &self.families {
            let states: Vec<String> = family
                .states
                .iter()
                .map(|(state, count)| format!("{state} {count}"))
                .collect();
            let name = &self.name;
            let cidr = &family.cidr;
            let size = &family.size;
            writeln!(
                f,
                "vSwitch      {name} {cidr}: size {size}, {}",
                states.join(", ")
            )?;
        }
        Ok(())
    }
}
