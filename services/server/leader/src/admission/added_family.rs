//! Handles a single-stack claim whose vSwitch has become dual-stack. Gives the claim an address of
//! the added IP family, just before the claim's next pod starts.

use super::AdmissionGate;
use super::missing_claim::entries_of_slot;
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::choose::complete_sets;
use berth_domain::command::{Command, CreateClaim, MoveClaim};
use berth_domain::id::{ClaimIdentity, Reason};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, ClaimState, VSwitch};
use berthd_replica::failure::Failure;
use berthd_replica::request::{self, Allocate};
use std::collections::BTreeSet;

const REASON: &str = "the claim's vSwitch has gained an IP family";

impl AdmissionGate {
    /// Adds an address of the missing IP family to the claim named `wanted.name`.
    /// `wanted.addresses` contains the claim's existing address. If the pod requests a specific new
    /// address, it contains that address too.
    ///
    /// Returns true if the caller should retry the CNI ADD, and false if the claim does not exist.
    pub(super) async fn complete_claim(
        &self,
        wanted: &CreateClaim,
        adds: &[Allocate],
        timeout_ms: u64,
    ) -> Result<bool, Failure> {
        let definitions = adds.iter().filter_map(|add| add.definition.as_ref());
        let limits = definitions.filter_map(|definition| definition.limits());
        let limits: Vec<AddressRange> = limits.flat_map(|ranges| ranges.to_vec()).collect();
        let asked = wanted.clone();
        let query = move |ledger: &Ledger| {
            let claim = ledger.claim_named(&asked.name)?;
            Some(completion(ledger, claim, &asked, limits))
        };
        let Some(command) = self.reads.read(query).await? else {
            return Ok(false);
        };
        let Some((command, add)) = command?.zip(adds.first()) else {
            return Ok(true);
        };
        let mut proposal = request::proposal(&add.principal, add.trace_id, None, command);
        proposal.reason = Reason::new(REASON).unwrap_or(proposal.reason);
        match self.propose_cleared(proposal, timeout_ms).await?.result {
            // The requested address is in use. Return `Taken` instead of `AddressInUse`, so that
            // the error message does not reveal another tenant's name.
            Err(Refusal::AddressInUse { address, .. }) if wanted.addresses.contains(&address) => {
                Err(Refusal::Taken { address }.into())
            }
            // If a concurrent request took the chosen address first, the retry chooses another.
            Ok(_) | Err(Refusal::AddressInUse { .. }) => Ok(true),
            Err(refusal) => Err(refusal.into()),
        }
    }
}

/// Returns the command that gives the claim an address of its missing IP family. Returns `None` if
/// the claim already has such an address by now, or if a pod is using the claim.
///
/// If the claim's template lists addresses of that family, the new address comes from that list.
/// Otherwise it comes from `limits`, which holds the address ranges of the pod's networks.
fn completion(
    ledger: &Ledger,
    claim: &Claim,
    wanted: &CreateClaim,
    mut limits: Vec<AddressRange>,
) -> Result<Option<Command>, Refusal> {
    let is_due = |row: &VSwitch| {
        row.is_missing_added_family(&claim.addresses)
            && wanted.addresses.contains(&claim.addresses[0])
            && matches!(claim.state, ClaimState::Held { .. })
    };
    let Some(vswitch) = ledger.vswitch(claim.vswitch).filter(|row| is_due(row)) else {
        return Ok(None);
    };
    let is_added = |range: &AddressRange| range.first.is_ipv4() != claim.addresses[0].is_ipv4();
    let template = claim.name.template();
    let template = template.and_then(|name| ledger.claim_template(&name));
    let mut preferred = None;
    match (template, &claim.name.identity) {
        (Some(template), ClaimIdentity::Slot { number, .. })
            if template.ranges.iter().any(is_added) =>
        {
            limits.clone_from(&template.ranges);
            // A template's claims are numbered, and claim N should get the Nth address in the
            // template's list. Pods restart in any order, so the next free address could be a
            // different one. Therefore try the Nth address first.
            preferred = Some(entries_of_slot(template, *number));
        }
        _ => limits.retain(|range| vswitch.contains(range.first)),
    }
    let choose_from = |ranges: &[AddressRange]| {
        let sets = vec![wanted.addresses.clone()];
        complete_sets(ledger, vswitch, ranges, &BTreeSet::new(), sets)
    };
    let addresses = preferred.and_then(|ranges| choose_from(&ranges).ok());
    let addresses = addresses.map_or_else(|| choose_from(&limits), Ok);
    let addresses = addresses.map_err(|_| Refusal::Invalid {
        field: "claim",
        reason: format!(
            "{} needs an address of the IP family that was added to vSwitch {}, but none is free; enlarge that CIDR, or the list of the \
             claim's template or network",
            claim.name, vswitch.name
        ),
    })?;
    Ok(Some(Command::MoveClaim(MoveClaim {
        claim: claim.id,
        vswitch: vswitch.id,
        addresses,
    })))
}
