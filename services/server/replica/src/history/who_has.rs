//! Determines the state and holder of an address at a past moment, from the address's last change
//! before that moment.

use berth_domain::address::contains_address;
use berth_domain::command::CommandKind;
use berth_domain::event::EventGroup;
use berth_domain::id::{Revision, VSwitchId};
use berth_domain::row::{AddressState, Allocation, Change};
use std::net::IpAddr;
use std::sync::Arc;

/// The state and holder of an address at a given moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WhoHas {
    /// The vSwitch that the address belonged to, or `None` if the address had not changed before
    /// that moment.
    pub vswitch: Option<VSwitchId>,
    /// The address's state at that moment, or `None` if it had never been used.
    pub state: Option<AddressState>,
    /// The allocation that used the address, if it was bound to a sandbox.
    pub allocation: Option<Arc<Allocation>>,
    /// The time at which the address entered this state, in milliseconds since 1970, or 0 if it had
    /// never changed.
    pub since_wall_ms: u64,
    /// The revision at which the address entered this state, or 0 if it had never changed.
    pub since_revision: Revision,
    /// The recorded reason why the audit withheld the address. Empty in any other state.
    pub withheld_reason: String,
    /// The revision up to which the history was complete when this answer was computed.
    pub revision: Revision,
}

/// Returns true if these events change the state of `address`. An event can be indexed under an
/// address without changing it. For example, a node may report a sandbox that uses the address but
/// has no allocation in the ledger.
pub(super) fn changes_address(group: &EventGroup, address: IpAddr) -> bool {
    let is_its = |change: &Change| matches!(change, Change::Address { address: at, .. } if contains_address(&[*at], address));
    group.changes.iter().any(is_its)
}

// === impl WhoHas ===

impl WhoHas {
    /// Returns the state of `address` after the events in `group`. They must be the last events
    /// that changed the address before the moment of interest.
    pub(super) fn after(group: &EventGroup, address: IpAddr, revision: Revision) -> Self {
        let mut answer = Self {
            since_wall_ms: group.wall_time_ms,
            since_revision: group.revision,
            revision,
            ..Self::default()
        };
        // If the group changes the address several times, the last change determines the result.
        for change in &group.changes {
            match change {
                Change::Address {
                    vswitch,
                    address: at,
                    after,
                    ..
                } if contains_address(&[*at], address) => {
                    answer.vswitch = Some(*vswitch);
                    answer.state.clone_from(after);
                }
                Change::Allocation {
                    after: Some(row), ..
                } if contains_address(&row.addresses, address) && !row.is_standby => {
                    answer.allocation = Some(Arc::clone(row));
                }
                _ => {}
            }
        }
        if !matches!(answer.state, Some(AddressState::Bound { .. })) {
            answer.allocation = None;
        }
        if group.cause == CommandKind::Withhold {
            answer.withheld_reason = group.reason.to_string();
        }
        answer
    }

    /// Returns the state of `address` before the events in `group`. They must be the oldest events
    /// in the history that changed the address.
    pub(super) fn before(group: &EventGroup, address: IpAddr) -> Self {
        let mut changes = group.changes.iter();
        let first = changes.find_map(|change| match change {
            Change::Address {
                vswitch,
                address: at,
                before,
                ..
            } if *at == address => Some((*vswitch, before.clone())),
            _ => None,
        });
        let (vswitch, state) = first.unzip();
        let state = state.flatten();
        let holder = { group.changes.iter() }.find_map(|change| match change {
            Change::Allocation {
                before: Some(row), ..
            } if row.addresses.contains(&address) && !row.is_standby => Some(Arc::clone(row)),
            _ => None,
        });
        Self {
            vswitch,
            allocation: holder.filter(|_| matches!(state, Some(AddressState::Bound { .. }))),
            state,
            ..Self::default()
        }
    }
}
