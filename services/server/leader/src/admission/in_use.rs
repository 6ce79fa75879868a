//! Explains why a pod cannot get the address that it requests. The kubelet copies this message into
//! an event in the pod's namespace, so the message must not name pods or claims of other
//! namespaces.

use berth_domain::Ledger;
use berth_domain::outcome::Refusal;
use berthd_replica::request::Allocate;
use std::net::IpAddr;

/// Returns a refusal that says which pod or claim uses `address`, or `None` if the address is free.
///
/// A pod or claim in another namespace than the request's is not named. A request without a
/// namespace does not come from a tenant, so it always gets the name.
pub fn in_use(ledger: &Ledger, address: IpAddr, request: &Allocate) -> Option<Refusal> {
    let mut refusal = ledger.in_use_error(address)?;
    let pod = ledger.holder(address);
    let claim = ledger.claim_with(address).map(|row| &row.name);
    let claim = claim.or_else(|| ledger.earmark(address)?.awaited_by.as_ref());
    let owner = pod
        .map(|row| (&row.key.cluster, &row.pod.namespace))
        .or(claim.map(|name| (&name.cluster, &name.namespace)));
    let namespace = &request.pod.namespace;
    if let Refusal::AddressInUse { holder, .. } = &mut refusal
        && !namespace.as_str().is_empty()
        && owner.is_some_and(|owner| owner != (&request.key.cluster, namespace))
    {
        *holder =
            format!("a pod or claim outside this namespace; `berthctl whohas {address}` names it");
    }
    Some(refusal)
}
