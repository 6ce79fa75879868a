//! The member list that the leader sends to a replica which is behind.
//!
//! The leader may have joined so recently that this replica's ledger does not contain it. Without
//! the list, the replica would reject the leader's stream, and so could never catch up.

use crate::peer::Address;
use berth_domain::id::{Endpoint, MemberId, Revision};
use berth_proto::peer::v1::PeerMember;
use std::collections::BTreeMap;

/// The members according to the leader. The list is used until this replica's own ledger reaches
/// its revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderList {
    /// The leader's ledger revision at which the list was read, with a linearizable read.
    pub revision: Revision,
    /// The members that were registered at that revision, each with its address and its data
    /// directory's UUID.
    pub members: BTreeMap<MemberId, (Address, [u8; 16])>,
}

// === impl LeaderList ===

impl LeaderList {
    /// Parses the members in a `Join` reply, and skips those with incomplete data. A reply without
    /// a revision has no data directory UUIDs, so it gives an empty list.
    pub fn read(revision: u64, members: &[PeerMember]) -> Self {
        let parse_member = |member: &PeerMember| {
            let id = MemberId(member.id);
            let address = Address {
                member: id,
                name: member.name.clone(),
                endpoint: Endpoint::new(&member.peer_endpoint).ok()?,
            };
            Some((id, (address, member.store.as_ref().try_into().ok()?)))
        };
        Self {
            revision: Revision(revision),
            members: members.iter().filter_map(parse_member).collect(),
        }
    }

    /// Returns true if a ledger at revision `own` already has everything in this list.
    pub(crate) fn is_old(&self, own: Revision) -> bool {
        self.revision <= own
    }
}
