//! Drops the rows of free addresses, to keep the ledger small. The addresses stay free, and the
//! history still shows which pods used them.

use super::{Context, Decided, Decision, given, recovering};
use crate::command::Forget;
use crate::outcome::Outcome;
use crate::row::{AddressState, Change};

pub(super) fn decide(context: &Context, command: &Forget) -> Decided {
    given::check_distinct(&command.addresses)?;
    recovering::check_not_recovering(context)?;
    let vswitch = &context.vswitch(command.vswitch)?.row;
    let mut changes = Vec::new();
    for &address in &command.addresses {
        let before = context.ledger.address_state(address);
        if vswitch.contains(address) && matches!(before, Some(AddressState::Free { .. })) {
            changes.push(Change::address(vswitch.id, address, before, None));
        }
    }
    let outcome = Outcome::Rows(changes.len() as u32);
    Ok(Decision { changes, outcome })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::testing::*;
    use crate::command::Command;

    /// Promise: an address keeps its row while it is bound or cools, and loses it once it is free (the control).
    #[test]
    fn only_free_addresses_are_forgotten() {
        let mut world = World::new();
        let forget = Command::Forget(Forget {
            vswitch: world.vswitch,
            addresses: vec![ip("10.0.0.10")],
        });
        world.bind(world.add("c1", "10.0.0.10"));
        assert_eq!(world.done(forget.clone()), Outcome::Rows(0));
        world.release(world.del("c1"));
        assert_eq!(world.done(forget.clone()), Outcome::Rows(0));
        world.now_ms += 3_600_000;
        world.expire();
        assert_eq!(world.done(forget), Outcome::Rows(1));
        assert_eq!(world.state("10.0.0.10"), None);
    }
}
