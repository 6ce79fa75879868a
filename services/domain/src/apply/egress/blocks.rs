//! Grants, splits and takes back the blocks of source ports of an egress claim.

pub(super) mod legacy;

use super::check_all_reported;
use crate::apply::{Context, invalid};
use crate::id::{NodeId, Revision};
use crate::outcome::Refusal;
use crate::row::{BlockState, Claim, Egress, PORTS_PER_NODE_MIN, PortBlock, PortRange};

/// Grants `ports` to the node. The node also keeps the ports that it already has.
pub(super) fn add(
    context: &Context,
    claim: &Claim,
    egress: &mut Egress,
    node: NodeId,
    ports: PortRange,
) -> Result<(), Refusal> {
    context.node(node)?;
    check_range(ports)?;
    let is_granted = |block: &PortBlock| block.node == node && block.ports.overlaps(ports);
    if egress.is_ending || egress.granted().any(is_granted) {
        return Ok(());
    }
    check_all_reported(context)?;
    let mut others = egress.blocks.iter().filter(|block| block.node != node);
    if others.any(|block| block.ports.overlaps(ports) && block.is_taken(context.now_ms)) {
        return Err(Refusal::InUse {
            what: "claim",
            name: claim.name.to_string(),
            by: format!(
                "another node has some of the ports {ports}, or they are cooling; choose other ports"
            ),
        });
    }
    forget_cooled(egress, context.now_ms);
    split_off(egress, granted(node, ports))
}

/// Marks `ports` as draining, so that the node stops using them for new connections. Does nothing
/// if `ports` are not granted to the node, or if the node has no other granted ports.
pub(super) fn drain(
    context: &Context,
    egress: &mut Egress,
    node: NodeId,
    ports: PortRange,
) -> Result<(), Refusal> {
    check_range(ports)?;
    let own = || egress.granted().filter(|block| block.node == node);
    let is_granted = own().any(|block| block.ports.contains(ports));
    let has_others = own().any(|block| block.ports != ports);
    if !is_granted || !has_others {
        return Ok(());
    }
    let state = BlockState::Draining {
        since: context.revision,
        since_ms: context.now_ms,
    };
    split_off(egress, PortBlock { ports, node, state })
}

/// Takes draining ports back from a node that has reported them as unused. `seen` is the ledger
/// revision that the node had applied when it made the report. If the report is older than the
/// start of the draining, it is ignored. The node might have used the ports after such a report.
pub(super) fn take_back(
    context: &Context,
    egress: &mut Egress,
    node: NodeId,
    ports: PortRange,
    seen: Revision,
) -> Result<(), Refusal> {
    check_range(ports)?;
    let is_drained = egress.blocks.iter().any(|block| {
        block.node == node
            && block.ports.contains(ports)
            && matches!(block.state, BlockState::Draining { since, .. } if since <= seen)
    });
    if !is_drained {
        return Ok(());
    }
    egress.revoked_at = context.revision;
    let state = BlockState::Drained;
    split_off(egress, PortBlock { ports, node, state })
}

/// Records the port blocks that a node reports after a recovery of the ledger. If the ledger
/// assigns some of these ports to a different node, they are moved to the reporting node. This is
/// safe, because ports are granted only after the previous node has given them up.
pub(super) fn adopt(
    context: &Context,
    egress: &mut Egress,
    node: NodeId,
    reported: &[PortRange],
) -> Result<(), Refusal> {
    reported.iter().copied().try_for_each(check_range)?;
    if is_report_awaited(context, node) {
        egress.blocks.retain(|block| block.node != node);
        for &ports in reported {
            insert(egress, granted(node, ports));
        }
        // Removing the reported ports from another node's block can leave a remainder of fewer than
        // 32 ports. No node ever holds such a small block, so the remainder must be out of date.
        // Drop it.
        egress.blocks.retain(|block| block.ports.is_valid_block());
    }
    Ok(())
}

fn is_report_awaited(context: &Context, node: NodeId) -> bool {
    let recovery = context.ledger.recovery();
    recovery.is_some_and(|row| row.waiting.contains(&node))
}

fn granted(node: NodeId, ports: PortRange) -> PortBlock {
    let state = BlockState::Granted;
    PortBlock { ports, node, state }
}

fn forget_cooled(egress: &mut Egress, now_ms: u64) {
    let is_kept = |block: &PortBlock| block.is_held() || block.is_taken(now_ms);
    egress.blocks.retain(is_kept);
}

/// Inserts `block`, and removes its ports from any existing block that overlaps it. Returns a
/// refusal if that would leave a block below the minimum size.
fn split_off(egress: &mut Egress, block: PortBlock) -> Result<(), Refusal> {
    let cut = egress
        .blocks
        .iter()
        .filter(|known| known.ports.overlaps(block.ports));
    cut.flat_map(|known| known.ports.without(block.ports))
        .try_for_each(check_range)?;
    insert(egress, block);
    Ok(())
}

/// Inserts `block`, and removes its ports from any existing block that overlaps it.
fn insert(egress: &mut Egress, block: PortBlock) {
    let rests = egress.blocks.iter().flat_map(|known| {
        let parts = known.ports.without(block.ports);
        parts.map(|ports| PortBlock { ports, ..*known })
    });
    egress.blocks = rests.chain([block]).collect();
    egress.blocks.sort_by_key(|block| block.ports);
}

fn check_range(ports: PortRange) -> Result<(), Refusal> {
    if ports.is_valid_block() {
        return Ok(());
    }
    let reason = format!(
        "{ports} is not a valid block; a block needs at least {PORTS_PER_NODE_MIN} ports, all 1024 or higher"
    );
    Err(invalid("ports", reason))
}
