//! Applies an ADD: binds (assigns) addresses to one interface of a pod sandbox.
//!
//! The leader has already chosen the addresses, and this module checks that the choice is still
//! valid. The interface gets one address for each IP family of its vSwitch, or none at all. The
//! addresses are either dynamic or belong to a claim. Start reading at `decide_bind`.

pub(super) mod addresses;
mod claim;
mod earlier;

use super::ending::{self, Ending};
use super::{Context, Decided, Decision, ahead, given, invalid, recovering, session};
use crate::command::{Bind, BindClaim, BindLent};
use crate::id::{ClaimName, Generation};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Allocation, BOUND_AHEAD, Change, VSwitch};
use claim::ClaimUse;
use earlier::Earlier;
use std::sync::Arc;

pub(super) use addresses::is_tied_to_eni;

/// Whether an ADD uses lent addresses. The ledger lends some pre-allocated addresses to each node's
/// agent, so that pods can start while no leader is reachable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lending {
    /// The addresses are not lent. The leader chose them.
    None,
    /// The agent offered lent addresses, and the leader accepted them. The sandbox does not use
    /// them yet.
    Offered,
    /// The agent already gave the lent addresses to the sandbox, at this wall-clock time, without
    /// waiting for the leader.
    Given { wall_ms: u64 },
}

/// Decides an ordinary ADD, for addresses that the leader has chosen.
pub(super) fn decide(context: &Context, command: &Bind) -> Decided {
    decide_bind(context, command, Lending::None)
}

/// Decides an ADD for addresses that were lent to the node's agent.
///
/// The agent may have given the addresses to the sandbox already. In that case, they replace any
/// allocation that the ledger has for the same interface on this node.
pub(super) fn decide_lent(context: &Context, command: &BindLent) -> Decided {
    let bind = &command.bind;
    if bind.session.is_none() {
        return Err(invalid(
            "session_epoch",
            "required: only a node's agent can assign the warm addresses that it holds, and it needs an open session; if berth-agent sent \
             this request, please report it as a bug",
        ));
    }
    match command.given_wall_ms {
        None => decide_bind(context, bind, Lending::Offered),
        Some(_) if bind.claim != BindClaim::None => Err(invalid(
            "claim",
            "not allowed: only the servers can assign static addresses, not a node's agent on its own; if berth-agent sent this request, \
             please report it as a bug",
        )),
        Some(wall_ms) => decide_bind(context, bind, Lending::Given { wall_ms }),
    }
}

/// Validates an ADD, and returns the changes that assign its addresses.
///
/// The checks run in this order:
/// 1. No recovery is open, and the request comes from the node's current boot and session.
/// 2. The interface has no newer DEL. If it already has an allocation, a retry returns that.
/// 3. The node and the vSwitch exist, and there is one address for each IP family.
/// 4. The pod has no newer sandbox on this node. Older sandboxes are released.
/// 5. For a static address, the pod may use the claim, and the previous pod is gone.
/// 6. The addresses are available, and the node has room for them.
///
/// During a recovery, even retries are refused. A restored allocation may have ended after the
/// backup, and another pod may have its address now. Only the nodes' reports can show that.
fn decide_bind(context: &Context, command: &Bind, lending: Lending) -> Decided {
    recovering::check_not_recovering(context)?;
    let node = context.ledger.node(command.node);
    if let Some((node, vswitch)) = node.zip(context.ledger.vswitch(command.vswitch)) {
        session::check_bind(context, node, vswitch, command)?;
    }
    let mut ended = match earlier::check_same_interface(context, command, lending)? {
        Earlier::Repeat(allocation) => {
            check_no_other_user(context, &allocation)?;
            return Ok(answer_repeated_add(command, allocation));
        }
        Earlier::Ended(allocation) => vec![allocation],
        Earlier::None
            if let Some(row) = ahead::find_under_other_network(context, command, lending) =>
        {
            return ahead::take_over(context, command, &row);
        }
        Earlier::None => Vec::new(),
    };
    let node = context.node(command.node)?;
    let vswitch = &context.vswitch(command.vswitch)?.row;
    given::check_families_of_existing(vswitch, &command.addresses)?;
    legacy::check_not_static_on_eni(context.ledger, &node.row, command)?;
    earlier::end_older_sandboxes(context, command, &mut ended)?;
    let wanted = claim::resolve_claim_use(context, command, lending, &mut ended)?;
    check_added_family(command, vswitch, &wanted, lending)?;
    let places = addresses::check(context, command, vswitch, &wanted, lending)?;
    addresses::check_room(command, node, &places, &ended)?;

    let mut allocation = new_allocation(context, command, &wanted);
    if let Lending::Given { wall_ms } = lending {
        // `bound_at_ms` only shows when the ledger learned of the assignment. So use
        // `bound_wall_ms` to record when the agent actually made it.
        allocation.bound_wall_ms = wall_ms.min(context.wall_ms);
    }
    let allocation = Arc::new(allocation);
    let mut changes = Vec::with_capacity(1 + command.addresses.len());
    let replaced = ended.iter().find(|before| before.key == allocation.key);
    changes.push(Change::Allocation {
        key: allocation.key.clone(),
        before: replaced.cloned(),
        after: Some(allocation.clone()),
    });
    addresses::bind(&mut changes, &allocation, places);
    claim::bind(context, &mut changes, &allocation, &wanted);
    for before in &ended {
        end_replaced_allocation(context, command, &mut changes, before, &wanted);
    }
    ahead::end(context, &mut changes, &ended);
    Ok(Decision {
        changes,
        outcome: Outcome::Bound {
            allocation,
            created: true,
        },
    })
}

/// Checks that newly chosen addresses cover both IP families, if the vSwitch has gained a second
/// family. If the new family is missing, the leader chose the addresses before it saw the vSwitch
/// change. The command is then refused, and the leader must choose again.
///
/// The check does not apply if the addresses already belong to a claim, or if an agent has already
/// given them to the sandbox.
fn check_added_family(
    command: &Bind,
    vswitch: &VSwitch,
    wanted: &ClaimUse,
    lending: Lending,
) -> Result<(), Refusal> {
    let is_existing = matches!(wanted, ClaimUse::Existing(_) | ClaimUse::Standby(..))
        || matches!(lending, Lending::Given { .. });
    if is_existing || !vswitch.is_missing_added_family(&command.addresses) {
        return Ok(());
    }
    Err(Refusal::Taken {
        address: command.addresses[0],
    })
}

/// Refuses a retried ADD if another sandbox uses the same addresses. This can happen when a node
/// reports its running pods after a restore.
fn check_no_other_user(context: &Context, bound: &Allocation) -> Result<(), Refusal> {
    match recovering::other_user(context, &bound.addresses, Some(&bound.key)) {
        None => Ok(()),
        Some(holder) => Err(Refusal::HeldByLiveHolder {
            claim: ClaimName::of_sandbox(&bound.key, &bound.pod, context.ledger.version()),
            holder,
            settled_at_ms: None,
        }),
    }
}

/// Answers a repeated ADD with the existing allocation.
///
/// If the runtime invoked the plugin again, the allocation gets the newer invocation time. A DEL
/// from before that time can then no longer release it. If the allocation was made in advance, it
/// also gets the parameters of this ADD.
fn answer_repeated_add(command: &Bind, bound: Arc<Allocation>) -> Decision {
    let parameters = match bound.parameters {
        BOUND_AHEAD => command.parameters,
        known => known,
    };
    let needs_update =
        command.invoked_at_ms > bound.invoked_at_ms || parameters != bound.parameters;
    let (allocation, changes) = if needs_update {
        let later = Arc::new(Allocation {
            invoked_at_ms: command.invoked_at_ms.max(bound.invoked_at_ms),
            parameters,
            ..(*bound).clone()
        });
        let change = Change::Allocation {
            key: bound.key.clone(),
            before: Some(bound),
            after: Some(later.clone()),
        };
        (later, vec![change])
    } else {
        (bound, Vec::new())
    };
    Decision {
        changes,
        outcome: Outcome::Bound {
            allocation,
            created: false,
        },
    }
}

/// Builds the row for the new allocation. Its generation is the revision of this command.
fn new_allocation(context: &Context, command: &Bind, wanted: &ClaimUse) -> Allocation {
    Allocation {
        key: command.key.clone(),
        generation: Generation(context.revision.0),
        node: command.node,
        boot: command.boot.clone(),
        invoked_at_ms: command.invoked_at_ms,
        pod: command.pod.clone(),
        vswitch: command.vswitch,
        eni: command.eni.clone(),
        addresses: command.addresses.clone(),
        claim: wanted.id(context),
        parameters: command.parameters,
        bound_at_ms: context.now_ms,
        bound_wall_ms: context.wall_ms,
        is_standby: matches!(wanted, ClaimUse::Standby(..)),
        owners: command.owners.clone(),
        machine: command.machine.clone(),
    }
}

/// Releases the allocation `before`, which this ADD replaces. Addresses that the new allocation
/// takes over are left untouched.
fn end_replaced_allocation(
    context: &Context,
    command: &Bind,
    changes: &mut Vec<Change>,
    before: &Arc<Allocation>,
    wanted: &ClaimUse,
) {
    let ending = Ending {
        kept: &command.addresses,
        ..Ending::default()
    };
    if wanted.moves_claim_away_from(before) {
        let dynamic = Allocation {
            claim: None,
            ..(**before).clone()
        };
        ending::end(context, changes, &Arc::new(dynamic), ending);
    } else {
        ending::end(context, changes, before, ending)
    }
    if before.key != command.key {
        changes.push(ending::allocation_removal(before));
        // Record the replaced sandbox as deleted, so that a delayed ADD for it is refused.
        let (boot, invoked_at_ms) = if before.node == command.node {
            (&command.boot, command.invoked_at_ms)
        } else {
            (&before.boot, before.invoked_at_ms)
        };
        let tombstone = ending::tombstone(context, &before.key, boot, invoked_at_ms);
        changes.push(tombstone);
    }
}

#[cfg(test)]
mod tests;
