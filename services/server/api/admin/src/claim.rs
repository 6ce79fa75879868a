//! Handles the admin calls that create, delete, release, show and list claims.

mod change;
pub(super) mod egress;
mod former;
mod orphans;
mod relocation;

pub(super) use change::{extend, transfer};
pub(super) use relocation::relocate;

use super::chosen::RequestedAddresses;
use super::pool::{self, groups};
use super::{AdminService, chosen, give_way, pod_networking, view};
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::apply::{find_adoptable_allocation, find_provisional_claim};
use berth_domain::command::{
    Command, CreateClaim, DeleteClaim, FenceChange, Proof, Release, SetFence,
};
use berth_domain::id::{
    ClaimId, ClaimIdentity, ClaimKey, ClaimName, Namespace, VSwitchId, VSwitchName,
};
use berth_domain::outcome::{Outcome, Refusal};
use berth_domain::row::Allocation;
use berth_domain::row::{ClaimState, VSwitch};
use berth_proto::v1;
use berthd_allocator::holder::Judge;
use berthd_allocator::out_of_range;
use berthd_api::grpc::authorisation::Role;
use berthd_api::grpc::decode::Change;
use berthd_api::grpc::decode::{self, name};
use berthd_api::grpc::principal::Caller;
use berthd_leader::Requester;
use berthd_replica::failure::Failure;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of times that we choose another address for a new claim, because a
/// concurrently created claim took the chosen one first.
const RETRIES_MAX: u32 = 32;

pub(super) async fn create(
    service: &AdminService,
    caller: &Caller,
    request: v1::CreateClaimRequest,
) -> Result<v1::Claim, Failure> {
    let request = former::fill_in_restored(service, request).await?;
    let change = decode::change(request.change.clone())?;
    let claim = claim_name_from_request(&request)?;
    let ranges = decode::ranges("addresses", &request.addresses)?;
    let policy = decode::policy(&request.policy)?;
    let security_groups = groups(&request.security_groups)?;
    let vswitches = vswitches(&request)?;
    pod_networking::check_claim(service, &claim).await?;
    let repeated = addresses_of_first_attempt(service, caller, &change).await?;
    if request.declared_wall_ms != 0 && repeated.is_none() {
        let declared = give_way::Declaration {
            name: claim.clone(),
            vswitches: vswitches.clone(),
            ranges: ranges.clone(),
            created_wall_ms: request.declared_wall_ms,
        };
        give_way::make_way_for_ip_claim(service, caller, &change, declared).await?;
    }
    let ranges = match repeated {
        Some(first_attempt) => first_attempt,
        None => {
            let ranges = former::narrow(service, &request, &claim, &vswitches, ranges).await?;
            with_provisional_addresses(service, &claim, ranges).await?
        }
    };
    // If the claim's pod is already running, the claim can take over the pod's current address.
    // That is not possible if the claim has security groups, because those may require a new ENI.
    let running = claim.clone();
    let running = security_groups.is_empty().then_some(running);
    let make = |(vswitch, addresses)| {
        Command::CreateClaim(CreateClaim {
            name: claim.clone(),
            vswitch,
            addresses,
            policy,
            security_groups: security_groups.clone(),
        })
    };
    let named = service
        .requested_addresses(Requester::Claim(claim.clone()), ranges)
        .await?;
    propose_somewhere(service, caller, change, running, vswitches, &named, make).await?;
    let made = find(service, caller, claim, false).await;
    made.map_err(Failure::into_unknown_outcome)
}

/// Creates the claim in the first of `vswitches` that has a suitable address. Retries with another
/// address or vSwitch if a concurrent request takes the chosen address first.
async fn propose_somewhere(
    service: &AdminService,
    caller: &Caller,
    change: decode::Change,
    running: Option<ClaimName>,
    mut vswitches: Vec<VSwitchName>,
    named: &RequestedAddresses,
    make: impl Fn((VSwitchId, Vec<IpAddr>)) -> Command,
) -> Result<(), Failure> {
    let ranges = &named.ranges;
    let mut overtaken = 0;
    loop {
        let names = vswitches.clone();
        let wanted = named.clone();
        let running = running.clone();
        let query = move |ledger: &Ledger| match running {
            Some(claim)
                if let Some(kept) =
                    addresses_of_running_pod(ledger, &claim, &names, &wanted.ranges) =>
            {
                kept
            }
            _ => place_with_addresses(ledger, &names, &wanted),
        };
        let (vswitch, addresses) = service.backend.reads.read(query).await??;
        out_of_range::check("addresses", &addresses, [&vswitch].into_iter())?;
        let is_chosen = { addresses.iter() }.any(|at| !is_named(ranges, *at));
        let command = make((vswitch.id, addresses));
        match service.propose(caller, change.clone(), command).await {
            Err(failure)
                if vswitches.len() > 1 && leaves_a_choice(ranges) && has_none_left(&failure) =>
            {
                vswitches.retain(|name| *name != vswitch.name);
            }
            // A concurrent request has taken the address that we chose, so choose again. This makes
            // progress, because in each round one of the competing requests succeeds.
            Err(Failure::Refused(Refusal::Taken { .. } | Refusal::AddressInUse { .. }))
                if is_chosen && overtaken < RETRIES_MAX =>
            {
                overtaken += 1;
            }
            done => return done.map(drop),
        }
    }
}

fn is_named(ranges: &[AddressRange], address: IpAddr) -> bool {
    { ranges.iter() }.any(|range| range.first == address && range.last == address)
}

/// Returns true if the server has to choose an address, because the request names none or names a
/// range of several.
fn leaves_a_choice(ranges: &[AddressRange]) -> bool {
    ranges.is_empty() || ranges.iter().any(|range| range.first != range.last)
}

/// Returns true if the failure means that this vSwitch has no suitable address, so that another
/// vSwitch is worth trying.
fn has_none_left(failure: &Failure) -> bool {
    matches!(
        failure,
        Failure::Exhausted { .. }
            | Failure::Cooling { .. }
            | Failure::Refused(Refusal::Taken { .. } | Refusal::AddressInUse { .. })
    )
}

/// Builds the name of the claim that the request describes. A claim is for a pod, for one interface
/// of a pod, or for a key.
fn claim_name_from_request(request: &v1::CreateClaimRequest) -> decode::Decoded<ClaimName> {
    let v1::CreateClaimRequest {
        cluster,
        namespace,
        pod,
        key,
        ..
    } = request;
    let cluster = decode::cluster_or_default(cluster);
    match (pod.as_str(), key.as_str()) {
        (pod, "") if pod.contains(['@', '=']) => {
            decode::claim_name("pod", &format!("{cluster}/{namespace}/{pod}"))
        }
        (_, "") => decode::claim_name_of("pod", [cluster, namespace, pod]),
        ("", key) => {
            let key = name("key", key, ClaimKey::new)?;
            let identity = ClaimIdentity::Key(key);
            decode::claim_name("key", &format!("{cluster}/{namespace}/{identity}"))
        }
        _ => Err(decode::invalid(
            "key",
            "cannot be combined with a pod; a claim is for either a pod or a key",
        )),
    }
}

fn vswitches(request: &v1::CreateClaimRequest) -> decode::Decoded<Vec<VSwitchName>> {
    let others = pool::names("other_vswitches", &request.other_vswitches)?;
    let first = name("vswitch", &request.vswitch, VSwitchName::new)?;
    Ok(std::iter::once(first).chain(others).collect())
}

/// If this request is a retry, returns the addresses that its first attempt got.
async fn addresses_of_first_attempt(
    service: &AdminService,
    caller: &Caller,
    change: &decode::Change,
) -> Result<Option<Vec<AddressRange>>, Failure> {
    let before = service
        .backend
        .admission
        .earlier_outcome(&caller.principal, &change.request_id);
    let Some((Outcome::Claim { addresses, .. }, _)) = before.await? else {
        return Ok(None);
    };
    let single = |address: IpAddr| AddressRange {
        first: address,
        last: address,
    };
    Ok(Some(addresses.into_iter().map(single).collect()))
}

/// If a provisional claim holds the requested address, returns all of that claim's addresses, so
/// that the new claim can take it over. Otherwise returns `ranges`.
async fn with_provisional_addresses(
    service: &AdminService,
    claim: &ClaimName,
    ranges: Vec<AddressRange>,
) -> Result<Vec<AddressRange>, Failure> {
    let [AddressRange { first, last }] = ranges[..] else {
        return Ok(ranges);
    };
    let name = claim.clone();
    let query = move |ledger: &Ledger| {
        let held = find_provisional_claim(ledger, &name, first).filter(|_| first == last)?;
        let single = |at: &IpAddr| AddressRange {
            first: *at,
            last: *at,
        };
        Some(Vec::from_iter(held.addresses.iter().map(single)))
    };
    Ok(service.backend.reads.read(query).await?.unwrap_or(ranges))
}

/// If the claim's pod is already running and its addresses match the requested vSwitches and
/// ranges, returns those addresses so that the pod keeps them.
fn addresses_of_running_pod(
    ledger: &Ledger,
    claim: &ClaimName,
    names: &[VSwitchName],
    ranges: &[AddressRange],
) -> Option<Placed> {
    let row = find_adoptable_allocation(ledger, claim)?;
    let vswitch = ledger.vswitch(row.vswitch).cloned()?;
    let is_in = |range: &AddressRange| { row.addresses.iter() }.any(|at| range.contains(*at));
    // A pod that started before its vSwitch became dual-stack has no address of the added IP
    // family. So ignore the requested ranges of that family. But do not ignore a request for one
    // specific address, because the claim would then be created without that address.
    let is_added = |range: &AddressRange| {
        range.first != range.last
            && vswitch.is_missing_added_family(&row.addresses)
            && range.first.is_ipv4() != row.addresses[0].is_ipv4()
    };
    let is_meant =
        names.contains(&vswitch.name) && ranges.iter().all(|range| is_in(range) || is_added(range));
    is_meant.then(|| Ok((vswitch, row.addresses.clone())))
}

/// The vSwitch and the addresses chosen for a claim, or the reason why none could be chosen.
type Placed = Result<(Arc<VSwitch>, Vec<IpAddr>), Refusal>;

/// Chooses the vSwitch and the addresses for a new claim.
///
/// Addresses that the request names are used as they are. If the vSwitch has another IP family, an
/// address of that family is chosen here. If the request names no address, the returned list is
/// usually empty, and the vSwitch's allocator chooses later.
fn place_with_addresses(
    ledger: &Ledger,
    names: &[VSwitchName],
    named: &RequestedAddresses,
) -> Placed {
    let ranges = &named.ranges;
    let vswitch = place(ledger, names, named)?;
    let is_whole = !leaves_a_choice(ranges) && ranges.len() >= vswitch.families().count();
    let addresses = if is_whole || ranges.is_empty() && chosen::defined_ranges(&vswitch).is_empty()
    {
        let single = ranges.iter().map(|range| range.first.to_string());
        decode::addresses("addresses", &single.collect::<Vec<_>>())?
    } else {
        chosen::set(ledger, &vswitch, "addresses", named)?
    };
    Ok((vswitch, addresses))
}

/// Returns the first of the named vSwitches that has the requested addresses available.
///
/// If there is none, the request will fail, so returns the vSwitch that gives the most useful
/// error. That is the first one that contains a requested address, or else simply the first one.
fn place(
    ledger: &Ledger,
    names: &[VSwitchName],
    named: &RequestedAddresses,
) -> Result<Arc<VSwitch>, Refusal> {
    let ids = pool::ids(ledger, names)?;
    let rows = || ids.iter().filter_map(|id| ledger.vswitch(*id));
    let has_addresses = |row: &&Arc<VSwitch>| {
        ids.len() == 1 || chosen::set(ledger, row, "addresses", named).is_ok()
    };
    let contains_requested =
        |row: &&Arc<VSwitch>| named.ranges.iter().any(|range| row.contains(range.first));
    let found = rows()
        .find(has_addresses)
        .or_else(|| rows().find(contains_requested))
        .or_else(|| rows().next())
        .cloned();
    found.ok_or_else(|| decode::invalid("vswitch", "is missing"))
}

pub(super) async fn delete(
    service: &AdminService,
    caller: &Caller,
    request: v1::DeleteClaimRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let change = decode::change(request.change.clone())?;
    let claim = decode::claim_name("name", &request.name)?;
    let deleted = delete_now(service, caller, change.clone(), claim.clone(), &request).await;
    if request.ends_with_pod && matches!(deleted, Err(Failure::Refused(Refusal::InUse { .. }))) {
        change::end_with_pod(service, caller, &change, claim, request.claim_id).await?;
    }
    deleted
}

async fn delete_now(
    service: &AdminService,
    caller: &Caller,
    change: Change,
    claim: ClaimName,
    request: &v1::DeleteClaimRequest,
) -> Result<v1::DeleteResponse, Failure> {
    if request.claim_id != 0 {
        return give_way::delete_if_unused(
            service,
            caller,
            change,
            &claim,
            ClaimId(request.claim_id),
        )
        .await;
    }
    if !request.override_holder
        && let Some(ended) =
            give_way::end_deleted_ip_claim(service, caller, &change, &claim).await?
    {
        return Ok(ended);
    }
    let missing = missing(&claim);
    let name = claim.clone();
    let claim = service
        .backend
        .reads
        .read(move |ledger| view::claim_id(ledger, &claim))
        .await?;
    let Some(claim) = claim else {
        return service
            .succeed_if_already_deleted(caller, &change, missing)
            .await;
    };
    let command = Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: request.override_holder,
        policy_fired: false,
    });
    let answer = service
        .propose_for_revision(caller, change, command)
        .await?;
    if name.is_egress() {
        egress::wait_for_end(service, &name).await?;
    }
    Ok(answer)
}

/// Takes a claim's address away from its current pod, after an administrator has confirmed that
/// this pod is gone. The command includes the allocation's generation, so that it cannot release
/// the allocation of a later pod by mistake.
pub(super) async fn release(
    service: &AdminService,
    caller: &Caller,
    request: v1::ReleaseClaimRequest,
) -> Result<v1::Claim, Failure> {
    let change = decode::change(request.change)?;
    let name = decode::claim_name("name", &request.name)?;
    if !request.confirmed_gone {
        let reason = "is required: confirm with --confirmed-gone that the old pod has stopped, or two pods could end up with the same address";
        return Err(decode::invalid("confirmed_gone", reason).into());
    }
    let missing = missing(&name);
    let wanted = name.clone();
    let holder = service.backend.reads.read(move |ledger| {
        let claim = ledger.claim_named(&wanted)?;
        let holder = match &claim.state {
            ClaimState::Bound { key, .. } => ledger.allocation(key).cloned(),
            ClaimState::Held { .. } => None,
        };
        Some(holder)
    });
    // If no pod has the address, there is nothing to do. An earlier attempt of this request may
    // have released it.
    if let Some(holder) = holder.await?.ok_or(missing)? {
        fence_if_silent(service, caller, &change, &holder).await?;
        let command = Command::Release(Release {
            key: (*holder.key).clone(),
            node: holder.node,
            boot: holder.boot.clone(),
            invoked_at_ms: holder.invoked_at_ms,
            generation: Some(holder.generation),
            proof: Proof::Admin,
            pod_gone: false,
        });
        service.propose(caller, change, command).await?;
    }
    let left = find(service, caller, name, false).await;
    left.map_err(Failure::into_unknown_outcome)
}

/// If the agent on the pod's node has stopped renewing its session, records in the ledger that the
/// pod must be blocked (a "fence").
///
/// The agent blocks the pod when it comes back. Until then, the record lets `berthctl check` warn
/// if the machine still responds.
async fn fence_if_silent(
    service: &AdminService,
    caller: &Caller,
    change: &Change,
    holder: &Allocation,
) -> Result<(), Failure> {
    let backend = service.backend.clone();
    let node = holder.node;
    let is_silent = service.backend.reads.read(move |ledger| {
        !ledger.is_recovering() && backend.sessions.is_agent_silent(ledger, node)
    });
    if !is_silent.await? {
        return Ok(());
    }
    let fence = Command::SetFence(SetFence {
        node,
        change: FenceChange::Add {
            key: (*holder.key).clone(),
            generation: holder.generation,
            by_overlay: false,
        },
    });
    service
        .propose(caller, change.for_earlier_step(), fence)
        .await?;
    Ok(())
}

pub(super) async fn get(
    service: &AdminService,
    caller: &Caller,
    request: v1::GetClaimRequest,
) -> Result<v1::Claim, Failure> {
    find(
        service,
        caller,
        decode::claim_name("name", &request.name)?,
        request.stale,
    )
    .await
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListClaimsRequest,
) -> Result<v1::ListClaimsResponse, Failure> {
    let size = decode::page_size(request.page_size)?;
    let after = decode::page_number(&request.page_token)?;
    let namespace = decode::optional_name("namespace", &request.namespace, Namespace::new)?;
    if request.orphaned {
        return orphans::list(service, namespace, after, size).await;
    }
    let page = service.read_ledger(request.stale, move |ledger| {
        let (claims, next_page_token, revision) = view::claims(
            ledger,
            namespace.as_ref(),
            request.ending_within_ms,
            after,
            size,
        );
        v1::ListClaimsResponse {
            claims,
            next_page_token,
            revision,
            cluster_version: ledger.version().0,
        }
    });
    page.await
}

async fn find(
    service: &AdminService,
    caller: &Caller,
    claim: ClaimName,
    stale: bool,
) -> Result<v1::Claim, Failure> {
    let missing = missing(&claim);
    let status = egress::status(service, &claim).await?;
    let backend = service.backend.clone();
    // The explanation of whether the claim can fail over is expensive, because building it can read
    // every node. Skip it if the caller is the operator, which fetches every claim and never uses
    // the explanation.
    let explains_failover = caller.role != Role::Operator;
    let found = service.read_ledger(stale, move |ledger| {
        let mut shown = view::claim_named(ledger, &claim)?;
        let judge = Judge::new(ledger, backend.reads.facts(), &backend.sessions.sessions);
        if explains_failover {
            shown.failover = judge.failover(ledger, &claim);
        }
        if let Some(obstacle) = judge.obstacle(&claim) {
            shown.awaits = format!("{}. {obstacle}", shown.awaits);
        }
        Some((shown, view::session_of(ledger, &claim)))
    });
    let (mut shown, session) = found.await?.ok_or(Failure::Refused(missing))?;
    if let Some(egress) = &mut shown.egress {
        egress::add_status(egress, status);
    }
    let left = session.and_then(|epoch| service.backend.sessions.time_left(epoch));
    // Show when the session expires only if more than half of its lifetime has passed since the
    // last renewal. An agent that renewed more recently is probably alive, so its session is not
    // expected to expire.
    if let Some(left) = left.filter(|left| left.renewed_ms_ago > left.expires_in_ms) {
        shown.awaits_ms = Some(left.expires_in_ms);
    }
    Ok(shown)
}

pub(super) fn missing(claim: &ClaimName) -> Refusal {
    let name = claim.to_string();
    Refusal::NotFound {
        what: "claim",
        name,
    }
}
