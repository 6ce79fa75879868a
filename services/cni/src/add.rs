//! ADD: the attachment gets its addresses, the same ones however often it asks.

use berth_client::Client;
use serde_json::Value;

use crate::error::{Code, Error};
use crate::request::Request;
use crate::result;

/// The success result. After a failure, known or unknown, the runtime sends a DEL, which takes back whatever was given;
/// so nothing is undone here: between the two, another ADD of the same attachment may already use the address.
pub async fn run(request: &Request, client: &Client) -> Result<Value, Error> {
    if let Some(error) = request.beyond_limits() {
        return Err(error);
    }
    let response = client.allocate(request.allocate()?).await?;
    if request.config.link.is_some() {
        let old = || {
            Error::new(
                Code::TryAgainLater,
                "the node's agent is of a release that makes no interfaces; upgrade it",
            )
        };
        return result::with_link(request, &*response.link.ok_or_else(old)?);
    }
    check_way(response.vlan_id)?;
    result::success(
        request.config.version,
        &response.addresses,
        &request.config.ipam.routes,
    )
}

/// An address plugin has no place for a VLAN id in its result, so nobody would set one up: such a pod would start, and reach nobody.
fn check_way(vlan_id: u32) -> Result<(), Error> {
    match vlan_id {
        0 => Ok(()),
        vlan_id => Err(Error::new(
            Code::BadConfig,
            format!(
                "the pod has an ENI for itself, VLAN {vlan_id} of its node's trunk, and an IPAM plugin cannot set that up: make berth-cni the main plugin, with \"type\": \"berth-cni\" in the conflist"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::check_way;

    /// Promise: a pod whose packets would go nowhere is told why, and does not start.
    #[test]
    fn a_vlan_is_no_success() {
        assert!(check_way(0).is_ok());
        let said = check_way(3).expect_err("it cannot be set up").to_string();
        assert!(said.contains("VLAN 3"), "{said}");
    }
}
