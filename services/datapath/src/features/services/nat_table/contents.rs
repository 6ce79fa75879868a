//! Keeps the desired contents of the Service table, and computes the element changes for one
//! transaction. The work is proportional to the number of changed frontends. This module does no
//! I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::action::{Action, stable_hash};
use super::entry::Entry;
use super::hooks::{self, NatScope};
use super::maps::{self, AddressSet, Class, Map};
use crate::features::services::frontend::Frontend;
use crate::kernel::nftables::{Chain, Element, Key, Set, SetKind, Table, TableId, Transaction};

/// The name of a set whose only element is a checksum of the whole table. A restarted agent reads
/// the checksum to find out whether the table already has the desired contents.
pub const CHECKSUM: &str = "checksum";

/// The prefix length of the largest IPv4 Service CIDR that Kubernetes allows.
const SERVICE_PREFIX_MIN: u8 = 12;

type SharedAddress = (AddressSet, IpAddr);

#[derive(Debug, Default)]
pub struct Contents {
    entries: BTreeMap<Frontend, Entry>,
    /// The chains that `entries` refer to, each with a reference count.
    chains: BTreeMap<Action, (Chain, usize)>,
    /// The elements of the address sets that all frontends share, each with a reference count.
    addresses: BTreeMap<SharedAddress, usize>,
    /// The XOR of all entries' hashes. With XOR, changing one entry does not require rehashing the
    /// rest.
    entries_hash: u64,
}

/// The old values of the entries and addresses that have changed since the last nftables
/// transaction.
#[derive(Debug, Default)]
pub struct Previous {
    /// The previous entry of each changed frontend. For a new frontend, that entry is empty.
    pub entries: BTreeMap<Frontend, Entry>,
    /// The addresses whose reference count has changed. The value is true if the address was in its
    /// nftables set before the change.
    addresses: BTreeMap<SharedAddress, bool>,
}

impl Contents {
    pub fn get(&self, frontend: Frontend) -> Option<&Entry> {
        self.entries.get(&frontend)
    }

    pub fn frontends(&self) -> impl Iterator<Item = Frontend> {
        self.entries.keys().copied()
    }

    /// Sets or removes a frontend's entry. If that changes anything, the old state is recorded in
    /// `previous`.
    pub fn set(&mut self, frontend: Frontend, entry: Option<Entry>, previous: &mut Previous) {
        if self.entries.get(&frontend) == entry.as_ref() {
            return;
        }
        let old = self.entries.remove(&frontend);
        if let Some(entry) = entry {
            self.add_uses(frontend, &entry, previous);
            self.entries.insert(frontend, entry);
        }
        if let Some(old) = &old {
            self.remove_uses(frontend, old, previous);
        }
        previous
            .entries
            .entry(frontend)
            .or_insert(old.unwrap_or_default());
    }

    fn add_uses(&mut self, frontend: Frontend, entry: &Entry, previous: &mut Previous) {
        self.entries_hash ^= stable_hash((frontend, entry));
        for (_, action) in &entry.actions {
            let known = self.chains.entry(action.clone());
            known.or_insert_with(|| (action.chain(), 0)).1 += 1;
        }
        for address in &entry.addresses {
            let users = self.addresses.entry(*address).or_default();
            previous.addresses.entry(*address).or_insert(*users > 0);
            *users += 1;
        }
    }

    fn remove_uses(&mut self, frontend: Frontend, entry: &Entry, previous: &mut Previous) {
        self.entries_hash ^= stable_hash((frontend, entry));
        for (_, action) in &entry.actions {
            match self.chains.get_mut(action) {
                Some((_, users)) if *users > 1 => *users -= 1,
                _ => drop(self.chains.remove(action)),
            }
        }
        for address in &entry.addresses {
            previous.addresses.entry(*address).or_insert(true);
            match self.addresses.get_mut(address) {
                Some(users) if *users > 1 => *users -= 1,
                _ => drop(self.addresses.remove(address)),
            }
        }
    }

    /// Picks the Service CIDRs out of `networks`. A network counts as a Service CIDR if all of
    /// these are true:
    /// - It contains a cluster IP.
    /// - It does not contain a smaller network from the list that also has a cluster IP.
    /// - Its prefix length is at least [`SERVICE_PREFIX_MIN`].
    ///
    /// The distinction matters because the table drops connections to unknown addresses in a
    /// Service CIDR. In any other network, such addresses could belong to real hosts.
    fn find_service_cidrs(&self, networks: &[IpNet]) -> Vec<IpNet> {
        let has_cluster_ip = |network: &&IpNet| {
            let first = (AddressSet::ClusterIps, network.network());
            let last = (AddressSet::ClusterIps, network.broadcast());
            self.addresses.range(first..=last).next().is_some()
        };
        let candidates = Vec::from_iter(networks.iter().filter(has_cluster_ip).copied());
        let is_narrowest = |network: &IpNet| {
            let mut others = candidates.iter().filter(|other| *other != network);
            network.prefix_len() >= SERVICE_PREFIX_MIN
                && !others.any(|other| network.contains(other))
        };
        candidates.iter().copied().filter(is_narrowest).collect()
    }

    /// Builds the table's chains and sets, without the map elements for the frontends. Also returns
    /// the table's checksum, encoded as the element of the set [`CHECKSUM`].
    pub fn table(&self, id: TableId, scope: &NatScope) -> (Table, Vec<u8>) {
        let mut chains = hooks::chains(scope, &self.find_service_cidrs(&scope.node_cidrs));
        // Include Berth's version in the checksum, because another version may generate different
        // rules from the same entries.
        let rules = Vec::from_iter(chains.iter().map(|chain| &chain.rules));
        let checksum = stable_hash((env!("CARGO_PKG_VERSION"), rules, self.entries_hash));
        let checksum = checksum.to_ne_bytes().to_vec();
        chains.extend(self.chains.values().map(|(chain, _)| chain.clone()));
        let mut sets = maps::declare_all();
        sets.push(Set {
            name: CHECKSUM.into(),
            key: Key::NumberPair,
            kind: SetKind::Plain,
            elements: Arc::new([checksum.clone().into()].into()),
        });
        (Table { id, sets, chains }, checksum)
    }

    /// Adds all elements to a transaction that creates the table.
    pub fn write_all(&self, changes: &mut Transaction, table: &TableId) {
        for frontend in self.entries.keys() {
            self.write_entry(changes, table, *frontend, &Entry::default());
        }
        for address in self.addresses.keys() {
            self.write_address(changes, table, *address, false);
        }
    }

    /// Adds the changes since `previous` to a transaction that updates the table.
    pub fn write_changes(&self, changes: &mut Transaction, table: &TableId, previous: &Previous) {
        for (frontend, old) in &previous.entries {
            self.write_entry(changes, table, *frontend, old);
        }
        for (address, was_listed) in &previous.addresses {
            self.write_address(changes, table, *address, *was_listed);
        }
    }

    fn write_entry(
        &self,
        changes: &mut Transaction,
        table: &TableId,
        frontend: Frontend,
        old: &Entry,
    ) {
        let empty = Entry::default();
        let new = self.entries.get(&frontend).unwrap_or(&empty);
        for map in [
            Map::Guarded,
            Map::Outside,
            Map::All,
            Map::Sticky,
            Map::Backends,
        ] {
            let old = BTreeSet::from_iter(old.elements(frontend, map));
            let new = BTreeSet::from_iter(new.elements(frontend, map));
            if old != new {
                let name = map.name(Class::of(frontend));
                changes.delete_elements(table, &name, old.difference(&new));
                changes.add_elements(table, &name, new.difference(&old), None);
            }
        }
    }

    fn write_address(
        &self,
        changes: &mut Transaction,
        table: &TableId,
        shared: SharedAddress,
        was_listed: bool,
    ) {
        let (set, address) = shared;
        let name = set.name(address.is_ipv6());
        let element = [Element::from(set.key(address))];
        match (was_listed, self.addresses.contains_key(&shared)) {
            (false, true) => changes.add_elements(table, &name, &element, None),
            (true, false) => changes.delete_elements(table, &name, &element),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: of the networks that pods reach through the node, only the Service CIDR has its
    /// unknown addresses dropped. A network of real hosts, or one around that CIDR, does not.
    #[test]
    fn only_the_service_cidr_is_closed() {
        let mut contents = Contents::default();
        let cluster_ip = IpAddr::from([10, 96, 0, 1]);
        contents
            .addresses
            .insert((AddressSet::ClusterIps, cluster_ip), 1);
        let parse =
            |texts: &[&str]| Vec::from_iter(texts.iter().flat_map(|text| text.parse::<IpNet>()));
        let found = |texts: &[&str]| contents.find_service_cidrs(&parse(texts));
        let all = [
            "192.168.50.0/24",
            "10.96.0.0/12",
            "10.96.0.0/16",
            "fd00::/64",
        ];
        assert_eq!(found(&all), parse(&["10.96.0.0/16"]));
        assert_eq!(found(&["10.0.0.0/8"]), []);
    }
}
