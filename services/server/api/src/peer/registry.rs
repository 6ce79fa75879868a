//! Tracks each member's name, endpoint and data directory UUID. These come from three sources:
//! - The ledger, for registered members.
//! - The cluster's initial member list, for members that are not registered yet.
//! - The leader's member list, for members that this replica's ledger lacks because it is behind.

mod leader_list;
mod saved;

pub use leader_list::LeaderList;
pub use saved::SavedMembers;

use super::{Address, Rejection};
use berth_domain::id::{MemberId, Revision};
use berth_domain::row::Member;
use berthd_leader::engine::Registered;
use berthd_replica::planted::{self, Planted};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// The cluster members that this replica knows of, and accepts streams from. There is one per
/// process.
#[derive(Debug, Default)]
pub struct Registry {
    known: RwLock<Known>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Known {
    /// The ledger revision at which the registered members last changed.
    revision: Revision,
    /// The members that are registered in this replica's ledger.
    registered: BTreeMap<MemberId, Arc<Member>>,
    /// The members according to the leader. They are used until this replica's ledger has caught up
    /// with that list.
    from_leader: LeaderList,
    /// The members from the initial member list that are not registered yet. For each, we record
    /// the data directory UUID of its first connection, and reject later connections with a
    /// different one.
    listed: BTreeMap<MemberId, (Address, Option<[u8; 16]>)>,
}

// === impl Registry ===

impl Registry {
    pub fn new(listed: &[Address]) -> Self {
        let listed = listed
            .iter()
            .map(|address| (address.member, (address.clone(), None)));
        let known = Known {
            listed: listed.collect(),
            ..Known::default()
        };
        Self {
            known: RwLock::new(known),
            changed: Notify::new(),
        }
    }

    /// Updates the members from the ledger. A member that was registered and has been removed is
    /// dropped, even if it is in the initial member list.
    pub fn update(&self, members: &Registered) {
        let mut known = self.known.write();
        let rows = members.rows.iter();
        let now: BTreeMap<MemberId, Arc<Member>> =
            rows.map(|row| (row.id, Arc::clone(row))).collect();
        let before = std::mem::replace(&mut known.registered, now);
        let Known {
            registered, listed, ..
        } = &mut *known;
        listed.retain(|id, _| !before.contains_key(id) && !registered.contains_key(id));
        known.revision = members.revision;
        if known.from_leader.is_old(members.revision) {
            known.from_leader = LeaderList::default();
        }
    }

    /// Stores the leader's list of members. The list is ignored unless it is newer than this
    /// replica's ledger and than the previous list.
    pub fn set_leader_list(&self, list: LeaderList) {
        {
            let mut known = self.known.write();
            if list.is_old(known.revision) || list.is_old(known.from_leader.revision) {
                return;
            }
            known.from_leader = list;
        }
        self.changed.notify_one();
    }

    /// Forgets initial members that were replaced before they ever registered. Such a member is no
    /// longer in raft, and its name now belongs to a registered member.
    ///
    /// Members are normally forgotten when the ledger removes them, but these were never in the
    /// ledger. This replica would keep trying to reach them at the endpoint that their successor
    /// now uses.
    pub(crate) fn forget_replaced(&self, takes_part: impl Fn(MemberId) -> bool) {
        let mut known = self.known.write();
        let Known {
            registered, listed, ..
        } = &mut *known;
        let has_successor = |name: &str| {
            registered
                .values()
                .any(|row| row.name.as_str() == name && takes_part(row.id))
        };
        let before = listed.len();
        listed.retain(|id, (address, _)| takes_part(*id) || !has_successor(&address.name));
        if listed.len() < before {
            self.changed.notify_one();
        }
    }

    /// Waits until the members' addresses change for a reason other than a ledger update. Only one
    /// task may wait on this.
    pub async fn wait_for_change(&self) {
        self.changed.notified().await;
    }

    /// Checks that `member` belongs to the cluster and that `store` is its data directory's UUID.
    /// Returns the member's name.
    pub(crate) fn admit(&self, member: MemberId, store: [u8; 16]) -> Result<String, Rejection> {
        if planted::has(Planted::TrustAnyStore) {
            return Ok(String::new());
        }
        {
            let known = self.known.read();
            if let Some(row) = known.registered.get(&member) {
                return if row.store == store {
                    Ok(row.name.to_string())
                } else {
                    Err(Rejection::OtherStore(member))
                };
            }
            if let Some((address, registered)) = known.from_leader.members.get(&member) {
                return if *registered == store {
                    Ok(address.name.clone())
                } else {
                    Err(Rejection::OtherStore(member))
                };
            }
        }
        let mut known = self.known.write();
        let Some((address, seen)) = known.listed.get_mut(&member) else {
            return Err(Rejection::NoMember(member));
        };
        if *seen.get_or_insert(store) == store {
            Ok(address.name.clone())
        } else {
            Err(Rejection::OtherStore(member))
        }
    }

    /// Returns the name and the peer endpoint of every known member.
    pub fn addresses(&self) -> Vec<Address> {
        let known = self.known.read();
        let listed = known.listed.values().map(|(address, _)| address.clone());
        let from_leader = known
            .from_leader
            .members
            .values()
            .map(|(address, _)| address.clone());
        let registered = known.registered.values().map(|row| Address {
            member: row.id,
            name: row.name.to_string(),
            endpoint: row.peer_endpoint.clone(),
        });
        // Chain the sources from least to most reliable, so that later entries overwrite earlier
        // ones in the map.
        let all: BTreeMap<MemberId, Address> = listed
            .chain(from_leader)
            .chain(registered)
            .map(|address| (address.member, address))
            .collect();
        all.into_values().collect()
    }

    /// Returns a member's client endpoint, or an empty string if the member is not registered yet.
    pub(crate) fn client_endpoint(&self, member: MemberId) -> String {
        let known = self.known.read();
        let row = known.registered.get(&member);
        row.map(|row| row.client_endpoint.to_string())
            .unwrap_or_default()
    }

    /// Returns true if the member has asked to remain a learner, so that it must not be promoted
    /// automatically.
    pub(crate) fn stays_learner(&self, member: MemberId) -> bool {
        let known = self.known.read();
        let row = known.registered.get(&member);
        row.is_some_and(|row| row.stays_learner)
    }

    /// Returns the data directory UUID of each registered member, which raft uses to check the
    /// senders of messages.
    pub fn stores(&self) -> BTreeMap<u64, [u8; 16]> {
        let known = self.known.read();
        known
            .registered
            .values()
            .map(|row| (row.id.0, row.store))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::id::{Endpoint, NodeName};

    fn endpoint(id: u64) -> Endpoint {
        Endpoint::new(&format!("http://h:{id}")).expect("short")
    }

    pub(super) fn listed(id: u64) -> Address {
        Address {
            member: MemberId(id),
            name: format!("listed-{id}"),
            endpoint: endpoint(id),
        }
    }

    pub(super) fn registered(id: u64, store: u8) -> Arc<Member> {
        Arc::new(Member {
            id: MemberId(id),
            name: NodeName::new(&format!("registered-{id}")).expect("a name"),
            client_endpoint: endpoint(id),
            peer_endpoint: endpoint(id),
            store: [store; 16],
            stays_learner: false,
        })
    }

    pub(super) fn by_ledger(revision: u64, rows: &[Arc<Member>]) -> Registered {
        Registered {
            revision: Revision(revision),
            rows: rows.to_vec(),
        }
    }

    fn by_leader(revision: u64, members: &[(u64, u8)]) -> LeaderList {
        let members = members.iter();
        let members = members.map(|(id, store)| (MemberId(*id), (listed(*id), [*store; 16])));
        LeaderList {
            revision: Revision(revision),
            members: members.collect(),
        }
    }

    /// Promise: who is behind admits whom the leader named, out of the store that the leader named and no other, until its
    /// own ledger is as far; then its own ledger decides.
    #[test]
    fn the_leaders_word_holds_until_the_ledger_is_as_far() {
        let registry = Registry::new(&[]);
        registry.update(&by_ledger(5, &[registered(1, 1)]));
        let unknown = Err(Rejection::NoMember(MemberId(4)));
        assert_eq!(registry.admit(MemberId(4), [4; 16]), unknown);

        registry.set_leader_list(by_leader(9, &[(1, 9), (4, 4)]));
        assert_eq!(
            registry.admit(MemberId(4), [4; 16]).as_deref(),
            Ok("listed-4")
        );
        let wiped = registry.admit(MemberId(4), [5; 16]);
        assert_eq!(wiped, Err(Rejection::OtherStore(MemberId(4))));
        let own = registry.admit(MemberId(1), [1; 16]);
        assert_eq!(own.as_deref(), Ok("registered-1"), "the ledger knows it");
        assert_eq!(registry.addresses().len(), 2);
        registry.update(&by_ledger(6, &[registered(1, 1), registered(2, 2)]));
        assert!(registry.admit(MemberId(4), [4; 16]).is_ok(), "still behind");

        registry.update(&by_ledger(9, &[registered(1, 1)]));
        assert_eq!(registry.admit(MemberId(4), [4; 16]), unknown);
        registry.set_leader_list(by_leader(8, &[(4, 4)]));
        let late = registry.admit(MemberId(4), [4; 16]);
        assert_eq!(late, unknown, "the ledger is further than that leader was");
    }

    /// Promise: an initial member that never registered is forgotten once its successor has taken its place, and not before.
    #[test]
    fn a_replaced_initial_member_is_forgotten() {
        let replaced = Address {
            name: "registered-9".into(),
            ..listed(3)
        };
        let registry = Registry::new(&[listed(2), replaced]);
        registry.update(&by_ledger(5, &[registered(9, 9)]));
        let known_with = |taking_part: &[u64]| {
            registry.forget_replaced(|id| taking_part.contains(&id.0));
            Vec::from_iter(registry.addresses().iter().map(|address| address.member.0))
        };
        assert_eq!(known_with(&[]), [2, 3, 9]);
        assert_eq!(known_with(&[2, 3, 9]), [2, 3, 9]);
        assert_eq!(known_with(&[9]), [2, 9]);
    }

    /// Promise: a registered member is admitted with its store only; with another it is told to --rejoin.
    #[test]
    fn a_registered_member_keeps_its_store() {
        let registry = Registry::new(&[]);
        registry.update(&by_ledger(1, &[registered(1, 1)]));
        assert_eq!(
            registry.admit(MemberId(1), [1; 16]).as_deref(),
            Ok("registered-1")
        );
        let wiped = registry
            .admit(MemberId(1), [2; 16])
            .expect_err("another store");
        assert!(wiped.to_string().contains("--rejoin"));
        assert_eq!(
            registry.admit(MemberId(2), [1; 16]),
            Err(Rejection::NoMember(MemberId(2)))
        );
    }

    /// Promise: before it is registered a listed member keeps to the store that it was first seen with.
    #[test]
    fn a_listed_member_keeps_to_its_first_store() {
        let registry = Registry::new(&[listed(1), listed(2)]);
        assert_eq!(
            registry.admit(MemberId(1), [1; 16]).as_deref(),
            Ok("listed-1")
        );
        assert_eq!(
            registry.admit(MemberId(1), [9; 16]),
            Err(Rejection::OtherStore(MemberId(1)))
        );
        registry.update(&by_ledger(1, &[registered(1, 1)]));
        assert_eq!(
            registry.admit(MemberId(1), [1; 16]).as_deref(),
            Ok("registered-1")
        );
        assert_eq!(
            registry.addresses().len(),
            2,
            "the other is still known by the list"
        );
    }

    /// Promise: a member that was removed is none any more, whatever the list says.
    #[test]
    fn a_removed_member_is_none() {
        let registry = Registry::new(&[listed(1)]);
        registry.update(&by_ledger(1, &[registered(1, 1)]));
        registry.update(&by_ledger(2, &[]));
        assert_eq!(
            registry.admit(MemberId(1), [1; 16]),
            Err(Rejection::NoMember(MemberId(1)))
        );
        assert!(registry.stores().is_empty() && registry.addresses().is_empty());
    }
}
