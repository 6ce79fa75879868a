//! The changes of cluster version 11, in which each node had one block of ports. Only old logs
//! contain them.

use super::{check_all_reported, forget_cooled, granted, insert, is_report_awaited};
use crate::apply::{Context, invalid};
use crate::id::NodeId;
use crate::outcome::Refusal;
use crate::row::{Claim, Egress, PORTS_PER_NODE_MIN, PortBlock, PortRange};

/// Grants a block of `ports_per_node` ports to a node that has none.
pub(in crate::apply::egress) fn grant(
    context: &Context,
    claim: &Claim,
    egress: &mut Egress,
    node: NodeId,
) -> Result<(), Refusal> {
    context.node(node)?;
    if egress.is_ending || egress.block_of(node).is_some() {
        return Ok(());
    }
    check_all_reported(context)?;
    let ports = egress.free_ports(node, context.now_ms).ok_or_else(|| Refusal::InUse {
        what: "claim",
        name: claim.name.to_string(),
        by: "all its blocks of ports are taken or cooling; lower its portsPerNode, or run its pods on fewer nodes".into(),
    })?;
    forget_cooled(egress, context.now_ms);
    egress.blocks.retain(|block| !block.ports.overlaps(ports));
    insert(egress, granted(node, ports));
    Ok(())
}

/// Records the single block that a node reports after a recovery. If a stored block overlaps the
/// reported block, the whole stored block is dropped.
pub(in crate::apply::egress) fn adopt_single(
    context: &Context,
    egress: &mut Egress,
    node: NodeId,
    ports: PortRange,
) -> Result<(), Refusal> {
    if ports.size() < PORTS_PER_NODE_MIN {
        return Err(invalid("ports", format!("{ports} is no block")));
    }
    if is_report_awaited(context, node) {
        let is_kept = |block: &PortBlock| block.node != node && !block.ports.overlaps(ports);
        egress.blocks.retain(is_kept);
        insert(egress, granted(node, ports));
    }
    Ok(())
}
