//! Records the addresses that a running pod got from another IPAM system.
//!
//! Unlike an ADD, this does not release the pod's older sandboxes, because an importer cannot tell
//! which sandbox is the newest. It also ignores claims and PodNetworking rules, because the pod
//! already uses the addresses, whatever they say.

use super::{Context, Decided, Decision, given, invalid, recovering, withhold};
use crate::command::Adopt;
use crate::id::{BootId, EniId, Generation, NodeId};
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Allocation, Change, Node, UNKNOWN_PARAMETERS, VSwitch};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &Adopt) -> Decided {
    recovering::check_not_recovering(context)?;
    let node = find_node(context, command)?;
    let vswitch = find_vswitch(context, command)?;
    if let Some(known) = context.ledger.allocation(&command.key) {
        let is_repeat = known.addresses == command.addresses && known.pod == command.pod;
        let allocation = Arc::clone(known);
        let created = false;
        return if is_repeat {
            Ok(Decision::nothing(Outcome::Bound {
                allocation,
                created,
            }))
        } else {
            Err(Refusal::ParametersChanged {
                key: command.key.clone(),
            })
        };
    }
    let allocation = Arc::new(new_allocation(context, command, node, vswitch));
    let mut changes = vec![Change::Allocation {
        key: allocation.key.clone(),
        before: None,
        after: Some(Arc::clone(&allocation)),
    }];
    for address in &command.addresses {
        let before = match command.boot {
            Some(_) => check_warm(context, &allocation, *address)?,
            None => check_available(context, vswitch, *address)?,
        };
        let after = AddressState::Bound {
            node: node.id,
            key: allocation.key.clone(),
            generation: allocation.generation,
        };
        changes.push(Change::address(vswitch.id, *address, before, Some(after)));
    }
    let outcome = Outcome::Bound {
        allocation,
        created: true,
    };
    Ok(Decision { changes, outcome })
}

fn find_node<'a>(context: &Context<'a>, command: &Adopt) -> Result<&'a Node, Refusal> {
    let missing = || Refusal::NotFound {
        what: "node",
        name: command.node.to_string(),
    };
    let node = context
        .ledger
        .node_named(&command.node)
        .ok_or_else(missing)?;
    if command.boot.is_some() || node.pool.is_none() && node.eni_slots == 0 {
        Ok(node)
    } else {
        Err(invalid(
            "node",
            format!(
                "node {} gets its pods' addresses from ENIs, which only `berthctl import terway` can import; use that, or drain the node",
                node.name
            ),
        ))
    }
}

fn find_vswitch<'a>(context: &Context<'a>, command: &Adopt) -> Result<&'a VSwitch, Refusal> {
    given::check_distinct(&command.addresses)?;
    let first = command.addresses[0];
    let outside = || {
        invalid(
            "addresses",
            format!("{first} is not in any vSwitch; create a vSwitch that contains it first"),
        )
    };
    let vswitch = context
        .ledger
        .vswitch_containing(first)
        .ok_or_else(outside)?;
    given::check_families_complete(vswitch, &command.addresses)?;
    Ok(vswitch)
}

/// Checks that an import may take the address, and returns its current state. The address must be
/// free, or marked as used by something outside Berth.
fn check_available(
    context: &Context,
    vswitch: &VSwitch,
    address: IpAddr,
) -> Result<Option<AddressState>, Refusal> {
    given::check_in_range(vswitch, address)?;
    if withhold::is_withheld(context, vswitch, address) {
        return Ok(Some(AddressState::Foreign));
    }
    given::check_free(context, address)
        .map_err(|taken| given::in_use_error(context.ledger, address).unwrap_or(taken))
}

/// Returns the ENI of this node on which the address is pre-allocated, if any.
fn eni_of(context: &Context, node: NodeId, address: IpAddr) -> Option<EniId> {
    match context.ledger.address_state(address)? {
        AddressState::Idle { node: on, eni } if on == node => eni,
        _ => None,
    }
}

/// Returns the current state of the address if it is pre-allocated on the allocation's ENI.
/// Otherwise returns an error.
fn check_warm(
    context: &Context,
    allocation: &Allocation,
    address: IpAddr,
) -> Result<Option<AddressState>, Refusal> {
    let eni = eni_of(context, allocation.node, address);
    if eni.is_some() && eni == allocation.eni {
        Ok(context.ledger.address_state(address))
    } else {
        Err(given::in_use_error(context.ledger, address).unwrap_or(Refusal::Taken { address }))
    }
}

fn new_allocation(
    context: &Context,
    command: &Adopt,
    node: &Node,
    vswitch: &VSwitch,
) -> Allocation {
    // Use only a boot ID that the agent has reported. A wrong ID would look like a reboot, which
    // releases the addresses of the node's other pods.
    let boot = context
        .ledger
        .open_session(node.id)
        .map(|row| row.boot.clone());
    let boot = command.boot.clone().or(boot);
    Allocation {
        key: command.key.clone(),
        generation: Generation(context.revision.0),
        node: node.id,
        // An empty boot ID is allowed, so creating it cannot fail.
        boot: boot.unwrap_or_else(|| BootId::new("").expect("allowed")),
        // Use time 0, so that every DEL counts as newer than this allocation.
        invoked_at_ms: 0,
        pod: command.pod.clone(),
        vswitch: vswitch.id,
        eni: eni_of(context, node.id, command.addresses[0]),
        addresses: command.addresses.clone(),
        claim: None,
        parameters: UNKNOWN_PARAMETERS,
        bound_at_ms: context.now_ms,
        bound_wall_ms: context.wall_ms,
        is_standby: false,
        owners: None,
        machine: None,
    }
}

#[cfg(test)]
mod tests {
    use crate::apply::testing::*;
    use crate::command::{Adopt, Command};
    use crate::invariant;
    use crate::outcome::Refusal;

    /// For the pod of the sandbox `pod`.
    fn adopt(world: &World, pod: &str, container: &str, address: &str) -> Command {
        let node = world.ledger.node(world.nodes[0]).expect("a node");
        Command::Adopt(Adopt {
            boot: None,
            key: key(container).into(),
            node: node.name.clone(),
            pod: world.add(pod, address).pod,
            addresses: vec![ip(address)],
        })
    }

    /// Promise: an adopted address goes to nobody else until its DEL, and a repeat changes nothing.
    #[test]
    fn an_adopted_address_is_its_pods() {
        let mut world = World::new();
        world.done(adopt(&world, "c1", "c1", "10.0.0.10"));
        let group = world.groups.last().expect("one");
        assert_eq!(invariant::steps_allowed(group), Ok(()));
        let revision = world.ledger.revision();
        world.done(adopt(&world, "c1", "c1", "10.0.0.10"));
        assert_eq!(world.ledger.revision(), revision);
        let taken = world.refused(Command::Bind(world.add("c2", "10.0.0.10")));
        assert!(matches!(taken, Refusal::Taken { .. }), "{taken}");
        assert!(world.release(world.del("c1")));
    }

    /// Promise: an import takes nothing from anybody: neither another pod's address, nor that of the same pod's other sandbox.
    #[test]
    fn an_import_ends_nothing() {
        let mut world = World::new();
        world.bind(world.add("c1", "10.0.0.10"));
        let refused = world.refused(adopt(&world, "c2", "c2", "10.0.0.10"));
        assert!(refused.to_string().contains("pod-c1"), "{refused}");
        world.refused(adopt(&world, "c1", "c1", "10.0.0.11"));
        world.done(adopt(&world, "c1", "other", "10.0.0.11"));
        assert!(world.ledger.allocation(&key("c1")).is_some());
    }
}
