//! Creates a claim for the dynamic addresses that a running pod already has. The pod keeps them,
//! and the next pod with the same name gets them too.

use super::{claim_creation, last_use, new_claim};
use crate::apply::bind::is_tied_to_eni;
use crate::apply::{Context, Decision, recovering};
use crate::command::CreateClaim;
use crate::id::{ClaimId, ClaimIdentity, ClaimName, SecurityGroup};
use crate::ledger::Ledger;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Allocation, Change, Claim, ClaimState};
use std::sync::Arc;

/// Finds the allocation of the running pod that the claim `name` is for, so that a new claim can
/// take over its dynamic addresses.
///
/// Returns `None` if the pod has the primary address of a shared ENI, because that address cannot
/// leave its ENI.
pub fn find_adoptable_allocation(ledger: &Ledger, name: &ClaimName) -> Option<Arc<Allocation>> {
    if legacy::refuses_claims_for_running_pods(ledger) {
        return None;
    }
    let mut rows = ledger.pod_allocations(&name.cluster, &name.namespace, name.pod()?);
    let own = |row: &Allocation| ClaimName::of_sandbox(&row.key, &row.pod, ledger.version());
    // If another plugin provides `eth0`, the pod may have a single Berth interface with another
    // name. A claim that is named after just the pod applies to that interface.
    let is_first = matches!(name.identity, ClaimIdentity::Pod(_)) && rows.len() == 1;
    rows.retain(|row| is_first || own(row) == *name);
    // If two sandboxes match, it is unclear which one the claim is for, so take neither.
    let row = rows.pop().filter(|_| rows.is_empty())?;
    is_adoptable(ledger, &row, &[]).then_some(row)
}

/// Finds an imported allocation that a new claim for a virtual machine or an IPAMClaim can take
/// over. Such a claim has no pod name, so the allocation is found by the requested address.
fn find_imported_allocation(ledger: &Ledger, command: &CreateClaim) -> Option<Arc<Allocation>> {
    if legacy::refuses_claims_for_imported_machines(ledger) {
        return None;
    }
    let row = ledger.holder(*command.addresses.first()?)?;
    let version = ledger.version();
    let is_its = command.name.has_owner() && command.name.admits(&row.key, &row.pod, version);
    let is_dynamic = is_adoptable(ledger, row, &[]);
    (is_its && is_dynamic && row.is_adopted()).then(|| Arc::clone(row))
}

/// Returns true if a claim with these security groups can take over a running pod's addresses
/// without moving them.
pub fn is_adoptable(ledger: &Ledger, row: &Allocation, groups: &[SecurityGroup]) -> bool {
    let eni = row
        .eni
        .as_ref()
        .and_then(|id| ledger.eni_named(row.node, id));
    let has_groups = eni.is_some_and(|eni| eni.security_groups == groups)
        && !legacy::refuses_groups_for_running_pods(ledger);
    row.claim.is_none() && !is_tied_to_eni(ledger, row) && (groups.is_empty() || has_groups)
}

/// Creates the claim for its running pod's current addresses. Returns `None` if the command asks
/// for other addresses, or they cannot be taken over.
pub(super) fn decide(
    context: &Context,
    command: &CreateClaim,
    id: ClaimId,
) -> Result<Option<Decision>, Refusal> {
    let holder = find_adoptable_allocation(context.ledger, &command.name)
        .or_else(|| find_imported_allocation(context.ledger, command));
    let is_meant = |row: &Arc<Allocation>| {
        let is_it = row.vswitch == command.vswitch && row.addresses == command.addresses;
        is_it && is_adoptable(context.ledger, row, &command.security_groups)
    };
    let Some(holder) = holder.filter(is_meant) else {
        return Ok(None);
    };
    let claim = Claim {
        security_groups: command.security_groups.clone(),
        is_explicit: holder.eni.is_some() && !legacy::omits_explicit_mark(context.ledger),
        ..new_claim(context, id, &command.name, command.policy)
    };
    let changes = adopt(context, &holder, claim)?.into();
    let addresses = holder.addresses.clone();
    let outcome = Outcome::Claim { id, addresses };
    Ok(Some(Decision { changes, outcome }))
}

/// Returns the changes that create a claim and bind it to a running pod's existing allocation.
pub(in crate::apply) fn adopt(
    context: &Context,
    holder: &Arc<Allocation>,
    claim: Claim,
) -> Result<[Change; 2], Refusal> {
    recovering::check_not_recovering(context)?;
    let kept = Allocation {
        claim: Some(claim.id),
        ..(**holder).clone()
    };
    let claim = Claim {
        vswitch: holder.vswitch,
        addresses: holder.addresses.clone(),
        state: ClaimState::Bound {
            key: holder.key.clone(),
            generation: holder.generation,
            node: holder.node,
        },
        generation: holder.generation,
        last_use: last_use(context, &claim.name, holder),
        ..claim
    };
    Ok([
        Change::Allocation {
            key: holder.key.clone(),
            before: Some(Arc::clone(holder)),
            after: Some(Arc::new(kept)),
        },
        claim_creation(claim),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::SETTLE_MS;
    use crate::apply::testing::*;
    use crate::command::Command;
    use crate::id::PodUid;
    use crate::invariant;
    use crate::row::Policy;

    fn keep(world: &World, address: &str) -> Command {
        Command::CreateClaim(CreateClaim {
            name: claim_name("pod-c1"),
            vswitch: world.vswitch,
            addresses: vec![ip(address)],
            policy: Policy::Never,
            security_groups: Vec::new(),
        })
    }

    /// Promise: a running pod's address becomes its claim's without a break, and the next pod of its name has it. Another pod's is refused with
    /// who has it.
    #[test]
    fn a_pod_keeps_the_address_that_it_has() {
        let mut world = World::new();
        let before = world.bind(world.add("c1", "10.0.0.10"));
        world.bind(world.add("c2", "10.0.0.11"));
        let refused = world.refused(keep(&world, "10.0.0.11")).to_string();
        assert!(refused.contains("pod-c2"), "{refused}");

        world.done(keep(&world, "10.0.0.10"));
        let group = world.groups.last().expect("one");
        assert_eq!(invariant::steps_allowed(group), Ok(()));
        let claim = world.ledger.claim_named(&claim_name("pod-c1"));
        let id = claim.expect("made").id;
        let row = world.ledger.allocation(&key("c1")).expect("it runs");
        assert_eq!((row.claim, row.generation), (Some(id), before.generation));

        assert!(world.release(world.del("c1")));
        world.now_ms += SETTLE_MS;
        let mut next = world.add("c3", "10.0.0.10");
        (next.pod.name, next.pod.uid) = (before.pod.name.clone(), name("another", PodUid::new));
        next.claim = crate::command::BindClaim::Existing(id);
        world.bind(next);
    }

    /// Promise: the end of a session that fences proves nothing of an address that became static after its agent had last been told; from when
    /// the agent has fenced it, it does.
    #[test]
    fn its_agent_has_to_hear_of_it() {
        let mut world = World::new();
        let mut vswitch = create_vswitch("lease", subnet("10.0.1.0/24", None), None);
        vswitch.lease = true;
        world.vswitch = world.vswitch(vswitch);
        let node = world.nodes[0];
        let epoch = world.open(node, "boot-1", crate::id::Revision(0));
        let mut bind = world.add("c1", "10.0.1.10");
        bind.session = Some(epoch);
        world.bind(bind);
        let is_told = |world: &World| {
            let session = world.ledger.open_session(node).expect("open");
            !world.ledger.has_outdated_fences(session)
        };
        assert!(is_told(&world));
        world.done(keep(&world, "10.0.1.10"));
        assert!(!is_told(&world), "it is to open again");
        let is_silenced = |world: &World| {
            let mut world = World {
                ledger: world.ledger.clone(),
                groups: Vec::new(),
                ..*world
            };
            world.done(Command::ExpireSession(crate::command::ExpireSession {
                node,
                epoch,
            }));
            let row = world
                .ledger
                .allocation(&key("c1"))
                .expect("it runs")
                .clone();
            let session = world.ledger.session(node).expect("ended");
            let vswitch = world.ledger.vswitch(row.vswitch).expect("there");
            session.proves_fenced(row.generation, row.claim.expect("static"), vswitch)
        };
        assert!(!is_silenced(&world));
        world.open(node, "boot-1", world.ledger.revision());
        assert!(is_told(&world) && is_silenced(&world));
    }
}
