//! Says why a pod cannot have the address that it asks for. The kubelet copies that into an event, so it names no other tenant.

use berth_domain::Ledger;
use berth_domain::outcome::Refusal;
use berthd_replica::request::Allocate;
use std::net::IpAddr;

/// None = it is free. A request without a namespace is not a tenant's, and is told everything.
pub fn in_use(ledger: &Ledger, address: IpAddr, request: &Allocate) -> Option<Refusal> {
    let mut refusal = ledger.in_use(address)?;
    let pod = ledger.holder(address);
    let claim = ledger.claim_with(address);
    let owner = pod
        .map(|row| (&row.key.cluster, &row.pod.namespace))
        .or(claim.map(|row| (&row.name.cluster, &row.name.namespace)));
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
