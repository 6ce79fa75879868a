//! What has to be so at every moment, whatever was lost or is late.

use super::Cloud;
use crate::world::Violation;
use berth_cloud::conductor::{TAG_CLUSTER, TAG_JOB};
use berth_cloud::eni::EniStatus;
use berth_cloud_sim::eni::Eni;
use berth_domain::Ledger;
use berth_domain::id::{EniId, JobId};
use berth_domain::row::AddressState;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

// === impl Cloud ===

impl Cloud {
    /// After a loss of the servers the rules hold again from the first moment in which they all do. A run does not end before that.
    pub fn check(&mut self, ledger: &Ledger) -> Result<(), Violation> {
        self.keeps_lost_claims(ledger)?;
        self.is_ahead |= self.has_uncovered(ledger);
        let compared = self.compare(ledger);
        self.is_ahead = self.is_ahead
            && (compared.is_err() || ledger.is_recovering() || !self.is_mirrored(ledger));
        if self.is_ahead { Ok(()) } else { compared }
    }

    /// Whether the ledger has the same addresses on each ENI as the cloud, in whatever state.
    fn is_mirrored(&self, ledger: &Ledger) -> bool {
        let truth = self.truth();
        ledger.enis().all(|row| {
            let there = row.id.as_ref().and_then(|id| truth.get(id.as_str()));
            there.is_some_and(|eni| {
                BTreeSet::from_iter(addresses(eni))
                    .into_iter()
                    .filter(|at| !self.is_undecided(ledger, eni, *at))
                    .eq(ledger.addresses_on(row))
            })
        })
    }

    /// E4: an address that is granted or warm is on its ENI in the cloud, and that on a machine. E5: one that is free, or was never used, is on none of
    /// ours. E6: each of our ENIs is in a row, or a job is making it. E7: see [`claims_are_on_known_enis`]. And the cloud broke none of its own
    /// quotas. What waits for a person is judged by E10.
    pub fn compare(&self, ledger: &Ledger) -> Result<(), Violation> {
        if let Some(text) = self.simulator.check().into_iter().next() {
            return Err(Violation::new("E4", format!("the cloud: {text}")));
        }
        let truth = self.truth();
        claims_are_on_known_enis(ledger, &truth)?;
        granted(ledger, &truth)?;
        for (id, eni) in &truth {
            let mut decided = addresses(eni)
                .filter(|at| !self.is_undecided(ledger, eni, *at))
                .peekable();
            let needs_row = decided.peek().is_some();
            for address in decided {
                let state = ledger.address_state(address);
                let is_nowhere = matches!(state, Some(AddressState::Held { on: None, .. }));
                if is_nowhere || matches!(state, None | Some(AddressState::Free { .. })) {
                    let text = format!("{address} is free, and on {id}");
                    return Err(Violation::new("E5", text));
                }
            }
            if needs_row && is_orphan(ledger, eni) {
                let text = format!("{id} is in no row, and no job makes it");
                return Err(Violation::new("E6", text));
            }
        }
        Ok(())
    }

    /// E8: once the troubles are over, each claim's address is on one of our ENIs.
    pub fn holds_claims(&self, ledger: &Ledger) -> Result<(), Violation> {
        let held: BTreeSet<IpAddr> = self.truth().into_values().flat_map(addresses).collect();
        let mut claims = ledger.claims();
        match claims.find(|claim| claim.addresses.iter().any(|at| !held.contains(at))) {
            None => Ok(()),
            Some(claim) => {
                let text = format!("{claim:?} is on no ENI");
                Err(Violation::new("E8", text))
            }
        }
    }

    /// Our ENIs, by the cloud's name.
    pub(super) fn truth(&self) -> BTreeMap<String, &Eni> {
        let ours = self.simulator.enis();
        let ours = ours.filter(|eni| eni.tags.contains_key(TAG_CLUSTER));
        ours.map(|eni| (eni.id.clone(), eni)).collect()
    }
}

pub(super) fn is_orphan(ledger: &Ledger, eni: &Eni) -> bool {
    let job = eni.tags.get(TAG_JOB).and_then(|text| text.parse().ok());
    job.is_none_or(|job| ledger.job(JobId(job)).is_none())
        && ledger
            .enis()
            .all(|row| row.id.as_ref().map(EniId::as_str) != Some(&eni.id))
}

/// E7: if one of our ENIs has a claim's address, the ledger knows that ENI and has the address on it, or a job is moving the address.
fn claims_are_on_known_enis(
    ledger: &Ledger,
    truth: &BTreeMap<String, &Eni>,
) -> Result<(), Violation> {
    for (id, eni) in truth {
        for at in addresses(eni) {
            let Some(claim) = ledger.claim_with(at) else {
                continue;
            };
            let is_moving = ledger.jobs().any(|job| job.addresses.contains(&at));
            let row = ledger
                .enis()
                .find(|row| row.id.as_ref().is_some_and(|known| known.as_str() == id));
            if !is_moving && !row.is_some_and(|row| ledger.addresses_on(row).contains(&at)) {
                let text = format!(
                    "{at} of claim {} is on {id}, and the ledger does not know that",
                    claim.name
                );
                return Err(Violation::new("E7", text));
            }
        }
    }
    Ok(())
}

fn granted(ledger: &Ledger, truth: &BTreeMap<String, &Eni>) -> Result<(), Violation> {
    let sets: BTreeMap<&String, BTreeSet<IpAddr>> = truth
        .iter()
        .map(|(id, eni)| (id, addresses(eni).collect()))
        .collect();
    let is_on = |eni: Option<&EniId>, at: &IpAddr| {
        let id = eni.map(ToString::to_string);
        let set = id.as_ref().and_then(|id| sets.get(id));
        let there = id.as_ref().and_then(|id| truth.get(id));
        let is_attached = there.is_some_and(|eni| eni.status == EniStatus::InUse);
        is_attached && set.is_some_and(|set| set.contains(at))
    };
    for node in ledger.nodes() {
        for (at, state) in ledger.node_unbound_addresses(node.id) {
            let eni = match state {
                AddressState::Idle { eni, .. } | AddressState::Lent { eni, .. } => eni,
                AddressState::Held { on, .. } => on.map(|on| on.eni),
                _ => continue,
            };
            if !is_on(eni.as_ref(), &at) {
                let text = format!("{at} is warm or held on {eni:?}, and not there");
                return Err(Violation::new("E4", text));
            }
        }
        for allocation in ledger.node_allocations(node.id) {
            let missing = |at: &&IpAddr| !is_on(allocation.eni.as_ref(), at);
            if let Some(at) = allocation.addresses.iter().find(missing) {
                let (key, eni) = (&allocation.key, &allocation.eni);
                let text = format!("{at} of {key} is not on {eni:?}");
                return Err(Violation::new("E4", text));
            }
        }
    }
    Ok(())
}

fn addresses(eni: &Eni) -> impl Iterator<Item = IpAddr> {
    eni.addresses().into_iter()
}

/// Nodes' ENIs and jobs, as the ledger has them, for a run that does not settle.
pub fn in_words(ledger: &Ledger) -> String {
    let jobs = ledger.jobs().map(|job| {
        let (work, step) = (job.work.name(), job.step.name());
        format!(
            "job {} of {}: {work} at {step}, attempt {}, {:?}, doubt until {:?}, {:?}",
            job.id, job.node, job.attempt, job.trouble, job.doubt_until_ms, job.addresses
        )
    });
    let enis = ledger.enis().map(|eni| {
        let on_it = ledger.addresses_on(eni).into_iter();
        let on_it = on_it.map(|at| format!("{at} {:?}", ledger.address_state(at)));
        let on_it: Vec<String> = on_it.collect();
        format!(
            "ENI {} of {} {:?}: {}",
            eni.number,
            eni.node,
            eni.state,
            on_it.join(", ")
        )
    });
    let all: Vec<String> = enis.chain(jobs).collect();
    format!("at {} ms: {}", ledger.ledger_time_ms(), all.join("; "))
}
