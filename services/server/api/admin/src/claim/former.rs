//! Reverses the deletion of a claim: a claim that is created again gets its addresses back.

use super::super::{AdminService, pool};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Family};
use berth_domain::apply::find_adoptable_allocation;
use berth_domain::choose::former_set;
use berth_domain::id::{ClaimId, ClaimName, VSwitchName};
use berth_domain::outcome::Refusal;
use berth_proto::v1;
use berthd_allocator::release_policy;
use berthd_api::grpc::decode;
use berthd_replica::failure::Failure;

/// Narrows the requested `ranges` to the addresses that a claim with this name had before, if the
/// request allows those. Otherwise returns `ranges` unchanged.
///
/// If the claim's pod is running, a claim from `berthctl` takes over that pod's address instead. An
/// IPClaim still gets the former addresses, because the pod may have started in the moment between
/// the deletion of the object and its re-creation.
pub(super) async fn narrow(
    service: &AdminService,
    request: &v1::CreateClaimRequest,
    claim: &ClaimName,
    vswitches: &[VSwitchName],
    mut ranges: Vec<AddressRange>,
) -> Result<Vec<AddressRange>, Failure> {
    let claim = claim.clone();
    let vswitches = vswitches.to_vec();
    let is_declared = request.declared_wall_ms != 0;
    let has_groups = !request.security_groups.is_empty();
    let query = move |ledger: &Ledger| -> Result<_, Refusal> {
        let former = former_set(ledger, &claim, &pool::ids(ledger, &vswitches)?, &ranges);
        let running = find_adoptable_allocation(ledger, &claim);
        // A claim with security groups needs another ENI, so it cannot take a running pod's
        // address.
        let is_usable = |set: &Vec<_>| {
            running
                .iter()
                .all(|row| is_declared && !(has_groups && row.addresses == *set))
        };
        let addresses = former.map(|(_, set)| set).filter(is_usable);
        for address in addresses.unwrap_or_default() {
            ranges.retain(|range| Family::of(range.first) != Family::of(address));
            ranges.push(AddressRange {
                first: address,
                last: address,
            });
        }
        Ok(ranges)
    };
    Ok(service.backend.reads.read(query).await??)
}

/// If the request names a deleted claim by its ID, fills in that claim's name and settings.
pub(super) async fn fill_in_restored(
    service: &AdminService,
    request: v1::CreateClaimRequest,
) -> Result<v1::CreateClaimRequest, Failure> {
    if request.restored_claim_id == 0 {
        return Ok(request);
    }
    let id = ClaimId(request.restored_claim_id);
    let query = move |ledger: &Ledger| {
        let cluster = decode::cluster_or_default(&request.cluster);
        let (former, vswitch) = ledger.earmarks().iter().find_map(|row| {
            let former = row.former.as_ref().filter(|former| {
                former.id == id
                    && former.name.cluster.as_str() == cluster
                    && former.name.namespace.as_str() == request.namespace
            })?;
            Some((former, row.vswitch))
        })?;
        // The claim may have moved before it was deleted, so look for its newest addresses.
        let newest = ledger
            .earmarks()
            .former_addresses(&former.name, |_, _| true);
        let vswitch = ledger.vswitch(newest.map_or(vswitch, |(vswitch, _)| vswitch))?;
        let groups = former.security_groups.iter();
        Some(v1::CreateClaimRequest {
            change: request.change.clone(),
            cluster: request.cluster.clone(),
            namespace: request.namespace.clone(),
            pod: former.name.identity.to_string(),
            vswitch: vswitch.name.to_string(),
            policy: release_policy::text(former.policy),
            security_groups: groups.map(ToString::to_string).collect(),
            declared_wall_ms: request.declared_wall_ms,
            ..v1::CreateClaimRequest::default()
        })
    };
    let missing = || Refusal::NotFound {
        what: "deleted claim",
        name: id.to_string(),
    };
    Ok(service
        .backend
        .reads
        .read(query)
        .await?
        .ok_or_else(missing)?)
}
