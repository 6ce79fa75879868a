//! Moves or ends a claim just before a new pod starts with it, and chooses next addresses.
//!
//! The node's actor decides that the claim must change. It cannot choose the addresses itself,
//! because it does not know which addresses other nodes use.

use super::AdmissionGate;
use crate::dispatch::PROPOSE_TIMEOUT_MS;
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::choose::{complete_sets, former_set};
use berth_domain::command::{Command, Proposal, SetNextAddress};
use berth_domain::id::Reason;
use berth_domain::outcome::Refusal;
use berthd_replica::failure::Failure;
use berthd_replica::request::{self, Allocate};
use std::collections::BTreeSet;

impl AdmissionGate {
    /// Proposes the command that an ADD needs for its claim. `Ok` means that the caller should
    /// retry the ADD.
    pub(super) async fn change_claim(
        &self,
        command: Command,
        add: &Allocate,
    ) -> Result<(), Failure> {
        let reason = match &command {
            Command::SetNextAddress(_) => {
                "the pod's annotation asks for another vSwitch or address"
            }
            Command::TakeNextAddress(_) => "a new pod takes the claim's next address",
            _ => "the claim was deleted, or the pod's annotation names another address",
        };
        let mut proposal = request::proposal(&add.principal, add.trace_id, None, command);
        proposal.reason = Reason::new(reason).unwrap_or(proposal.reason);
        let limits = add
            .definition
            .iter()
            .filter_map(|definition| definition.limits());
        let limits = limits.flat_map(|ranges| ranges.to_vec()).collect();
        match self.propose_claim_change(proposal, limits).await {
            // The actor's view was outdated, and the claim is gone by now.
            Err(Failure::Refused(Refusal::NotFound { what: "claim", .. })) => Ok(()),
            // Return `Taken`, so that the caller builds a message that names no other tenant.
            Err(Failure::Refused(Refusal::AddressInUse { address, .. })) => {
                Err(Refusal::Taken { address }.into())
            }
            result => result,
        }
    }

    /// Proposes a command that changes a claim. If the command sets an incomplete next address,
    /// this first chooses the missing addresses, from `limits` unless that is empty.
    pub(crate) async fn propose_claim_change(
        &self,
        mut proposal: Proposal,
        limits: Vec<AddressRange>,
    ) -> Result<(), Failure> {
        if let Command::SetNextAddress(set) = &mut proposal.command {
            let incomplete = set.clone();
            let query = move |ledger: &Ledger| complete(ledger, incomplete, limits);
            *set = self.reads.read(query).await??;
        }
        self.propose_requested(proposal, PROPOSE_TIMEOUT_MS)
            .await?
            .result?;
        Ok(())
    }
}

/// Adds an address of each IP family that the command's next address lacks. If the command names no
/// address, this prefers the addresses that the claim had in that vSwitch before, so that rolling a
/// workload back restores them.
fn complete(
    ledger: &Ledger,
    mut set: SetNextAddress,
    mut limits: Vec<AddressRange>,
) -> Result<SetNextAddress, Refusal> {
    let Some((next, claim)) = set.next.as_mut().zip(ledger.claim(set.claim)) else {
        return Ok(set);
    };
    let Some(vswitch) = ledger.vswitch(next.vswitch) else {
        return Ok(set);
    };
    limits.retain(|range| vswitch.contains(range.first));
    if next.addresses.is_empty()
        && let Some((_, former)) = former_set(ledger, &claim.name, &[vswitch.id], &limits)
    {
        next.addresses = former;
    }
    let sets = vec![next.addresses.clone()];
    let limits = vswitch.ranges_for_claim(&limits);
    let chosen = complete_sets(ledger, vswitch, &limits, &BTreeSet::new(), sets);
    next.addresses = chosen.map_err(|_| Refusal::Invalid {
        field: "vswitch",
        reason: format!(
            "claim {} cannot move to vSwitch {}, which has no free address; enlarge that vSwitch, or revert the pod's annotation",
            claim.name, vswitch.name
        ),
    })?;
    Ok(set)
}
