//! Creates and converts provisional claims. Such a claim holds an address that a pod or a pod
//! template names, before any pod has used it. See [`Claim::is_provisional`].

use super::{check_name, check_policy, claim_creation, hold_complete_set, new_claim};
use crate::apply::{Context, Decided, Decision, ending, recovering};
use crate::command::CreateClaim;
use crate::id::{ClaimId, ClaimName};
use crate::ledger::Ledger;
use crate::outcome::{Outcome, Refusal};
use crate::row::Claim;
use std::net::IpAddr;
use std::sync::Arc;

pub(in crate::apply) fn create_provisional(context: &Context, command: &CreateClaim) -> Decided {
    check_name(context, &command.name)?;
    check_policy(&command.name, command.policy)?;
    let vswitch = &context.vswitch(command.vswitch)?.row;
    let id = ClaimId::of(context.revision, 0);
    let addresses = command.addresses.clone();
    let mut changes = Vec::new();
    hold_complete_set(context, &mut changes, vswitch, id, &addresses)?;
    let mut claim = Claim {
        vswitch: vswitch.id,
        addresses: addresses.clone(),
        first_add_wall_ms: context.wall_ms.max(1),
        ..new_claim(context, id, &command.name, command.policy)
    };
    // The first pod determines the release policy, as it does for a claim that it creates itself.
    claim.life_cycle_mut().is_policy_assumed = true;
    changes.push(claim_creation(claim));
    Ok(Decision {
        changes,
        outcome: Outcome::Claim { id, addresses },
    })
}

/// Returns the provisional claim that holds `address`, if a new claim called `name` may take it
/// over. Both claims must be in the same namespace.
pub fn find_provisional_claim<'a>(
    ledger: &'a Ledger,
    name: &ClaimName,
    address: IpAddr,
) -> Option<&'a Arc<Claim>> {
    ledger
        .claim_with(address)
        .filter(|claim| claim.yields_to(name))
}

/// Turns a provisional claim into the claim that `command` creates, if both have the same
/// addresses. Returns `None` if there is no such claim. `build` makes the new row for a given ID.
///
/// The row keeps its ID, so its addresses are never free and need not leave their ENI.
pub(super) fn take_over(
    context: &Context,
    command: &CreateClaim,
    build: fn(&Context, &CreateClaim, ClaimId) -> Result<Claim, Refusal>,
) -> Result<Option<Decision>, Refusal> {
    let first = command.addresses.first();
    let held = first.and_then(|at| find_provisional_claim(context.ledger, &command.name, *at));
    let Some(held) =
        held.filter(|held| held.vswitch == command.vswitch && held.addresses == command.addresses)
    else {
        return Ok(None);
    };
    if held.name != command.name {
        check_name(context, &command.name)?;
    }
    check_policy(&command.name, command.policy)?;
    recovering::check_not_recovering(context)?;
    let after = Claim {
        lost: held.lost.clone(),
        description: held.description.clone(),
        ..build(context, command, held.id)?
    };
    let changes = vec![ending::claim_change(held, after)];
    let outcome = Outcome::Claim {
        id: held.id,
        addresses: held.addresses.clone(),
    };
    Ok(Some(Decision { changes, outcome }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::testing::*;
    use crate::command::{ClaimNote, Command, ExtendClaim, NoteClaim};
    use crate::id::Namespace;
    use crate::invariant;
    use crate::row::{ClaimState, Policy};
    use crate::version::V13;

    const TTL: Policy = Policy::Ttl { ttl_ms: 10_000 };

    fn creation(world: &World, pod: &str, policy: Policy) -> CreateClaim {
        CreateClaim {
            name: claim_name(pod),
            vswitch: world.vswitch,
            addresses: vec![ip("10.0.0.9")],
            policy,
            security_groups: Vec::new(),
        }
    }

    fn claim(world: &World) -> Arc<Claim> {
        let claim = world.ledger.claim_with(ip("10.0.0.9"));
        claim.expect("the address is claimed").clone()
    }

    /// Promise: a provisional claim yields to a new claim of its namespace. It does not yield to
    /// another namespace, and the new claim yields to nobody.
    #[test]
    fn a_provisional_claim_yields_within_its_namespace() {
        for create in [Command::CreateClaim, Command::CreateClaimForAdd] {
            let mut world = World::new();
            world.raise(V13);
            let held = creation(&world, "held", TTL);
            world.done(Command::CreateProvisionalClaim(held));
            assert!(claim(&world).is_provisional());

            let mut foreign = creation(&world, "db-0", Policy::Never);
            foreign.name.namespace = name("other", Namespace::new);
            world.refused(create(foreign));
            world.done(create(creation(&world, "db-0", Policy::Never)));
            let group = world.groups.last().expect("an event");
            assert_eq!(invariant::steps_allowed(group), Ok(()));
            let taken = claim(&world);
            assert_eq!(taken.name, claim_name("db-0"));
            assert_eq!(taken.policy, Policy::Never);
            world.refused(create(creation(&world, "db-1", Policy::Never)));
        }
    }

    /// Promise: a TTL does not run while its claim is named, and starts anew afterwards. An
    /// administrator can extend it meanwhile.
    #[test]
    fn a_named_claim_has_no_deadline() {
        let mut world = World::new();
        world.raise(V13);
        let id = world.claim("10.0.0.9", TTL);
        world.bind(world.add_static("c1", "10.0.0.9"));
        world.release(world.del("c1"));
        let name = claim(&world).name.clone();
        let note = |is_named| {
            Command::NoteClaim(NoteClaim {
                claim: id,
                name: name.clone(),
                note: ClaimNote::IsNamed(is_named),
            })
        };
        let left_ms = |world: &World| match claim(world).state {
            ClaimState::Held { release_at_ms, .. } => {
                release_at_ms.map(|at_ms| at_ms - world.now_ms)
            }
            ClaimState::Bound { .. } => panic!("a pod has the claim"),
        };
        world.done(note(true));
        world.now_ms += 100_000;
        world.expire();
        assert_eq!(left_ms(&world), None);
        world.done(note(false));
        assert_eq!(left_ms(&world), Some(10_000));

        world.done(note(true));
        world.done(Command::ExtendClaim(ExtendClaim {
            claim: id,
            policy: None,
            for_ms: Some(50_000),
        }));
        world.done(note(true));
        world.done(note(false));
        assert_eq!(left_ms(&world), Some(50_000));
        world.now_ms += 50_000;
        world.expire();
        assert_eq!(world.ledger.claim(id), None);
    }
}
