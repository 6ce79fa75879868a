//! Turns the address of an imported virtual machine into a static address, while the machine keeps
//! using it. This code does no I/O.

use crate::term::LedgerView;
use berth_domain::address::parse;
use berth_domain::command::{Command, CreateClaim, FactsVersion};
use berth_domain::id::{ClaimIdentity, ClaimName, PodName};
use berth_domain::row::{Allocation, Policy};
use berthd_facts::{Facts, INSTANCE, IPAM_CLAIM, Lookup, Object};

/// The reason that the history records for such a claim.
pub(crate) const REASON: &str = "the virtual machine keeps the address that it has";
/// The network name that an imported attachment has if its real network is unknown.
const UNKNOWN_NETWORK: &str = "imported";

/// Returns the command that creates a claim for the allocation's addresses. The allocation's pod
/// then holds the claim.
pub(crate) fn claim(row: &Allocation, name: ClaimName, policy: Policy) -> Command {
    Command::CreateClaim(CreateClaim {
        name,
        vswitch: row.vswitch,
        addresses: row.addresses.clone(),
        policy,
        security_groups: Vec::new(),
    })
}

/// Handles an imported virtual machine pod that refers to an IPAMClaim. Returns the command that
/// creates a claim for the pod's current addresses, or `None` if that is not possible now. The
/// virtual machine must be running in this pod, and the IPAMClaim must not ask for other addresses.
pub(crate) fn ipam_claim(
    row: &Allocation,
    view: &LedgerView,
    facts: &Facts,
) -> Option<(Command, FactsVersion)> {
    let key = &row.key;
    let pod = &row.pod;
    let Lookup::Known(fact, version) = facts.pod(&key.cluster, &pod.namespace, &pod.name) else {
        return None;
    };
    let reference = fact.ipam_claims.get(key.interface.as_str())?;
    let vm = fact.owner.strip_prefix(INSTANCE)?;
    let object = |kind, name| match facts.object(&key.cluster, &pod.namespace, kind, name) {
        Object::Known(object, _) => Some(object),
        _ => None,
    };
    let instance = object(INSTANCE, vm)?;
    let wish = object(IPAM_CLAIM, reference.as_str())?;
    let instance = instance.instance.as_ref()?;
    let wish = wish.ipam_claim.as_ref()?;
    let has_guest = instance.pod_uids.iter().any(|uid| uid == pod.uid.as_str())
        && view
            .node_by_id(row.node)?
            .name
            .matches_lenient(&instance.node);
    let asked = parse::addresses(wish.addresses.iter().map(String::as_str)).ok()?;
    let fits = ["", vm].contains(&wish.vm.as_str())
        && ["", key.interface.as_str()].contains(&wish.interface.as_str())
        && [UNKNOWN_NETWORK, wish.network.as_str()].contains(&key.network.as_str())
        && asked.iter().all(|at| row.addresses.contains(at));
    let name = ClaimName {
        cluster: key.cluster.clone(),
        namespace: pod.namespace.clone(),
        identity: ClaimIdentity::IpamClaim(PodName::new(reference).ok()?),
    };
    (has_guest && fits && view.claim(&name).is_none())
        .then(|| (claim(row, name, Policy::Delete), version))
}
