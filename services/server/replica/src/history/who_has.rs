//! Finds the holder of an address at a moment, by the address' last change up to then.

use berth_domain::address::lists;
use berth_domain::event::EventGroup;
use berth_domain::id::{Revision, VSwitchId};
use berth_domain::row::{AddressState, Allocation, Change};
use std::net::IpAddr;
use std::sync::Arc;

/// The answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WhoHas {
    /// In which vSwitch; none = the address had never changed by then.
    pub vswitch: Option<VSwitchId>,
    /// Its state then; none = never used by then.
    pub state: Option<AddressState>,
    /// Set if it was bound.
    pub allocation: Option<Arc<Allocation>>,
    /// When the state began: wall clock, ms since 1970; 0 = never.
    pub since_wall_ms: u64,
    /// The revision that made it so; 0 = none.
    pub since_revision: Revision,
    /// The history is complete up to here.
    pub revision: Revision,
}

/// Not every event under an address' key does: a stray sandbox only names it.
pub(super) fn changes_address(group: &EventGroup, address: IpAddr) -> bool {
    let is_its = |change: &Change| matches!(change, Change::Address { address: at, .. } if lists(&[*at], address));
    group.changes.iter().any(is_its)
}

// === impl WhoHas ===

impl WhoHas {
    /// From the group that changed the address last.
    pub(super) fn after(group: &EventGroup, address: IpAddr, revision: Revision) -> Self {
        let mut answer = Self {
            since_wall_ms: group.wall_time_ms,
            since_revision: group.revision,
            revision,
            ..Self::default()
        };
        // A later change of one group is what holds after it.
        for change in &group.changes {
            match change {
                Change::Address {
                    vswitch,
                    address: at,
                    after,
                    ..
                } if lists(&[*at], address) => {
                    answer.vswitch = Some(*vswitch);
                    answer.state.clone_from(after);
                }
                Change::Allocation {
                    after: Some(row), ..
                } if lists(&row.addresses, address) && !row.is_standby => {
                    answer.allocation = Some(Arc::clone(row));
                }
                _ => {}
            }
        }
        if !matches!(answer.state, Some(AddressState::Bound { .. })) {
            answer.allocation = None;
        }
        answer
    }

    /// What was before the group that changed the address first of all that are kept.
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
