//! Takes back a node's pre-allocated addresses, so that they become free.
//!
//! The command can also make an address available to the pod or claim that had it before. It then
//! ends the address's cooling period early, or frees an address that was marked as used outside
//! Berth.

use super::bind::addresses::is_managed_eni;
use super::{Context, Decided, Decision, SETTLE_MS, expire, given, recovering, withhold};
use crate::command::Reclaim;
use crate::ledger::Ledger;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::planted::{self, Planted};
use crate::row::{AddressState, Change, NO_NODE};
use std::net::IpAddr;

/// Returns the ledger time from which a released address can be reused, even if its cooling period
/// is not over. By that time, the old sandbox's interface is certainly gone. Returns `None` if the
/// address is not cooling, or if its period cannot be shortened.
pub fn settled_at_ms(ledger: &Ledger, address: IpAddr) -> Option<u64> {
    let Some(AddressState::Cooling {
        until_ms,
        node,
        eni,
    }) = ledger.address_state(address)
    else {
        return None;
    };
    if let Some(eni) = &eni {
        ledger
            .eni_named(node?, eni)
            .filter(|_| !legacy::cools_fully_on_enis(ledger))?;
    }
    let cooling_ms = ledger.vswitch_containing(address)?.cooling_ms;
    Some(until_ms.saturating_sub(cooling_ms.saturating_sub(SETTLE_MS)))
}

pub(super) fn decide(context: &Context, command: &Reclaim) -> Decided {
    given::check_distinct(&command.addresses)?;
    let vswitch = &context.vswitch(command.vswitch)?.row;
    if command.node != NO_NODE {
        context.node(command.node)?;
    }
    let has_settled =
        |address| settled_at_ms(context.ledger, address).is_some_and(|at| at <= context.now_ms);
    let mut changes = Vec::with_capacity(command.addresses.len());
    for address in &command.addresses {
        given::check_in_range(vswitch, *address)?;
        let before = context.ledger.address_state(*address);
        match &before {
            Some(AddressState::Lent { node, eni, .. })
                if planted::has(Planted::LendingIgnored)
                    && *node == command.node
                    && eni.is_none() => {}
            // Free a pre-allocated address. This is refused during a recovery, because a pod may be
            // using the address. Addresses on an ENI that Berth manages are excluded, because only
            // a cloud job can remove them.
            Some(AddressState::Idle { node, eni })
                if *node == command.node && !is_managed_eni(context, *node, eni.as_ref()) =>
            {
                recovering::check_not_recovering(context)?;
            }
            // The address is on an ENI that has no row, so no cloud job could remove it. Free it
            // directly.
            Some(AddressState::Idle {
                node,
                eni: Some(eni),
            }) if *node == command.node
                && context.ledger.eni_named(*node, eni).is_none()
                && !legacy::keeps_addresses_of_unknown_enis(context.ledger) =>
            {
                recovering::check_not_recovering(context)?;
            }
            Some(_)
                if command.node == NO_NODE
                    && (has_settled(*address)
                        || withhold::is_withheld(context, vswitch, *address)) =>
            {
                recovering::check_not_recovering(context)?;
            }
            _ => return Err(Refusal::Taken { address: *address }),
        }
        let after = expire::after_cooling(context, before.as_ref());
        changes.push(Change::address(
            command.vswitch,
            *address,
            before,
            Some(after),
        ));
    }
    let outcome = Outcome::Rows(changes.len() as u32);
    Ok(Decision { changes, outcome })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::testing::*;
    use crate::command::Command;

    /// Promise (A11): cooling can end early, but not while the last holder's link may exist.
    #[test]
    fn cooling_ends_early_only_after_the_link_is_gone() {
        let mut world = World::new();
        world.bind(world.add("c1", "10.0.0.10"));
        let reclaim = Command::Reclaim(Reclaim {
            vswitch: world.vswitch,
            node: NO_NODE,
            addresses: vec![ip("10.0.0.10")],
        });
        let is_taken = |refusal| matches!(refusal, Refusal::Taken { .. });
        assert!(is_taken(world.refused(reclaim.clone())), "it is bound");
        world.release(world.del("c1"));
        world.now_ms += SETTLE_MS - 1;
        assert!(is_taken(world.refused(reclaim.clone())), "it settles");
        world.now_ms += 1;
        world.done(reclaim);
        let state = world.state("10.0.0.10");
        assert!(matches!(state, Some(AddressState::Free { .. })));
    }
}
