//! Saves the known members to a file, so that the next start does not need the initial member list
//! again.
//!
//! The ledger alone is not enough for that. At startup, a replica only applies the log entries that
//! it knows to be committed, and these may not register any member.

use super::{LeaderList, Registry};
use crate::peer::Address;
use berth_domain::id::{Endpoint, MemberId, Revision};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The members that an earlier run of this server saved to disk.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SavedMembers {
    /// The members from the cluster's initial member list that were not registered yet.
    pub listed: Vec<Address>,
    /// The members that were registered in the ledger when the file was saved.
    pub registered: LeaderList,
}

#[derive(Serialize, Deserialize)]
struct Text {
    cluster: String,
    revision: u64,
    members: Vec<Line>,
}

#[derive(Serialize, Deserialize)]
struct Line {
    id: u64,
    name: String,
    peer_endpoint: String,
    /// The UUID of the member's data directory, or `None` if the member is not registered yet.
    store: Option<String>,
}

// === impl Registry ===

impl Registry {
    /// Serialises the known members as JSON, in the format that [`SavedMembers::read`] parses.
    pub fn to_saved_json(&self, cluster: &str) -> String {
        let known = self.known.read();
        let line = |address: &Address, store| Line {
            id: address.member.0,
            name: address.name.clone(),
            peer_endpoint: address.endpoint.to_string(),
            store,
        };
        let listed = known
            .listed
            .values()
            .map(|(address, _)| line(address, None));
        let registered = known.registered.values().map(|row| Line {
            id: row.id.0,
            name: row.name.to_string(),
            peer_endpoint: row.peer_endpoint.to_string(),
            store: Some(Uuid::from_bytes(row.store).to_string()),
        });
        let text = Text {
            cluster: cluster.to_owned(),
            revision: known.revision.0,
            members: listed.chain(registered).collect(),
        };
        // Serialization cannot fail, because the value contains only strings and numbers.
        serde_json::to_string_pretty(&text).unwrap_or_default()
    }
}

// === impl SavedMembers ===

impl SavedMembers {
    /// Parses the saved members. Returns an empty list if the text is from another cluster or has
    /// an unknown format, as if nothing had been saved.
    pub fn read(note: &str, cluster: &str) -> Self {
        let Ok(text) = serde_json::from_str::<Text>(note) else {
            return Self::default();
        };
        let mut remembered = Self::default();
        if text.cluster != cluster {
            return remembered;
        }
        remembered.registered.revision = Revision(text.revision);
        for line in text.members {
            let Ok(endpoint) = Endpoint::new(&line.peer_endpoint) else {
                continue;
            };
            let address = Address {
                member: MemberId(line.id),
                name: line.name,
                endpoint,
            };
            match line.store.map(|store| Uuid::parse_str(&store)) {
                None => remembered.listed.push(address),
                Some(Ok(store)) => {
                    let row = (address, store.into_bytes());
                    remembered.registered.members.insert(row.0.member, row);
                }
                Some(Err(_)) => {}
            }
        }
        remembered
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{by_ledger, listed, registered};
    use super::*;

    /// Promise: what was noted is known again: who was registered with the store, who was only listed without one; another
    /// cluster's note, or one of another form, says nothing.
    #[test]
    fn a_note_is_read_as_it_was_written() {
        let registry = Registry::new(&[listed(1), listed(2), listed(3)]);
        registry.update(&by_ledger(7, &[registered(1, 1), registered(2, 2)]));
        let note = registry.to_saved_json("one");
        let again = SavedMembers::read(&note, "one");
        assert_eq!(again.listed, [listed(3)]);
        assert_eq!(again.registered.revision, Revision(7));
        let stores = again.registered.members.iter();
        let stores: Vec<_> = stores.map(|(id, row)| (id.0, row.1[0])).collect();
        assert_eq!(stores, [(1, 1), (2, 2)]);
        assert_eq!(SavedMembers::read(&note, "other"), SavedMembers::default());
        assert_eq!(SavedMembers::read("{}", "one"), SavedMembers::default());
    }
}
