//! Handles the admin call that gives a claim other addresses, at once or with its next pod.

use super::super::chosen::{self, RequestedAddresses};
use super::super::{AdminService, give_way, pool};
use super::change::{find_after_change, id_of};
use super::{leaves_a_choice, missing, place};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Family};
use berth_domain::choose::{are_within, former_set};
use berth_domain::command::{Command, MoveClaim, SetNextAddress};
use berth_domain::id::{ClaimId, ClaimName, VSwitchId, VSwitchName};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, ClaimState, MoveSource, NextAddress, VSwitch};
use berth_domain::version::V13;
use berth_proto::v1;
use berthd_api::grpc::authorisation::Role;
use berthd_api::grpc::decode::{self, name};
use berthd_api::grpc::principal::Caller;
use berthd_facts::Lookup;
use berthd_leader::Requester;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// A decoded request to move a claim.
struct Relocation {
    id: ClaimId,
    name: ClaimName,
    vswitches: Vec<VSwitchName>,
    named: RequestedAddresses,
    source: MoveSource,
    is_by_operator: bool,
    /// The UID of the pod that is named like the claim, if Kubernetes has such a pod.
    pod_uid: Option<String>,
}

/// Gives a claim other addresses. While its pod exists, they become the claim's next address.
///
/// This also extends a single-stack claim whose vSwitch has become dual-stack. If the request names
/// that same vSwitch, the claim can keep its address and gain one of the other IP family.
pub(crate) async fn relocate(
    service: &AdminService,
    caller: &Caller,
    request: v1::MoveClaimRequest,
) -> Result<v1::Claim, Failure> {
    let change = decode::change(request.change)?;
    let claim = decode::claim_name("name", &request.name)?;
    let mut vswitches = vec![name("vswitch", &request.vswitch, VSwitchName::new)?];
    vswitches.extend(pool::names("other_vswitches", &request.other_vswitches)?);
    let ranges = decode::ranges("addresses", &request.addresses)?;
    let id = id_of(service, &claim).await?;
    give_way::make_way_for_move(service, caller, &change, &claim, &ranges).await?;
    let named = service
        .requested_addresses(Requester::Claim(claim.clone()), ranges)
        .await?;
    let pod_uid = match service.backend.reads.facts().pod_of_claim(&claim) {
        Some(Lookup::Known(fact, _)) => Some(fact.uid.to_string()),
        _ => None,
    };
    let relocation = Relocation {
        id,
        name: claim.clone(),
        vswitches,
        named,
        source: if request.is_declared {
            MoveSource::Object
        } else {
            MoveSource::Command
        },
        is_by_operator: caller.role == Role::Operator,
        pod_uid,
    };
    let choose = move |ledger: &Ledger| relocation.command(ledger);
    service.propose_chosen(caller, change, choose).await?;
    find_after_change(service, caller, claim).await
}

impl Relocation {
    fn command(&self, ledger: &Ledger) -> Result<Command, Refusal> {
        let claim = ledger.claim(self.id).ok_or_else(|| missing(&self.name))?;
        let ids = pool::ids(ledger, &self.vswitches)?;
        let ranges = &self.named.ranges;
        let is_declared = self.source == MoveSource::Object;
        let fits = |vswitch: VSwitchId, addresses: &[IpAddr]| {
            ids.contains(&vswitch) && are_within(addresses, ranges)
        };
        let set_next = |next| {
            let claim = self.id;
            Command::SetNextAddress(SetNextAddress { claim, next })
        };
        let vswitch = place(ledger, &self.vswitches, &self.named)?;
        let kept = addresses_to_keep(ledger, self.id, &vswitch, ranges)?;
        let pending = claim.next.as_deref();
        let pending = pending.filter(|next| fits(next.vswitch, &next.addresses));
        // The request allows the claim's present addresses. If it comes from an IPClaim, an edit
        // was reverted, so cancel the next address. Keep it only if an administrator has set it and
        // the IPClaim allows it. A `berthctl` request cancels the next address by naming exactly
        // the present addresses.
        if fits(claim.vswitch, &claim.addresses) {
            if is_declared {
                let by_command = pending.filter(|next| next.source == MoveSource::Command);
                return Ok(set_next(by_command.cloned()));
            }
            if claim.next.is_some() && !leaves_a_choice(ranges) {
                return Ok(set_next(None));
            }
        }
        if kept.is_empty() && self.is_by_operator && !is_declared {
            let reason = "only an administrator or an IPClaim may replace a claim's address; run `berthctl claim move`";
            return Err(decode::invalid("addresses", reason));
        }
        // Below cluster version 13, a claim can only move at once, and an IPClaim must not cause
        // that. So propose a next address anyway. The ledger refuses it, with a message that names
        // the required version.
        let has_next = ledger.version() >= V13;
        let is_deferred = kept.is_empty()
            && (has_next && self.has_pod(claim)
                || is_declared && (claim.had_a_holder() || !has_next));
        if !is_deferred {
            return Ok(Command::MoveClaim(MoveClaim {
                claim: self.id,
                vswitch: vswitch.id,
                addresses: self.choose(ledger, claim, &vswitch, kept)?,
            }));
        }
        let (vswitch, addresses) = match pending {
            Some(next) => (next.vswitch, next.addresses.clone()),
            None => {
                let named = single_addresses(ranges, &vswitch);
                (vswitch.id, self.choose(ledger, claim, &vswitch, named)?)
            }
        };
        Ok(set_next(Some(NextAddress {
            vswitch,
            addresses,
            source: self.source,
        })))
    }

    /// Returns true if a pod has the claim's address, even if it is between two sandboxes.
    fn has_pod(&self, claim: &Claim) -> bool {
        matches!(claim.state, ClaimState::Bound { .. })
            || self.pod_uid.iter().any(|uid| claim.was_last_used_by(uid))
    }

    /// Completes `given` to one address of each IP family. A claim that returns to a vSwitch gets
    /// the addresses that it had there.
    fn choose(
        &self,
        ledger: &Ledger,
        claim: &Claim,
        vswitch: &VSwitch,
        mut given: Vec<IpAddr>,
    ) -> Result<Vec<IpAddr>, Refusal> {
        let former = former_set(ledger, &claim.name, &[vswitch.id], &self.named.ranges);
        if let Some((_, former)) =
            former.filter(|_| given.is_empty() && vswitch.id != claim.vswitch)
        {
            given = former;
        }
        chosen::sets(ledger, vswitch, "addresses", &self.named, vec![given])
    }
}

/// Returns the addresses that `ranges` name exactly: at most one for each IP family of the vSwitch.
/// Only an address that is named exactly can become a next address while another pod still has it.
fn single_addresses(ranges: &[AddressRange], vswitch: &VSwitch) -> Vec<IpAddr> {
    let single = |family| {
        let is_relevant = |range: &&AddressRange| {
            Family::of(range.first) == family && vswitch.contains(range.first)
        };
        match Vec::from_iter(ranges.iter().filter(is_relevant))[..] {
            [range] if range.first == range.last => Some(range.first),
            _ => None,
        }
    };
    Family::ALL.into_iter().filter_map(single).collect()
}

/// Returns the addresses that the claim keeps in a move to `vswitch`. If the move only adds a
/// missing IP family, the claim keeps its current address. Otherwise the list is empty.
fn addresses_to_keep(
    ledger: &Ledger,
    claim: ClaimId,
    vswitch: &VSwitch,
    ranges: &[AddressRange],
) -> Result<Vec<IpAddr>, Refusal> {
    let Some(claim) = ledger.claim(claim).filter(|row| row.vswitch == vswitch.id) else {
        return Ok(Vec::new());
    };
    let is_unknown = |range: &&AddressRange| vswitch.subnet(Family::of(range.first)).is_none();
    if let Some(range) = ranges.iter().find(is_unknown) {
        let reason = format!(
            "{range} is of an IP family that vSwitch {} does not have; remove it, or add that family to the vSwitch",
            vswitch.name
        );
        return Err(Refusal::Invalid {
            field: "addresses",
            reason,
        });
    }
    let is_allowed = |address: &IpAddr| {
        let is_its_family = |range: &AddressRange| range.first.is_ipv4() == address.is_ipv4();
        !ranges.iter().any(is_its_family) || ranges.iter().any(|range| range.contains(*address))
    };
    let is_kept =
        vswitch.is_missing_added_family(&claim.addresses) && claim.addresses.iter().all(is_allowed);
    Ok(if is_kept {
        claim.addresses.clone()
    } else {
        Vec::new()
    })
}
