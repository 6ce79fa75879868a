//! Stores the earmarks, with indexes by the former claim's name and by age.

use super::Ledger;
use super::claims::name_hash;
use super::sorted::Sorted;
use crate::address::{address, number};
use crate::id::{ClaimName, Revision, VSwitchId};
use crate::row::{Earmark, VSwitch};
use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;

/// All [`Earmark`] rows. Cloning is cheap, because a clone shares its data with the original.
#[derive(Clone, Debug, Default)]
pub struct Earmarks {
    rows: Sorted<u128, Arc<Earmark>>,
    /// The addresses with a former claim, as (hash of that claim's name, address).
    by_former_name: Sorted<(u64, u128), ()>,
    /// The addresses with a former claim, as (the revision at which the claim lost it, address).
    by_age: Sorted<(Revision, u128), ()>,
    /// The addresses that a claim waits for.
    awaited: Sorted<u128, ()>,
}

fn hash_of(name: &ClaimName) -> u64 {
    name_hash(name.namespace.as_str(), &name.identity)
}

impl Earmarks {
    pub fn is_empty(&self) -> bool {
        self.rows.len() == 0
    }

    pub fn get(&self, address: IpAddr) -> Option<&Arc<Earmark>> {
        self.rows.get(&number(address))
    }

    /// Iterates over all earmarks, in order of address.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Earmark>> {
        self.rows.iter().map(|(_, row)| row)
    }

    /// Iterates over the earmarks in one vSwitch, in order of address.
    pub fn in_vswitch(&self, vswitch: &VSwitch) -> impl Iterator<Item = &Arc<Earmark>> {
        vswitch.subnets().flat_map(|subnet| {
            let (first, last) = subnet.span();
            let rows = self.rows.from(first).take_while(move |(at, _)| *at <= last);
            rows.map(|(_, row)| row)
        })
    }

    /// Iterates over the earmarks of the addresses that a claim waits for.
    pub fn awaited(&self) -> impl Iterator<Item = &Arc<Earmark>> {
        self.awaited
            .iter()
            .filter_map(|(at, ())| self.rows.get(&at))
    }

    /// Returns the vSwitch and the addresses that a claim with this name had last, with IPv4
    /// first. Only addresses that are still earmarked for that name count, and only if
    /// `fits` accepts them.
    pub fn former_addresses(
        &self,
        name: &ClaimName,
        fits: impl Fn(VSwitchId, IpAddr) -> bool,
    ) -> Option<(VSwitchId, Vec<IpAddr>)> {
        let hash = hash_of(name);
        let near = self.by_former_name.from((hash, 0));
        let mut rows: Vec<_> = near
            .take_while(|((entry_hash, _), ())| *entry_hash == hash)
            .filter_map(|((_, at), ())| self.rows.get(&at))
            .filter(|row| row.is_former(name) && fits(row.vswitch, row.address))
            .collect();
        let until = |row: &Earmark| row.former.as_ref().map(|former| former.until);
        rows.sort_by_key(|row| (Reverse(until(row)), row.address));
        let newest = *rows.first()?;
        let together = rows.iter().take_while(|row| until(row) == until(newest));
        Some((newest.vswitch, together.map(|row| row.address).collect()))
    }

    pub(crate) fn former_len(&self) -> usize {
        self.by_age.len()
    }

    /// Iterates over the addresses that have a former claim, starting with the oldest entry.
    pub(crate) fn oldest_former(&self) -> impl Iterator<Item = IpAddr> {
        self.by_age.iter().map(|((_, at), ())| address(at))
    }

    /// Stores or removes an address's earmark, and updates the indexes.
    pub fn set(&mut self, address: IpAddr, after: Option<Arc<Earmark>>) {
        let at = number(address);
        self.awaited.remove(&at);
        if let Some(before) = self.rows.remove(&at)
            && let Some(former) = &before.former
        {
            self.by_former_name.remove(&(hash_of(&former.name), at));
            self.by_age.remove(&(former.until, at));
        }
        let Some(after) = after else { return };
        if let Some(former) = &after.former {
            self.by_former_name.insert((hash_of(&former.name), at), ());
            self.by_age.insert((former.until, at), ());
        }
        if after.awaited_by.is_some() {
            self.awaited.insert(at, ());
        }
        self.rows.insert(at, after);
    }
}

impl Ledger {
    pub fn earmarks(&self) -> &Earmarks {
        &self.earmarks
    }

    pub fn earmark(&self, address: IpAddr) -> Option<&Arc<Earmark>> {
        self.earmarks.get(address)
    }

    /// Iterates over the earmarks that [`crate::command::AwaitAddress`] has made. It leaves out the
    /// earmarks of claims' next addresses.
    pub fn awaited_addresses(&self) -> impl Iterator<Item = &Arc<Earmark>> {
        let rows = self.earmarks.awaited();
        rows.filter(|row| !self.is_next_address(row))
    }

    /// Returns true if the earmarked address is the next address of the claim that waits for it.
    pub fn is_next_address(&self, earmark: &Earmark) -> bool {
        let name = earmark.awaited_by.as_ref();
        let claim = name.and_then(|name| self.claim_named(name));
        let next = claim.and_then(|claim| claim.next.as_ref());
        next.is_some_and(|next| next.addresses.contains(&earmark.address))
    }
}
