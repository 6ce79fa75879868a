//! Creates a claim (a reservation of static addresses) that must exist before an ADD can succeed.
//! There are two cases:
//! - The pod uses one of a claim template's numbered claims (a slot), and the release policy has
//!   deleted that claim.
//! - The pod requests a specific address on a node with ENIs.
//!
//! The node's actor cannot choose the claim's addresses itself, because it does not know which
//! addresses other nodes use.

use super::{AdmissionGate, Requester};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Family};
use berth_domain::choose::{addresses_in_ranges, complete_sets};
use berth_domain::command::{Command, CreateClaim};
use berth_domain::id::{ClaimIdentity, ClaimName};
use berth_domain::outcome::Refusal;
use berth_domain::row::ClaimTemplate;
use berthd_replica::failure::Failure;
use berthd_replica::request::{self, Allocate};
use std::collections::BTreeSet;
use std::net::IpAddr;

impl AdmissionGate {
    /// Creates the claim that an ADD needs. `Ok` means that the caller should retry the ADD. It is
    /// also returned if a concurrent request created the claim first.
    pub(super) async fn create_missing(
        &self,
        claim: &CreateClaim,
        add: &Allocate,
        timeout_ms: u64,
    ) -> Result<(), Failure> {
        let created = self.propose_missing(claim, add, timeout_ms).await;
        let name = claim.name.clone();
        let exists = move |ledger: &Ledger| ledger.claim_named(&name).is_some();
        if created.is_err() && self.reads.read(exists).await? {
            return Ok(());
        }
        created
    }

    async fn propose_missing(
        &self,
        claim: &CreateClaim,
        add: &Allocate,
        timeout_ms: u64,
    ) -> Result<(), Failure> {
        let command = match claim.name.identity {
            ClaimIdentity::Slot { number, .. } => {
                self.slot_claim_command(&claim.name, number).await?
            }
            _ => {
                let named = claim.clone();
                let query = move |ledger: &Ledger| with_other_family(ledger, named);
                Some(Command::CreateClaimForAdd(self.reads.read(query).await??))
            }
        };
        let Some(command) = command else {
            return Ok(());
        };
        let proposal = request::proposal(&add.principal, add.trace_id, None, command);
        match self.propose_cleared(proposal, timeout_ms).await?.result {
            Ok(_) => Ok(()),
            // The requested address is taken. Return `Taken`, so that the caller tries to reclaim
            // the address. If that fails, the caller builds an error message that does not name
            // other tenants.
            Err(Refusal::AddressInUse { address, .. }) if claim.addresses.contains(&address) => {
                Err(Refusal::Taken { address }.into())
            }
            Err(Refusal::AddressInUse { .. }) => Err(Failure::Unavailable {
                reason: format!(
                    "another request took the address for claim {} first; try again",
                    claim.name
                ),
            }),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Returns the command that re-creates the claim for slot `number` of a claim template, or
    /// `None` if the template no longer exists.
    async fn slot_claim_command(
        &self,
        slot: &ClaimName,
        number: u32,
    ) -> Result<Option<Command>, Failure> {
        let name = slot.template();
        let query = move |ledger: &Ledger| ledger.claim_template(&name?).cloned();
        let Some(template) = self.reads.read(query).await? else {
            return Ok(None);
        };
        let own_cooling = self
            .own_cooling(&Requester::Template(template.clone()), &template.ranges)
            .await?;
        let query = move |ledger: &Ledger| choose(ledger, &template, number, &own_cooling);
        match self.reads.read(query).await? {
            None => Err(exhausted(&slot.identity)),
            command => Ok(command),
        }
    }
}

/// Completes a claim on a dual-stack vSwitch. If the pod requested only an IPv4 address, adds a
/// free IPv6 address, and vice versa.
fn with_other_family(ledger: &Ledger, claim: CreateClaim) -> Result<CreateClaim, Refusal> {
    let Some(vswitch) = ledger.vswitch(claim.vswitch) else {
        return Ok(claim);
    };
    let single = |at: &IpAddr| AddressRange {
        first: *at,
        last: *at,
    };
    let ranges = vswitch.ranges_for_claim(&Vec::from_iter(claim.addresses.iter().map(single)));
    let sets = vec![claim.addresses.clone()];
    let addresses = complete_sets(ledger, vswitch, &ranges, &BTreeSet::new(), sets).map_err(|_| Refusal::Invalid {
        field: "claim",
        reason: format!(
            "vSwitch {} has no free address of the other IP family; free one, or name both addresses",
            vswitch.name
        ),
    })?;
    Ok(CreateClaim { addresses, ..claim })
}

/// Returns the command that creates claim `number` of a claim template, with free addresses from
/// the template's list.
///
/// Prefers the address at index `number` in the list, because this claim most likely had that
/// address before.
fn choose(
    ledger: &Ledger,
    template: &ClaimTemplate,
    number: u32,
    own_cooling: &BTreeSet<IpAddr>,
) -> Option<Command> {
    let vswitch = ledger.vswitch(template.vswitch)?;
    let preferred = entries_of_slot(template, number);
    let choose_from = |ranges: &[AddressRange]| {
        let ranges = vswitch.ranges_for_claim(ranges);
        complete_sets(ledger, vswitch, &ranges, own_cooling, vec![Vec::new()]).ok()
    };
    Some(Command::CreateClaim(CreateClaim {
        name: template.name.slot(number),
        vswitch: vswitch.id,
        addresses: choose_from(&preferred).or_else(|| choose_from(&template.ranges))?,
        policy: template.policy,
        security_groups: template.security_groups.clone(),
    }))
}

/// Returns the address at index `number` in the template's list, for each IP family.
pub(super) fn entries_of_slot(template: &ClaimTemplate, number: u32) -> Vec<AddressRange> {
    let entry = |family| {
        addresses_in_ranges(&template.ranges, family)
            .take(number as usize + 1)
            .last()
    };
    let entries = Family::ALL.into_iter().filter_map(entry);
    entries
        .map(|at| AddressRange {
            first: at,
            last: at,
        })
        .collect()
}

/// Returns the error for a claim that cannot be re-created because its claim template has no free
/// address left. The message appears in the pod's events, so it must not name other tenants.
fn exhausted(slot: &ClaimIdentity) -> Failure {
    Failure::Refused(Refusal::Invalid {
        field: "claim",
        reason: format!(
            "slot {slot} has released its address, and no address in its claim template's list is available now; add one to the list, or \
             find their holders with `berthctl whohas`"
        ),
    })
}
