//! Checks the address with which each pod starts. The oracle uses only the users' declarations and
//! the addresses of earlier pods, and never reads the ledger.

use super::kubernetes::Pod;
use super::plan::Declaration;
use super::workload::Workload;
use crate::world::Violation;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Default)]
pub struct Oracle {
    /// The promise to each workload, by the workload's number.
    promises: BTreeMap<usize, Promise>,
    pub static_starts: u64,
    pub ordinary_starts: u64,
}

struct Promise {
    workload: Workload,
    /// The addresses that the workload names, or that its pods have had.
    addresses: BTreeSet<IpAddr>,
    /// The address of each ordinal of a StatefulSet, as far as it is known.
    by_ordinal: BTreeMap<usize, IpAddr>,
}

impl Oracle {
    /// Records a workload's declaration, which holds for the rest of the run.
    pub fn declare(&mut self, workload: &Workload) {
        let named = workload.addresses.iter().copied();
        let listed = named
            .clone()
            .filter(|_| workload.declaration == Declaration::List);
        let promise = Promise {
            workload: workload.clone(),
            addresses: named.collect(),
            by_ordinal: listed.enumerate().collect(),
        };
        self.promises.insert(workload.number, promise);
    }

    /// Returns the workload to which this address is promised.
    pub fn owner_of(&self, address: IpAddr) -> Option<&Workload> {
        let mut promises = self.promises.values();
        let promise = promises.find(|promise| promise.addresses.contains(&address))?;
        Some(&promise.workload)
    }

    /// Checks the address with which a pod has started.
    pub fn check_start(&mut self, pod: &Pod, address: IpAddr) -> Result<(), Violation> {
        let name = &pod.name;
        if let Some(owner) = self.owner_of(address).filter(|owner| !owner.owns(pod)) {
            let owner = &owner.name;
            let text = format!("pod {name} starts with {address}, which belongs to {owner}");
            return Err(Violation::new("S2", text));
        }
        let Some(replica) = pod.replica else {
            self.ordinary_starts += 1;
            return Ok(());
        };
        self.static_starts += 1;
        let promise = self.promises.get_mut(&replica.workload);
        let promise = promise.expect("a workload is declared before it has pods");
        promise.check(replica.ordinal, address).map_err(|wanted| {
            let text = format!("pod {name} starts with {address} in place of {wanted}");
            Violation::new("S1", text)
        })
    }
}

impl Promise {
    /// Checks and records the address of one of the workload's pods. If the address is wrong,
    /// returns a description of the right one.
    fn check(&mut self, ordinal: Option<usize>, address: IpAddr) -> Result<(), String> {
        let subnet = self.workload.subnet();
        if !subnet.contains(address) {
            return Err(format!("an address of vSwitch {}", subnet.name()));
        }
        if let Some(ordinal) = ordinal {
            let own = *self.by_ordinal.entry(ordinal).or_insert(address);
            if own != address {
                return Err(own.to_string());
            }
        }
        if self.addresses.len() == self.workload.size && !self.addresses.contains(&address) {
            return Err(format!("one of {:?}", self.addresses));
        }
        self.addresses.insert(address);
        Ok(())
    }
}
