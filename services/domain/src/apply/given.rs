//! Shared checks for the addresses in a command: whether the vSwitch can assign them, whether they
//! are in use, and whether a node has room for them.

use super::{ADDRESSES_MAX, Context, invalid, recovering};
use crate::address::Family;
use crate::id::NodeId;
use crate::ledger::{Ledger, nodes};
use crate::outcome::Refusal;
use crate::planted::{self, Planted};
use crate::row::{AddressState, NO_NODE, Phase, VSwitch};
use std::net::IpAddr;

/// Checks that there is exactly one address for each IP family of the vSwitch, with IPv4 first.
pub(super) fn check_families_complete(
    vswitch: &VSwitch,
    addresses: &[IpAddr],
) -> Result<(), Refusal> {
    let given = addresses.iter().map(|address| Family::of(*address));
    if given.eq(vswitch.families()) || planted::has(Planted::HalfPair) {
        return Ok(());
    }
    let wanted: Vec<String> = vswitch
        .families()
        .map(|family| family.to_string())
        .collect();
    Err(invalid(
        "addresses",
        format!(
            "vSwitch {} needs exactly one address for each of its IP families ({})",
            vswitch.name,
            wanted.join(" and ")
        ),
    ))
}

/// Checks the IP families of addresses that might already belong to a pod or claim. Unlike
/// [`check_families_complete`], this also accepts a single address that was assigned before the
/// vSwitch gained its second IP family.
pub(super) fn check_families_of_existing(
    vswitch: &VSwitch,
    addresses: &[IpAddr],
) -> Result<(), Refusal> {
    if vswitch.is_missing_added_family(addresses) {
        return Ok(());
    }
    check_families_complete(vswitch, addresses)
}

/// Checks that the list has 1 to `ADDRESSES_MAX` addresses, and no duplicates.
pub(super) fn check_distinct(addresses: &[IpAddr]) -> Result<(), Refusal> {
    if addresses.is_empty() || addresses.len() > ADDRESSES_MAX {
        let reason = format!(
            "must have 1 to {ADDRESSES_MAX} entries, but has {}",
            addresses.len()
        );
        return Err(invalid("addresses", reason));
    }
    let mut sorted = addresses.to_vec();
    sorted.sort();
    match sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(invalid("addresses", format!("{} is listed twice", pair[0]))),
        None => Ok(()),
    }
}

/// Checks that the address is inside the vSwitch, and is neither excluded nor reserved.
pub(crate) fn check_in_range(vswitch: &VSwitch, address: IpAddr) -> Result<(), Refusal> {
    let reason = match (vswitch.contains(address), vswitch.excludes(address)) {
        (true, false) => return Ok(()),
        (true, true) => match vswitch.reservation_of(address) {
            Some(reservation) => format!("it is {}", reservation.purpose()),
            None => "it is excluded".into(),
        },
        (false, _) => "it is outside the vSwitch's CIDRs".into(),
    };
    Err(Refusal::OutOfRange {
        address,
        vswitch: vswitch.name.clone(),
        reason,
    })
}

/// Checks that the address is free, and returns its current state. Returns an error if it was taken
/// meanwhile, or if a recovery is open.
pub(super) fn check_free(
    context: &Context,
    address: IpAddr,
) -> Result<Option<AddressState>, Refusal> {
    match context.ledger.phase(address) {
        Phase::NeverUsed | Phase::Free => {
            recovering::check_not_recovering(context)?;
            Ok(context.ledger.address_state(address))
        }
        _ => Err(Refusal::Taken { address }),
    }
}

/// Builds an error that explains what is using the address, for callers that requested this
/// specific address. Returns `None` if it is free or outside every vSwitch.
pub fn in_use_error(ledger: &Ledger, address: IpAddr) -> Option<Refusal> {
    let located = ledger.locate(address)?;
    let phase = Phase::of(located.state.as_ref());
    let node = |id: NodeId| match ledger.node(id) {
        Some(node) => format!("node {}", node.name),
        None if id == NO_NODE => "a detached ENI that holds static addresses".into(),
        None => "a node that was removed".into(),
    };
    if matches!(phase, Phase::NeverUsed | Phase::Free) {
        let awaited_by = ledger.earmark(address)?.awaited_by.as_ref()?;
        return Some(Refusal::AddressInUse {
            address,
            state: Phase::Held.name(),
            holder: format!("claim {awaited_by}"),
        });
    }
    let holder = match located.state? {
        AddressState::Free { .. } => return None,
        AddressState::Excluded => return check_in_range(&located.vswitch, address).err(),
        AddressState::Bound { key, node: id, .. } => match ledger.allocation(&key) {
            Some(row) if row.pod.name.as_str().is_empty() => format!("{key} on {}", node(id)),
            Some(row) => format!("{}/{} on {}", row.pod.namespace, row.pod.name, node(id)),
            None => format!("{key} on {}", node(id)),
        },
        AddressState::Held { claim, .. } | AddressState::Disputed { claim } => {
            match ledger.claim(claim) {
                Some(claim) => format!("claim {}", claim.name),
                None => format!("claim {claim}"),
            }
        }
        AddressState::Cooling { until_ms, .. } => {
            let left_ms = until_ms.saturating_sub(ledger.ledger_time_ms());
            format!("no pod, but was just released and cannot be reused for another {left_ms} ms")
        }
        AddressState::Lent { node: id, .. } => {
            format!(
                "the agent of {}, which keeps it ready for new pods",
                node(id)
            )
        }
        AddressState::Idle { node: id, .. }
        | AddressState::Reserved { node: id, .. }
        | AddressState::Releasing { node: Some(id), .. } => node(id),
        AddressState::Releasing { node: None, job } => {
            format!("cloud job {job}, which is taking it off a removed node's ENI")
        }
        AddressState::Quarantined { .. } => match ledger.strays_at(address).next() {
            Some(stray) => format!(
                "pod interface {} on {}, as that node reported after the restore",
                stray.key,
                node(stray.node)
            ),
            None => "no known pod, but is unavailable until every node has reported its pods after the restore".into(),
        },
        AddressState::Foreign => "a device or service outside Berth, or a pod that Berth has not imported (see `berthctl status`)".into(),
        AddressState::Answered { by, until_ms } => {
            let left_s = until_ms.saturating_sub(ledger.ledger_time_ms()) / 1_000;
            format!("another host on the link ({by}); Berth tries the address again in {left_s} s")
        }
    };
    Some(Refusal::AddressInUse {
        address,
        state: phase.name(),
        holder,
    })
}

/// Checks that the node's ENIs have room after adding `added` addresses of this IP family and
/// removing `removed` addresses.
pub(super) fn check_node_room(
    entry: &nodes::Entry,
    family: Family,
    added: u32,
    removed: u32,
) -> Result<(), Refusal> {
    let node = &entry.row;
    let capacity = node.eni_slots.saturating_mul(node.addresses_per_eni);
    let used = entry.usage.family(family).total();
    let after = used.saturating_sub(removed).saturating_add(added);
    if capacity == 0 || added == 0 || after <= capacity {
        return Ok(());
    }
    Err(Refusal::NodeFull {
        node: node.name.clone(),
        used,
        capacity,
    })
}
