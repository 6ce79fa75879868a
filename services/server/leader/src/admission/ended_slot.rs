//! Gives a slot that its policy has ended an address of its template's list again, when a pod needs it.
//!
//! The node's actor cannot choose one, because it knows no other node's addresses.

use super::{AdmissionGate, Requester};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Family};
use berth_domain::choose::{complete_sets, listed};
use berth_domain::command::{Command, CreateClaim};
use berth_domain::id::{ClaimIdentity, ClaimTemplateName};
use berth_domain::outcome::Refusal;
use berth_domain::row::ClaimTemplate;
use berthd_allocator::claims::ENDED_SLOT;
use berthd_replica::failure::Failure;
use berthd_replica::request::{self, Allocate};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The slot that an ADD has failed for, such as "web#2".
pub(super) fn of(failure: &Failure) -> Option<&str> {
    match failure {
        Failure::Refused(Refusal::NotFound {
            what: ENDED_SLOT,
            name,
        }) => Some(name),
        Failure::Interface { why, .. } => of(why),
        _ => None,
    }
}

impl AdmissionGate {
    /// Succeeds if the ADD is worth another try, also when somebody else was faster.
    pub(super) async fn refill(
        &self,
        slot: &str,
        add: &Allocate,
        timeout_ms: u64,
    ) -> Result<(), Failure> {
        let Ok(ClaimIdentity::Slot { template, number }) = ClaimIdentity::parse(slot) else {
            return Err(exhausted(slot));
        };
        let name = ClaimTemplateName {
            cluster: add.key.cluster.clone(),
            namespace: add.pod.namespace.clone(),
            name: template,
        };
        let look = move |ledger: &Ledger| ledger.claim_template(&name).cloned();
        let Some(template) = self.reads.read(look).await? else {
            return Ok(());
        };
        let own_cooling = self
            .own_cooling(&Requester::Template(template.clone()), &template.ranges)
            .await?;
        let name = template.name.slot(number);
        let has_claim = move |ledger: &Ledger| ledger.claim_named(&name).is_some();
        let look = move |ledger: &Ledger| choose(ledger, &template, number, &own_cooling);
        let failure = match self.reads.read(look).await? {
            None => exhausted(slot),
            Some(command) => {
                let proposal = request::proposal(&add.principal, add.trace_id, None, command);
                match self.propose_cleared(proposal, timeout_ms).await?.result {
                    Ok(_) => return Ok(()),
                    Err(Refusal::AddressInUse { .. }) => Failure::Unavailable {
                        reason: format!(
                            "another request took the address for slot {slot} first; try again"
                        ),
                    },
                    Err(refusal) => refusal.into(),
                }
            }
        };
        if self.reads.read(has_claim).await? {
            Ok(())
        } else {
            Err(failure)
        }
    }
}

/// Prefers the address at the slot's place in the list, which it most likely had before.
fn choose(
    ledger: &Ledger,
    template: &ClaimTemplate,
    number: u32,
    own_cooling: &BTreeSet<IpAddr>,
) -> Option<Command> {
    let vswitch = ledger.vswitch(template.vswitch)?;
    let at_its_place: Vec<_> = Family::ALL
        .into_iter()
        .filter_map(|family| {
            listed(&template.ranges, family)
                .take(number as usize + 1)
                .last()
        })
        .map(|at| AddressRange {
            first: at,
            last: at,
        })
        .collect();
    let out_of = |ranges: &[AddressRange]| {
        complete_sets(ledger, vswitch, ranges, own_cooling, vec![Vec::new()]).ok()
    };
    Some(Command::CreateClaim(CreateClaim {
        name: template.name.slot(number),
        vswitch: vswitch.id,
        addresses: out_of(&at_its_place).or_else(|| out_of(&template.ranges))?,
        policy: template.policy,
        security_groups: template.security_groups.clone(),
    }))
}

/// The pod's event shows this, so it names no other tenant.
fn exhausted(slot: &str) -> Failure {
    Failure::Refused(Refusal::Invalid {
        field: "claim",
        reason: format!(
            "slot {slot} has released its address, and no address in its claim template's list is available now; add one to the list, or \
             find their holders with `berthctl whohas`"
        ),
    })
}
