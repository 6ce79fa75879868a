//! The load tester's own record of which pod sandbox holds which address.
//!
//! A sandbox definitely holds an address from the moment its ADD is answered until its DEL is sent.
//! If these periods overlap for two sandboxes with the same address, Berth has assigned the address
//! twice.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::{Deserialize, Serialize};

/// The container id of a sandbox that holds addresses.
pub type Holder = String;

/// Records which sandbox holds which addresses, and the errors found so far.
#[derive(Debug, Default)]
pub struct AddressBook {
    by_address: HashMap<String, Holder>,
    by_holder: HashMap<Holder, Vec<String>>,
    /// The sandboxes whose ADD or DEL got no answer, so that it is unknown whether they hold an
    /// address.
    doubtful: HashSet<Holder>,
    doubts_all_others: bool,
    statics: BTreeMap<String, Vec<String>>,
    counts: Counts,
    faults: Vec<String>,
}

/// Counts of the successful requests, and of the errors in their answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Counts {
    /// The number of ADDs that succeeded.
    pub allocations: u64,
    /// The number of DELs that succeeded.
    pub releases: u64,
    /// The number of times that an address was given to a sandbox while another one held it. Must
    /// be 0.
    pub duplicates: u64,
    /// The number of times that a pod with a static address was successfully recreated.
    pub statics_recreated: u64,
    /// The number of recreated static pods that got the same addresses as before. Must equal
    /// `statics_recreated`.
    pub statics_kept: u64,
}

/// The most error descriptions to keep. Further ones would add no information.
const FAULTS_KEPT: usize = 20;

// === impl Book ===

impl AddressBook {
    /// Creates a record for a run that sends no DELs. In such a run, a sandbox can be missing from
    /// the record only if its ADD did not succeed. So all missing sandboxes count as having an
    /// unknown outcome, and failed ADDs do not have to be stored.
    pub fn without_releases() -> Self {
        Self {
            doubts_all_others: true,
            ..Self::default()
        }
    }

    pub fn record_add(&mut self, holder: &str, addresses: &[String]) {
        self.counts.allocations += 1;
        self.doubtful.remove(holder);
        for address in addresses {
            let before = self.by_address.insert(address.clone(), holder.to_owned());
            if let Some(other) = before.filter(|other| other != holder) {
                self.counts.duplicates += 1;
                self.fault(format!(
                    "{address} is held by {other} and was given to {holder}"
                ));
            }
        }
        if addresses.is_empty() {
            self.counts.duplicates += 1;
            self.fault(format!("the response for {holder} contained no address"));
        }
        self.by_holder.insert(holder.to_owned(), addresses.to_vec());
    }

    /// Records a successful ADD of a pod with a static address, and checks that its claim has the
    /// same addresses as before.
    pub fn record_static_add(&mut self, claim: &str, holder: &str, addresses: &[String]) {
        self.record_add(holder, addresses);
        let Some(before) = self.statics.get(claim) else {
            self.statics.insert(claim.to_owned(), addresses.to_vec());
            return;
        };
        self.counts.statics_recreated += 1;
        if before == addresses {
            self.counts.statics_kept += 1;
        } else {
            self.fault(format!(
                "{claim} had {before:?} and was given {addresses:?}"
            ));
        }
    }

    /// Records that a DEL is about to be sent. From now on, it is unknown whether the sandbox still
    /// holds its addresses.
    pub fn record_del_sent(&mut self, holder: &str) {
        for address in self.by_holder.remove(holder).unwrap_or_default() {
            if self
                .by_address
                .get(&address)
                .is_some_and(|other| other == holder)
            {
                self.by_address.remove(&address);
            }
        }
        self.doubtful.insert(holder.to_owned());
    }

    /// Records that the sandbox's DEL has succeeded.
    pub fn record_del_done(&mut self, holder: &str) {
        self.counts.releases += 1;
        self.doubtful.remove(holder);
    }

    /// Records that the sandbox's ADD has not been answered, so it may or may not hold an address.
    pub fn mark_doubtful(&mut self, holder: &str) {
        self.doubtful.insert(holder.to_owned());
    }

    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Returns descriptions of the first few errors that were found.
    pub fn faults(&self) -> &[String] {
        &self.faults
    }

    /// Iterates over the sandboxes that definitely hold addresses, with those addresses.
    pub fn held(&self) -> impl Iterator<Item = (&Holder, &Vec<String>)> {
        self.by_holder.iter()
    }

    /// Returns the addresses that this sandbox definitely holds, if any.
    pub fn held_by(&self, holder: &str) -> Option<&[String]> {
        self.by_holder.get(holder).map(Vec::as_slice)
    }

    /// Returns true if it is unknown whether this sandbox holds an address.
    pub fn is_doubtful(&self, holder: &str) -> bool {
        self.doubtful.contains(holder) || (self.doubts_all_others && self.held_by(holder).is_none())
    }

    fn fault(&mut self, fault: String) {
        if self.faults.len() < FAULTS_KEPT {
            self.faults.push(fault);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::AddressBook;

    fn one(address: &str) -> Vec<String> {
        vec![address.to_owned()]
    }

    /// Promise: one address after another holder, one holder twice, and two addresses are no fault.
    #[test]
    fn an_honest_run_has_no_fault() {
        let mut book = AddressBook::default();
        book.record_add("a", &one("10.0.0.1"));
        book.record_add("a", &one("10.0.0.1"));
        book.record_add("b", &one("10.0.0.2"));
        book.record_del_sent("a");
        assert!(book.is_doubtful("a"));
        book.record_add("c", &one("10.0.0.1"));
        book.record_del_done("a");
        assert!(!book.is_doubtful("a"));
        assert_eq!((book.counts().duplicates, book.held().count()), (0, 2));
        assert_eq!(book.held_by("c"), Some(&one("10.0.0.1")[..]));
    }

    /// Promise (negative control): an address given twice, and an answer without one, are counted.
    #[test]
    fn duplicates_are_counted() {
        let mut book = AddressBook::default();
        book.record_add("a", &one("10.0.0.1"));
        book.record_add("b", &one("10.0.0.1"));
        book.record_add("c", &[]);
        assert_eq!(book.counts().duplicates, 2);
        assert!(book.faults()[0].contains("10.0.0.1 is held by a and was given to b"));
        // The DEL of the first does not free what the second holds.
        book.record_del_sent("a");
        book.record_add("d", &one("10.0.0.1"));
        assert_eq!(book.counts().duplicates, 3);
    }

    /// Promise (negative control): a static pod with another address is counted.
    #[test]
    fn statics_are_counted() {
        let mut book = AddressBook::default();
        book.record_static_add("web-0", "a", &one("10.0.0.1"));
        book.record_del_sent("a");
        book.record_static_add("web-0", "b", &one("10.0.0.1"));
        book.record_del_sent("b");
        book.record_static_add("web-0", "c", &one("10.0.0.9"));
        let counts = book.counts();
        assert_eq!((counts.statics_recreated, counts.statics_kept), (2, 1));
    }
}
