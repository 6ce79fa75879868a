//! Handles the CNI command ADD, which allocates addresses to a pod's interface. A repeated ADD
//! returns the same addresses.

use berth_client::Client;
use berth_proto::v1::AllocateResponse;
use serde_json::Value;

use crate::error::{Code, Error};
use crate::request::Request;
use crate::{host_local, result};

/// Requests the pod's addresses, and returns the CNI result.
///
/// A failed ADD is not rolled back here, even if we do not know whether an address was allocated.
/// The runtime follows up with a DEL, which releases any allocated address. Releasing earlier would
/// be unsafe, because another ADD for the same interface may already use the address.
pub async fn run(request: &Request, client: &Client) -> Result<Value, Error> {
    if let Some(error) = request.beyond_limits() {
        return Err(error);
    }
    let mut allocate = request.allocate()?;
    allocate.host_local = host_local::leases(request);
    let response = client.allocate(allocate).await?;
    let mut result = build_result(request, response)?;
    if let Some(dns) = &request.config.ipam.definition.dns {
        result["dns"] = dns.clone();
    }
    Ok(result)
}

fn build_result(request: &Request, response: AllocateResponse) -> Result<Value, Error> {
    if request.config.link.is_some() {
        let agent_too_old = || {
            Error::new(
                Code::TryAgainLater,
                "berth-agent on this node is too old to create pod interfaces; upgrade to 0.9.0 first, then to this release",
            )
        };
        return result::with_link(request, &*response.link.ok_or_else(agent_too_old)?);
    }
    check_vlan(&response)?;
    result::success(
        request.config.version,
        &response.addresses,
        &request.config.ipam.routes,
    )
}

/// Fails if the pod was assigned a VLAN, but the agent did not set up the pod's interface. Such a
/// pod has its own cloud network interface (ENI), which it reaches through that VLAN. Without the
/// VLAN, the pod would start and then either bypass its security groups or have no connectivity.
fn check_vlan(response: &AllocateResponse) -> Result<(), Error> {
    if response.vlan_id == 0 || response.link.is_some() {
        return Ok(());
    }
    let message = format!(
        "the pod has its own ENI (VLAN {} on the node's trunk ENI), which only berth-agent can set up; run the same version of berth-agent \
         and berth-cni on this node, and remove ipam.endpoints from the CNI configuration",
        response.vlan_id
    );
    Err(Error::new(Code::BadConfig, message))
}

#[cfg(test)]
mod tests {
    use super::{AllocateResponse, check_vlan};

    /// Promise: a pod whose VLAN nobody has made is told why, and does not start.
    #[test]
    fn a_vlan_is_no_success() {
        let mut response = AllocateResponse::default();
        assert!(check_vlan(&response).is_ok());
        response.vlan_id = 3;
        let said = check_vlan(&response).expect_err("no link").to_string();
        assert!(said.contains("VLAN 3"), "{said}");
        response.link = Some(Box::default());
        assert!(check_vlan(&response).is_ok());
    }
}
