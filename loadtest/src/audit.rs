//! After a load test, compares the tester's own record of addresses with the server's list of
//! allocations.

use std::collections::{HashMap, HashSet};

use berth_client::Client;
use berth_proto::v1::ListAllocationsRequest;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::book::AddressBook;
use crate::setup;

/// The result of comparing the tester's record with the server's allocations. All counts except
/// `compared` and `doubtful` must be 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Audit {
    /// The number of allocations that the tester knows must exist.
    pub compared: u64,
    /// The number of expected allocations that the server does not list, or lists with different
    /// addresses.
    pub lost: u64,
    /// The number of allocations that the server still lists although their DEL succeeded.
    pub left_over: u64,
    /// The number of duplicate addresses in the server's list.
    pub listed_twice: u64,
    /// The number of listed allocations whose ADD or DEL got no answer. These are allowed to exist
    /// or not.
    pub doubtful: u64,
    /// Descriptions of the first few errors that were found.
    pub faults: Vec<String>,
    /// The error if the server's list could not be read. Nothing was compared in that case.
    pub error: Option<String>,
}

/// One allocation in the server's list.
#[derive(Clone, Debug)]
pub struct ListedAllocation {
    /// The container id of the allocation's sandbox.
    pub container_id: String,
    pub addresses: Vec<String>,
}

/// The number of allocations to request per page.
const PAGE_SIZE: u32 = 500;
/// The most error descriptions to keep. Further ones would add no information.
const FAULTS_KEPT: usize = 20;

/// Lists this run's allocations from the leader. They are recognized by `run_prefix` at the start
/// of their container id.
pub async fn list(client: &Client, run_prefix: &str) -> Result<Vec<ListedAllocation>, Error> {
    let mut listed = Vec::new();
    let request = ListAllocationsRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    let failed = |source| setup::failed("list allocations", source);
    let mut pages = client.pages(request);
    while let Some(page) = pages.next().await.map_err(failed)? {
        let ours = page.allocations.into_iter().filter_map(|allocation| {
            let key = allocation.attachment?;
            let is_ours = key.container_id.starts_with(run_prefix);
            is_ours.then_some(ListedAllocation {
                container_id: key.container_id,
                addresses: allocation.addresses,
            })
        });
        listed.extend(ours);
    }
    Ok(listed)
}

/// Compares the tester's record with the server's list of allocations.
pub fn compare(book: &AddressBook, listed: &[ListedAllocation]) -> Audit {
    let mut audit = Audit::default();
    let mut seen = HashSet::new();
    let mut by_holder = HashMap::new();
    for line in listed {
        for address in &line.addresses {
            if !seen.insert(address) {
                audit.listed_twice += 1;
                audit.fault(format!("{address} is listed twice by the server"));
            }
        }
        by_holder.insert(&line.container_id, &line.addresses);
        let holder = &line.container_id;
        if book.is_doubtful(holder) {
            audit.doubtful += 1;
        } else if book.held_by(holder).is_none() {
            audit.left_over += 1;
            audit.fault(format!("{holder} was released and is still listed"));
        }
    }
    for (holder, addresses) in book.held() {
        audit.compared += 1;
        match by_holder.get(holder) {
            Some(listed) if *listed == addresses => {}
            Some(listed) => {
                audit.lost += 1;
                audit.fault(format!(
                    "{holder} was given {addresses:?} and is listed with {listed:?}"
                ));
            }
            None => {
                audit.lost += 1;
                audit.fault(format!(
                    "{holder} was given {addresses:?} and is not listed"
                ));
            }
        }
    }
    audit
}

// === impl Audit ===

impl Audit {
    /// Returns true if no allocation is lost, left over or listed twice.
    pub fn passed(&self) -> bool {
        self.lost + self.left_over + self.listed_twice == 0
    }

    fn fault(&mut self, fault: String) {
        if self.faults.len() < FAULTS_KEPT {
            self.faults.push(fault);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Audit, ListedAllocation, compare};
    use crate::book::AddressBook;

    fn line(container_id: &str, address: &str) -> ListedAllocation {
        ListedAllocation {
            container_id: container_id.to_owned(),
            addresses: vec![address.to_owned()],
        }
    }

    fn book() -> AddressBook {
        let mut book = AddressBook::default();
        book.record_add("a", &["10.0.0.1".to_owned()]);
        book.record_add("b", &["10.0.0.2".to_owned()]);
        book.record_add("c", &["10.0.0.3".to_owned()]);
        book.record_del_sent("c");
        book.record_del_done("c");
        book.mark_doubtful("d");
        book
    }

    /// Promise: a list that agrees holds; what is doubtful may be on it.
    #[test]
    fn agreement_holds() {
        let listed = [
            line("b", "10.0.0.2"),
            line("a", "10.0.0.1"),
            line("d", "10.0.0.4"),
        ];
        let audit = compare(&book(), &listed);
        assert!(audit.passed(), "{audit:?}");
        assert_eq!((audit.compared, audit.doubtful), (2, 1));
    }

    /// Promise (negative control): each kind of fault is counted.
    #[test]
    fn faults_are_counted() {
        let missing = compare(&book(), &[line("a", "10.0.0.1")]);
        let moved = compare(&book(), &[line("a", "10.0.0.1"), line("b", "10.0.0.9")]);
        assert_eq!((missing.lost, moved.lost), (1, 1));
        let all = [line("a", "10.0.0.1"), line("b", "10.0.0.2")];
        let left = compare(&book(), &[&all[..], &[line("c", "10.0.0.3")]].concat());
        let twice = compare(&book(), &[&all[..], &[line("d", "10.0.0.1")]].concat());
        assert_eq!((left.left_over, twice.listed_twice), (1, 1));
        let holds = [missing, moved, left, twice].iter().any(Audit::passed);
        assert!(!holds);
    }
}
