//! Enforces namespace quotas, and the restriction of vSwitches to namespaces.
//!
//! Both are checked on the resulting changes rather than in each command, so that no command can
//! bypass them.

use super::{Context, Decided, Decision, invalid};
use crate::command::Command;
use crate::id::{ClaimName, ClusterName, Namespace, VSwitchId};
use crate::ledger::Ledger;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Allocation, Change, Claim, Quota};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Sets a namespace's quota, or deletes it if it has no limits. A limit may be below the current
/// usage. The namespace then keeps its addresses, but gets no more.
pub(super) fn set_quota(context: &Context, quota: &Quota) -> Decided {
    if quota.namespace.as_str().is_empty() {
        return Err(invalid(
            "namespace",
            "required: name the namespace that the quota is for",
        ));
    }
    let known = context.ledger.quota(&quota.cluster, &quota.namespace);
    let before = known.map(|known| Arc::clone(&known.quota));
    let has_limit = quota.addresses.is_some() || quota.static_addresses.is_some();
    let after = has_limit.then(|| Arc::new(quota.clone()));
    if before.is_none() && after.is_none() {
        return Err(Refusal::NotFound {
            what: "quota",
            name: format!("{}/{}", quota.cluster, quota.namespace),
        });
    }
    let change = (before != after).then(|| Change::Quota {
        cluster: quota.cluster.clone(),
        namespace: quota.namespace.clone(),
        before,
        after,
    });
    Ok(Decision {
        changes: Vec::from_iter(change),
        outcome: Outcome::Done,
    })
}

/// Refuses changes that exceed a namespace's quota, or give it an address from a vSwitch that it
/// may not use.
pub(super) fn check(
    context: &Context,
    command: &Command,
    changes: &[Change],
) -> Result<(), Refusal> {
    if only_records_existing_use(command) {
        return Ok(());
    }
    for change in changes {
        let (before, Some(after)) = before_and_after(change) else {
            continue;
        };
        if before.is_some_and(|before| before.is_same_grant(&after)) {
            continue;
        }
        if let Some(vswitch) = context.ledger.vswitch(after.vswitch) {
            vswitch.check_namespace(after.namespace)?;
        }
        check_quota(context, &after, changes)?;
    }
    Ok(())
}

/// Checks that the namespace's quota has room for the claim `name`, and for all other claims that
/// already wait for an address. Otherwise a namespace could earmark any number of addresses.
pub(super) fn check_room_to_wait(ledger: &Ledger, name: &ClaimName) -> Result<(), Refusal> {
    let Some(usage) = ledger.quota(&name.cluster, &name.namespace) else {
        return Ok(());
    };
    let waiting: BTreeSet<&ClaimName> = ledger
        .awaited_addresses()
        .filter_map(|row| row.awaited_by.as_ref())
        .filter(|other| other.cluster == name.cluster && other.namespace == name.namespace)
        .chain([name])
        .collect();
    let quota = &usage.quota;
    let limits = [
        (
            "static addresses",
            quota.static_addresses,
            usage.static_addresses,
        ),
        ("addresses", quota.addresses, usage.addresses),
    ];
    for (what, limit, used) in limits {
        if let Some(limit) = limit.filter(|limit| used as usize + waiting.len() > *limit as usize) {
            let namespace = name.namespace.clone();
            return Err(Refusal::QuotaExceeded {
                namespace,
                what,
                used,
                limit,
            });
        }
    }
    Ok(())
}

/// Returns true if the command only records addresses that a pod already uses. Such commands are
/// exempt from limits. If one were refused, the ledger would treat the address as free, and could
/// assign it a second time.
fn only_records_existing_use(command: &Command) -> bool {
    match command {
        Command::BindLent(lent) => lent.given_wall_ms.is_some(),
        Command::MergeCopy(_) => true,
        Command::Adopt(_) | Command::ConfirmNode(_) | Command::Recover(_) | Command::Repair(_) => {
            true
        }
        _ => false,
    }
}

/// The fields of an allocation or a claim that matter for quotas and namespace restrictions.
struct QuotaItem<'a> {
    cluster: &'a ClusterName,
    namespace: &'a Namespace,
    vswitch: VSwitchId,
    /// The allocation's generation, or `None` for a claim.
    generation: Option<u64>,
    /// Whether the row counts against the quota. An allocation with static addresses does not,
    /// because its claim is counted instead.
    is_counted: bool,
}

impl<'a> QuotaItem<'a> {
    fn of_allocation(row: &'a Allocation) -> Self {
        Self {
            cluster: &row.key.cluster,
            namespace: &row.pod.namespace,
            vswitch: row.vswitch,
            generation: Some(row.generation.0),
            is_counted: row.claim.is_none(),
        }
    }

    fn of_claim(row: &'a Claim) -> Self {
        Self {
            cluster: &row.name.cluster,
            namespace: &row.name.namespace,
            vswitch: row.vswitch,
            generation: None,
            is_counted: true,
        }
    }

    fn is_same_owner(&self, other: &Self) -> bool {
        (self.cluster, self.namespace) == (other.cluster, other.namespace)
    }

    fn is_same_grant(&self, other: &Self) -> bool {
        self.is_same_owner(other)
            && (self.vswitch, self.generation) == (other.vswitch, other.generation)
    }
}

/// Returns the allocation or claim before and after the change. Both are `None` for other kinds of
/// rows.
fn before_and_after(change: &Change) -> (Option<QuotaItem<'_>>, Option<QuotaItem<'_>>) {
    match change {
        Change::Allocation { before, after, .. } => (
            before.as_deref().map(QuotaItem::of_allocation),
            after.as_deref().map(QuotaItem::of_allocation),
        ),
        Change::Claim { before, after, .. } => (
            before.as_deref().map(QuotaItem::of_claim),
            after.as_deref().map(QuotaItem::of_claim),
        ),
        _ => (None, None),
    }
}

/// Refuses changes that increase a namespace's usage beyond its quota. A namespace that is over its
/// quota can still replace a sandbox or use an existing claim.
fn check_quota(context: &Context, new: &QuotaItem, changes: &[Change]) -> Result<(), Refusal> {
    let Some(usage) = context.ledger.quota(new.cluster, new.namespace) else {
        return Ok(());
    };
    let mut all = 0;
    let mut claims = 0;
    for (before, after) in changes.iter().map(before_and_after) {
        for (side, step) in [(before, -1), (after, 1)] {
            if let Some(side) = side.filter(|side| side.is_counted && side.is_same_owner(new)) {
                all += step;
                claims += if side.generation.is_none() { step } else { 0 };
            }
        }
    }
    let limits = [
        (
            "static addresses",
            usage.quota.static_addresses,
            usage.static_addresses,
            claims,
        ),
        ("addresses", usage.quota.addresses, usage.addresses, all),
    ];
    for (what, limit, used, more) in limits {
        if let Some(limit) =
            limit.filter(|limit| more > 0 && i64::from(used) + more > i64::from(*limit))
        {
            let namespace = new.namespace.clone();
            return Err(Refusal::QuotaExceeded {
                namespace,
                what,
                used,
                limit,
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
