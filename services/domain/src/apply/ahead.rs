//! Handles interfaces that got their addresses in advance, during the ADD for another interface of
//! the same sandbox.
//!
//! The runtime may never send an ADD for such an interface, and then it sends no DEL either. So
//! until its own ADD arrives, the interface is released as soon as any other interface of the
//! sandbox is released.

use super::bind::Lending;
use super::ending::{self, Ending};
use super::{Context, Decided, Decision};
use crate::command::Bind;
use crate::id::Generation;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Allocation, BOUND_AHEAD, Change, ClaimState};
use std::sync::Arc;

/// Finds an allocation that was made in advance for this ADD's interface, but under a different
/// network name.
///
/// The advance allocation uses the name of the Kubernetes object that the pod refers to. The ADD
/// uses the name inside the CNI configuration, which can differ.
pub(super) fn find_under_other_network(
    context: &Context,
    command: &Bind,
    lending: Lending,
) -> Option<Arc<Allocation>> {
    if lending != Lending::None || legacy::requires_same_network_name(context.ledger) {
        return None;
    }
    let key = &command.key;
    let pod = &command.pod;
    let attachments = &context.ledger.attachments;
    let of_pod = attachments.of_pod(&key.cluster, &pod.namespace, &pod.name);
    let is_match = |row: &&Arc<Allocation>| {
        row.parameters == BOUND_AHEAD
            && row.key.container == key.container
            && row.key.interface == key.interface
            && row.key.network != key.network
            && (row.node, &row.boot, &row.pod) == (command.node, &command.boot, pod)
    };
    // The lookup order differs between replicas, so pick the oldest match to stay deterministic.
    let candidates = of_pod.filter(is_match);
    candidates.min_by_key(|row| row.generation).cloned()
}

/// Hands an allocation that was made in advance over to this ADD. The allocation gets a new
/// generation, and is stored under the ADD's network name.
pub(super) fn take_over(context: &Context, command: &Bind, ahead: &Arc<Allocation>) -> Decided {
    if command.addresses != ahead.addresses {
        let address = command.addresses.first().or(ahead.addresses.first());
        return Err(match address {
            Some(address) => Refusal::Taken { address: *address },
            None => super::invalid("addresses", "must not be empty"),
        });
    }
    let allocation = Arc::new(Allocation {
        key: command.key.clone(),
        generation: Generation(context.revision.0),
        invoked_at_ms: command.invoked_at_ms,
        parameters: command.parameters,
        ..(**ahead).clone()
    });
    let key = allocation.key.clone();
    let generation = allocation.generation;
    let node = ahead.node;
    let mut changes = vec![
        ending::allocation_removal(ahead),
        Change::Allocation {
            key: key.clone(),
            before: None,
            after: Some(allocation.clone()),
        },
    ];
    for address in &ahead.addresses {
        let before = context.ledger.address_state(*address);
        let after = AddressState::Bound {
            node,
            key: key.clone(),
            generation,
        };
        changes.push(Change::address(
            ahead.vswitch,
            *address,
            before,
            Some(after),
        ));
    }
    let claim = ahead.claim.and_then(|id| context.ledger.claim(id));
    changes.extend(claim.map(|claim| {
        let state = ClaimState::Bound {
            key,
            generation,
            node,
        };
        ending::claim_state_change(claim, state)
    }));
    Ok(Decision {
        changes,
        outcome: Outcome::Bound {
            allocation,
            created: true,
        },
    })
}

/// `ended` lists allocations that the caller is releasing. This function also releases the other
/// interfaces of those sandboxes that got their addresses in advance and have had no ADD yet.
pub(super) fn end(context: &Context, changes: &mut Vec<Change>, ended: &[Arc<Allocation>]) {
    let mut ahead: Vec<Arc<Allocation>> = Vec::new();
    for allocation in ended {
        let key = &allocation.key;
        let pod = &allocation.pod;
        let of_pod = context
            .ledger
            .attachments
            .of_pod(&key.cluster, &pod.namespace, &pod.name);
        ahead.extend(
            of_pod
                .filter(|row| is_advance_allocation_of(row, allocation))
                .cloned(),
        );
    }
    ahead.retain(|row| !ended.iter().any(|ended_row| ended_row.key == row.key));
    ahead.sort_by_key(|row| row.generation);
    ahead.dedup_by_key(|row| row.generation);
    for row in &ahead {
        ending::end(context, changes, row, Ending::default());
        changes.push(ending::allocation_removal(row));
    }
}

fn is_advance_allocation_of(row: &Allocation, ended: &Allocation) -> bool {
    row.parameters == BOUND_AHEAD
        && row.key.container == ended.key.container
        && row.node == ended.node
}
