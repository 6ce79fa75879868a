//! Shows what a recovery would keep, and which nodes would have to report their pods afterwards.
//! The plan is made by running the real recovery in memory, so it cannot differ from the actual
//! result.

use super::Error;
use super::begin::{RecoveryRequest, recover_ledger};
use berth_domain::Ledger;
use berth_domain::row::{ClaimState, Node, RecoveryKind, UNKNOWN_NODES};
use berthd_replica::backup::{VSwitchSummary, format_timestamp, vswitches};
use serde::Serialize;
use std::fmt;

/// What a restore or a forced recovery would do. Its fields appear in JSON output, so they must not
/// be renamed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The kind of recovery: "restored" (from a backup) or "forced" (from a member's directory).
    pub kind: &'static str,
    /// The id of the cluster that would be abandoned.
    pub former_cluster_id: String,
    /// The last revision of the old cluster that the source contains.
    pub follows_revision: u64,
    /// The time of the source's last change, in milliseconds since 1970. Later changes are lost.
    pub known_until_wall_ms: u64,
    /// The time of the copy of the claims and settings in Kubernetes, in milliseconds since 1970.
    /// It is only set if that copy is newer than the source, and would therefore be applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy_wall_ms: Option<u64>,
    /// The lowest revision at which the new cluster would start.
    pub begins_revision: u64,
    /// The number of allocations that would be kept, so that their sandboxes keep their addresses.
    pub allocations_kept: u64,
    /// The number of claims that would keep their addresses, with or without a pod.
    pub claims_kept: u64,
    /// How many of the kept claims (static addresses) are not used by a sandbox. Their pods may
    /// have started since the source was written, so these claims must also wait for the nodes'
    /// reports.
    pub claims_held: u64,
    /// The nodes that the new cluster would wait for before it assigns addresses, ordered by node
    /// id. Each must report its pods, unless an administrator confirms its state instead.
    pub waits_for: Vec<Waiting>,
    /// True if an administrator must confirm that no other node has joined since the source was
    /// written.
    pub unknown_nodes: bool,
    /// For each vSwitch, the number of addresses in each state after the recovery.
    pub vswitches: Vec<VSwitchSummary>,
}

/// A node that would have to report its running pods before the recovered cluster assigns
/// addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Waiting {
    /// The node's name.
    pub node: String,
    /// The identity that the node is registered with, which distinguishes it from another node of
    /// the same name.
    pub identity: String,
    /// The number of allocations that the ledger has on this node.
    pub allocations: u32,
    /// The number of addresses that are pre-allocated to the node but unused. They would be freed
    /// when the node reports.
    pub idle: u32,
}

// === impl Plan ===

impl Plan {
    pub(super) fn compute(
        ledger: &Ledger,
        kind: RecoveryKind,
        order: &RecoveryRequest,
    ) -> Result<Self, Error> {
        let former = ledger.cluster().to_string();
        let follows = ledger.revision().0;
        let known_until_wall_ms = ledger.wall_time_ms();
        let after = recover_ledger(ledger.clone(), kind, order)?.ledger;
        let held = |state: &ClaimState| !matches!(state, ClaimState::Bound { .. });
        let waiting = after
            .recovery()
            .map(|row| row.waiting.clone())
            .unwrap_or_default();
        let nodes = waiting.iter().filter_map(|id| after.node(*id));
        Ok(Self {
            kind: kind.name(),
            former_cluster_id: former,
            follows_revision: follows,
            known_until_wall_ms,
            copy_wall_ms: order
                .copy
                .as_ref()
                .filter(|copy| copy.ledger.is_newer_than(ledger))
                .map(|copy| copy.ledger.wall_time_ms()),
            begins_revision: after.revision().0,
            allocations_kept: after.allocations_len() as u64,
            claims_kept: after.claims_len() as u64,
            claims_held: after.claims().filter(|claim| held(&claim.state)).count() as u64,
            waits_for: nodes.map(|node| waiting_node(&after, node)).collect(),
            unknown_nodes: waiting.contains(&UNKNOWN_NODES),
            vswitches: vswitches(&after),
        })
    }
}

fn waiting_node(ledger: &Ledger, node: &Node) -> Waiting {
    let usage = ledger.usage(node.id).copied().unwrap_or_default();
    Waiting {
        node: node.name.to_string(),
        identity: node.identity.to_string(),
        allocations: usage.allocations,
        idle: usage.families.iter().map(|family| family.idle).sum(),
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            former_cluster_id,
            follows_revision,
            ..
        } = self;
        writeln!(
            f,
            "A new cluster would be created from cluster {former_cluster_id} at revision {follows_revision}, last changed at {}.",
            format_timestamp(self.known_until_wall_ms)
        )?;
        if let Some(wall_ms) = self.copy_wall_ms {
            writeln!(
                f,
                "Its claims and settings would be those of Kubernetes' copy from {}.",
                format_timestamp(wall_ms)
            )?;
        }
        writeln!(
            f,
            "It would keep {} allocations and {} claims ({} of them without a pod), and start at revision {} or later.\nIt would assign \
             no new addresses until it has a report from each of these:",
            self.allocations_kept, self.claims_kept, self.claims_held, self.begins_revision
        )?;
        for waiting in &self.waits_for {
            let Waiting {
                node,
                identity,
                allocations,
                idle,
            } = waiting;
            writeln!(
                f,
                "  node {node} ({identity}): {allocations} allocations, {idle} warm addresses"
            )?;
        }
        if self.unknown_nodes {
            writeln!(
                f,
                "  an administrator, confirming that no other node has joined since (run `berthctl recover confirm --unknown-nodes` \
                 later, or pass --no-unknown-nodes now)"
            )?;
        }
        for vswitch in &self.vswitches {
            write!(f, "{vswitch}")?;
        }
        Ok(())
    }
}
