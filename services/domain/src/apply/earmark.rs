//! Updates the earmarks to match each command's changes, and refuses a command that would take an
//! address from the claim that waits for it.
//!
//! This module inspects the changes that a command produces, so that no command can bypass it.

use super::{Context, Decided, Decision, given, is_shared_eni_primary, tenants};
use crate::command::{AwaitAddress, Command};
use crate::id::VSwitchId;
use crate::ledger::Ledger;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Claim, Earmark, FormerClaim, Phase};
use crate::version::V13;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of addresses for which the ledger remembers a former claim. The oldest are
/// forgotten first. This covers 15,000 dual-stack claims that are all deleted at once.
pub const FORMER_ADDRESSES_MAX: usize = 32_768;

/// Collects the new values of the earmarks that one command changes.
struct Edits<'a> {
    ledger: &'a Ledger,
    rows: BTreeMap<IpAddr, Earmark>,
}

impl<'a> Edits<'a> {
    fn new(ledger: &'a Ledger) -> Self {
        let rows = BTreeMap::new();
        Self { ledger, rows }
    }

    /// Returns the address's earmark for modification, or `None` if it has none.
    fn existing(&mut self, address: IpAddr) -> Option<&mut Earmark> {
        if let Some(stored) = self.ledger.earmark(address) {
            let copy = || (**stored).clone();
            self.rows.entry(address).or_insert_with(copy);
        }
        self.rows.get_mut(&address)
    }

    /// Returns the address's earmark for modification, and creates an empty one if it has none.
    fn entry(&mut self, vswitch: VSwitchId, address: IpAddr) -> &mut Earmark {
        self.existing(address);
        self.rows.entry(address).or_insert(Earmark {
            address,
            vswitch,
            former: None,
            awaited_by: None,
        })
    }

    fn into_changes(self) -> impl Iterator<Item = Change> {
        self.rows.into_iter().filter_map(move |(address, row)| {
            let before = self.ledger.earmark(address).cloned();
            let is_needed = row.former.is_some() || row.awaited_by.is_some();
            let after = is_needed.then(|| Arc::new(row));
            (before != after).then_some(Change::Earmark {
                address,
                before,
                after,
            })
        })
    }
}

/// Earmarks an address for a claim that does not exist yet, or withdraws that earmark.
pub(super) fn await_address(context: &Context, command: &AwaitAddress) -> Decided {
    let ledger = context.ledger;
    let address = command.address;
    let name = &command.claim;
    let stored = ledger.earmark(address);
    let awaited_by = stored.and_then(|row| row.awaited_by.as_ref());
    let mut edits = Edits::new(ledger);
    if !command.is_awaited {
        let is_withdrawn =
            |row: &&mut Earmark| awaited_by == Some(name) && !ledger.is_next_address(row);
        if let Some(row) = edits.existing(address).filter(is_withdrawn) {
            row.awaited_by = None;
        }
    } else if awaited_by.is_none() {
        let missing = || Refusal::NotFound {
            what: "vSwitch",
            name: format!("of {address}"),
        };
        let vswitch = ledger.vswitch_containing(address).ok_or_else(missing)?;
        given::check_in_range(vswitch, address)?;
        vswitch.check_namespace(&name.namespace)?;
        // The primary address of a shared ENI never leaves that ENI, so a claim cannot wait for it.
        let mut enis = ledger.enis().filter(|eni| eni.primary == address);
        if enis.any(|eni| is_shared_eni_primary(ledger, eni.node, eni.id.as_ref(), address)) {
            return Err(Refusal::Taken { address });
        }
        tenants::check_room_to_wait(ledger, name)?;
        edits.entry(vswitch.id, address).awaited_by = Some(name.clone());
    } else if awaited_by != Some(name) {
        return Err(given::in_use_error(ledger, address).unwrap_or(Refusal::Taken { address }));
    }
    Ok(Decision {
        changes: edits.into_changes().collect(),
        outcome: Outcome::Done,
    })
}

/// Appends to `changes` the earmark changes that follow from the command's other changes.
pub(super) fn update(
    context: &Context,
    command: &Command,
    changes: &mut Vec<Change>,
) -> Result<(), Refusal> {
    if context.ledger.version() < V13 {
        return Ok(());
    }
    let mut edits = Edits::new(context.ledger);
    let claims = changes.iter().filter_map(|change| match change {
        Change::Claim { before, after, .. } => Some((before.as_deref(), after.as_deref())),
        _ => None,
    });
    // Handle the addresses that claims lose before those that they gain, because one command can
    // pass an address from one claim to another.
    for (before, after) in claims.clone() {
        if let Some(before) = before {
            give_up(context, command, &mut edits, before, after);
        }
    }
    for (before, after) in claims {
        if let Some(after) = after {
            acquire(command, &mut edits, before, after)?;
        }
    }
    if !context.ledger.earmarks().is_empty() {
        for change in changes.iter() {
            follow_address_or_vswitch(command, &mut edits, change)?;
        }
    }
    forget_oldest(&mut edits);
    changes.extend(edits.into_changes());
    Ok(())
}

/// Returns true if the ledger should remember the addresses that claims lose through this command.
/// That applies to requested deletions and moves, because a request can be a mistake. It does not
/// apply to a deletion by a release policy, or to one that overrides a running pod.
fn is_reversible(command: &Command) -> bool {
    match command {
        Command::DeleteClaim(delete) => !delete.policy_fired && !delete.override_holder,
        Command::NoteClaim(_)
        | Command::DeleteClaimTemplate(_)
        | Command::SetClaimTemplate(_)
        | Command::SetEgress(_)
        | Command::MoveClaim(_)
        | Command::TakeNextAddress(_) => true,
        _ => false,
    }
}

/// Returns true if the command assigns addresses that are not in use yet, so that it is safe to
/// refuse. The other commands record addresses that a pod or the cloud already has, and an earmark
/// never blocks those.
fn is_choice(command: &Command) -> bool {
    match command {
        Command::BindLent(lent) => lent.given_wall_ms.is_none(),
        Command::Bind(_)
        | Command::Stock(_)
        | Command::BeginJob(_)
        | Command::CreateClaim(_)
        | Command::CreateClaimForAdd(_)
        | Command::CreateProvisionalClaim(_)
        | Command::MoveClaim(_)
        | Command::SetClaimTemplate(_)
        | Command::SetEgress(_) => true,
        _ => false,
    }
}

fn next_addresses(claim: &Claim) -> &[IpAddr] {
    claim.next.as_ref().map_or(&[], |next| &next.addresses)
}

/// Removes the earmarks of a claim's next address, and remembers the addresses that the claim
/// loses. If the claim still has a next address, `acquire` earmarks that again.
fn give_up(
    context: &Context,
    command: &Command,
    edits: &mut Edits,
    before: &Claim,
    after: Option<&Claim>,
) {
    for &address in next_addresses(before) {
        if let Some(row) = edits.existing(address) {
            row.awaited_by = None;
        }
    }
    let is_lost = |address: &&IpAddr| after.is_none_or(|row| !row.addresses.contains(address));
    if is_reversible(command) {
        for &address in before.addresses.iter().filter(is_lost) {
            edits.entry(before.vswitch, address).former = Some(FormerClaim {
                name: before.name.clone(),
                until: context.revision,
                id: before.id,
                policy: before.policy,
                security_groups: before.security_groups.clone(),
            });
        }
    }
}

/// Earmarks a claim's next address, and ends the earmarks of the addresses that the claim gains.
fn acquire(
    command: &Command,
    edits: &mut Edits,
    before: Option<&Claim>,
    after: &Claim,
) -> Result<(), Refusal> {
    let ledger = edits.ledger;
    let is_gained = |address: &&IpAddr| before.is_none_or(|row| !row.addresses.contains(address));
    for &address in after.addresses.iter().filter(is_gained) {
        let Some(row) = edits.existing(address) else {
            continue;
        };
        // A claim may always take over the address that its own pod is running with.
        let is_allowed = row.awaited_by.is_none()
            || row.is_for(&after.name)
            || ledger.phase(address) == Phase::Bound;
        if !is_allowed && is_choice(command) {
            let is_add = matches!(command, Command::Bind(_) | Command::BindLent(_));
            let in_use = given::in_use_error(ledger, address).filter(|_| !is_add);
            return Err(in_use.unwrap_or(Refusal::Taken { address }));
        }
        row.former = None;
        row.awaited_by.take_if(|name| *name == after.name);
    }
    if let Some(next) = &after.next {
        for &address in &next.addresses {
            edits.entry(next.vswitch, address).awaited_by = Some(after.name.clone());
        }
    }
    Ok(())
}

/// Updates the earmarks for one change of an address or vSwitch. The former claim is forgotten
/// when a node, an ordinary pod or a host outside Berth takes the address. The whole earmark is
/// removed when the vSwitch no longer has the address. Fails if the command chose an address that
/// a claim waits for.
fn follow_address_or_vswitch(
    command: &Command,
    edits: &mut Edits,
    change: &Change,
) -> Result<(), Refusal> {
    let ledger = edits.ledger;
    match change {
        Change::Address {
            address,
            before,
            after,
            ..
        } => {
            // `acquire` has already handled the addresses of claims.
            let is_handled = edits.rows.contains_key(address);
            let is_taken = match (Phase::of(before.as_ref()), Phase::of(after.as_ref())) {
                (Phase::NeverUsed | Phase::Free, Phase::Idle | Phase::Reserved | Phase::Bound)
                | (Phase::Idle, Phase::Bound) => true,
                // Another host or a recovered pod already uses the address, so nobody chose it.
                (_, Phase::Foreign) | (Phase::Cooling | Phase::Quarantined, Phase::Bound) => false,
                _ => return Ok(()),
            };
            if !is_handled && let Some(row) = edits.existing(*address) {
                if is_taken && row.awaited_by.is_some() && is_choice(command) {
                    return Err(Refusal::Taken { address: *address });
                }
                row.former = None;
            }
        }
        Change::VSwitch {
            before: Some(before),
            after,
            ..
        } => {
            let is_kept = |address| {
                let mut rows = after.iter();
                rows.any(|row| row.contains(address) && !row.excludes(address))
            };
            let earmarks = ledger.earmarks().in_vswitch(before);
            for stored in earmarks.filter(|row| !is_kept(row.address)) {
                let row = edits.entry(stored.vswitch, stored.address);
                row.former = None;
                row.awaited_by = None;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Forgets the oldest former claims, so that at most `FORMER_ADDRESSES_MAX` remain.
fn forget_oldest(edits: &mut Edits) {
    let earmarks = edits.ledger.earmarks();
    let added = edits.rows.values().filter(|row| row.former.is_some());
    let surplus = (earmarks.former_len() + added.count()).saturating_sub(FORMER_ADDRESSES_MAX);
    if surplus == 0 {
        return;
    }
    let is_untouched = |address: &IpAddr| !edits.rows.contains_key(address);
    let oldest = Vec::from_iter(earmarks.oldest_former().filter(is_untouched).take(surplus));
    for address in oldest {
        if let Some(row) = edits.existing(address) {
            row.former = None;
        }
    }
}

#[cfg(test)]
mod tests;
