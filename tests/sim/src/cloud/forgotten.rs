//! What only a person can decide after a recovery has lost claims. Nobody does here, so Berth must report it and keep it.

use super::Cloud;
use super::truth::is_orphan;
use crate::world::Violation;
use berth_cloud::conductor::TAG_JOB;
use berth_cloud::eni::EniStatus;
use berth_cloud_sim::eni::Eni;
use berth_domain::Ledger;
use berth_domain::row::AddressState;
use berthd_allocator::cloud::compare::{Audit, compare};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Default)]
pub(super) struct Forgotten {
    /// The jobs of the ENIs that there were, or were about to be, when servers were lost without their copy.
    jobs: BTreeSet<String>,
    /// The ENIs that there were then. Berth may replace their job tags.
    enis: BTreeSet<String>,
    /// The lost claims' addresses on detached ENIs, each with its ENI.
    addresses: BTreeMap<IpAddr, String>,
    /// The addresses on our ENIs that no vSwitch could hand out at the last check.
    outside: Vec<IpAddr>,
}

fn is_outside(ledger: &Ledger, address: IpAddr) -> bool {
    ledger
        .vswitch_containing(address)
        .is_none_or(|row| row.excludes(address))
}

impl Cloud {
    /// Notes what the servers forget when they go on with an older ledger.
    pub fn forget(&mut self, lost: &Ledger, older: &Ledger) {
        let jobs = self
            .simulator
            .enis()
            .filter_map(|eni| eni.tags.get(TAG_JOB).cloned());
        self.forgotten.jobs.extend(jobs);
        let ids = self.simulator.enis().map(|eni| eni.id.clone());
        self.forgotten.enis.extend(ids);
        self.forgotten
            .jobs
            .extend(lost.jobs().map(|job| job.id.to_string()));
        for eni in self
            .simulator
            .enis()
            .filter(|eni| eni.status == EniStatus::Available)
        {
            for at in eni.addresses() {
                if matches!(
                    lost.address_state(at),
                    Some(AddressState::Held { on: Some(_), .. })
                ) {
                    self.forgotten.addresses.insert(at, eni.id.clone());
                }
            }
        }
        // No ledger can suspect an address that it has on that very ENI.
        self.forgotten.addresses.retain(|at, id| {
            let state = older.address_state(*at);
            let eni = older
                .holder(*at)
                .and_then(|pod| pod.eni.as_ref())
                .or_else(|| Some(state.as_ref()?.on_eni()?.1));
            older.claim_with(*at).is_none() && eni.is_none_or(|eni| eni.as_str() != id)
        });
    }

    /// E10: a lost claim's address stays on its detached ENI, until a claim has it again.
    pub(super) fn keeps_lost_claims(&mut self, ledger: &Ledger) -> Result<(), Violation> {
        let is_claimed = |at: &IpAddr, _: &mut String| ledger.claim_with(*at).is_some();
        // The next audit finds the ENI of a claim that was made again.
        self.is_ahead |= self.forgotten.addresses.extract_if(.., is_claimed).count() > 0;
        for (at, id) in &self.forgotten.addresses {
            if !self
                .simulator
                .enis()
                .any(|eni| eni.id == *id && eni.addresses().contains(at))
            {
                return Err(Violation::new(
                    "E10",
                    format!("{at} of a lost claim has left {id}"),
                ));
            }
        }
        Ok(())
    }

    /// Whether a vSwitch has just been created or widened over a lost cluster's addresses. The ledger then has to catch up again.
    pub(super) fn has_uncovered(&mut self, ledger: &Ledger) -> bool {
        if self.forgotten.jobs.is_empty() {
            return false;
        }
        let all = self.truth().into_values().flat_map(Eni::addresses);
        let outside = all.filter(|at| is_outside(ledger, *at)).collect();
        let before = std::mem::replace(&mut self.forgotten.outside, outside);
        before.iter().any(|at| !is_outside(ledger, *at))
    }

    /// Whether this address waits for a person: it is on an ENI from before a loss, and Berth gives it to nobody.
    pub(super) fn is_undecided(&self, ledger: &Ledger, eni: &Eni, address: IpAddr) -> bool {
        let is_withheld = ledger.address_state(address) == Some(AddressState::Foreign)
            || is_outside(ledger, address);
        let job = eni.tags.get(TAG_JOB);
        is_withheld
            && (self.forgotten.enis.contains(&eni.id)
                || job.is_some_and(|job| self.forgotten.jobs.contains(job)))
    }

    /// All such addresses in the ledger's vSwitches, each with its ENI.
    pub fn undecided(&self, ledger: &Ledger) -> Vec<(&Eni, IpAddr)> {
        let enis = self.truth().into_values();
        enis.filter(|eni| ledger.vswitch_containing(eni.primary.into()).is_some())
            .flat_map(|eni| eni.addresses().into_iter().map(move |at| (eni, at)))
            .filter(|(eni, at)| self.is_undecided(ledger, eni, *at))
            .collect()
    }

    /// E10: `berthctl check --cloud` lists each such address, or its whole ENI.
    pub fn reports_undecided(&self, ledger: &Ledger, audit: &Audit) -> Result<(), Violation> {
        for (eni, at) in self.undecided(ledger) {
            let address = (!is_orphan(ledger, eni)).then_some(at);
            if !compare(ledger, audit)
                .iter()
                .any(|found| found.eni == eni.id && found.address == address)
            {
                return Err(Violation::new(
                    "E10",
                    format!("the unknown {at} on {} is not reported", eni.id),
                ));
            }
        }
        Ok(())
    }
}
