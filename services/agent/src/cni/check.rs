//! Handles CHECK from the agent's own records where possible, because runtimes may call it after
//! every ADD and block on it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_address::parse;
use berth_proto::v1::{AssignedAddress, CheckRequest, CheckResponse, Refusal, RefusalCode};

use super::call::Call;
use crate::pods::record::Key;
use crate::refusal::{from_client_error, from_link_error, refusal};

pub(super) async fn run(
    call: Call,
    key: &Key,
    request: CheckRequest,
) -> Result<CheckResponse, Box<Refusal>> {
    if let Some(link) = call.kernel.links.find(key).await {
        return check_own_link(call, key, link, &request).await;
    }
    let known = {
        let attachments = call.pods.attachments();
        let known = attachments.get(key).map(|known| known.addresses.clone());
        (known.is_some() || attachments.is_synced()).then_some(known)
    };
    match known {
        Some(known) => compare(known, &request),
        // The agent has just started and has not received its allocations yet, so forward the CHECK
        // to the servers.
        None => call.client.check(request).await.map_err(from_client_error),
    }
}

/// Handles a CHECK for an interface that Berth created, and also verifies the interface's setup in
/// the kernel.
///
/// We compare the runtime's list with the addresses configured on the interface, not with all
/// allocated addresses. The interface may use only one of the allocated IP families.
async fn check_own_link(
    call: Call,
    key: &Key,
    link: berth_datapath::Request,
    request: &CheckRequest,
) -> Result<CheckResponse, Box<Refusal>> {
    let is_over = {
        let attachments = call.pods.attachments();
        attachments.is_synced() && attachments.get(key).is_none()
    };
    let response = compare((!is_over).then(|| link.ips().collect()), request)?;
    call.kernel
        .links
        .with(move |node| node.check(&link.owner))
        .await
        .map_err(from_link_error)?;
    Ok(response)
}

fn compare(
    known: Option<Vec<IpAddr>>,
    request: &CheckRequest,
) -> Result<CheckResponse, Box<Refusal>> {
    let Some(known) = known else {
        return Err(refusal(
            RefusalCode::NotFound,
            "no address is allocated to this container interface on this node; if the pod is still running, re-create it",
        ));
    };
    let expected: Option<BTreeSet<IpAddr>> = request
        .addresses
        .iter()
        .map(|text| parse::address(text).ok())
        .collect();
    // The runtime may list more addresses than we allocated, because later plugins in the chain can
    // add their own.
    let has_all = |expected: &BTreeSet<IpAddr>| known.iter().all(|held| expected.contains(held));
    if !expected.as_ref().is_some_and(has_all) {
        let held: Vec<String> = known.iter().map(ToString::to_string).collect();
        let message = format!(
            "the container interface's allocated addresses ({}) do not match the expected ones in the container runtime's CNI CHECK; \
             re-create the pod",
            held.join(", ")
        );
        return Err(refusal(RefusalCode::ParametersChanged, message));
    }
    let address = |address: &IpAddr| AssignedAddress {
        address: address.to_string(),
        ..AssignedAddress::default()
    };
    Ok(CheckResponse {
        // Only the servers know the revision, and this response does not come from them.
        revision: 0,
        addresses: known.iter().map(address).collect(),
    })
}

#[cfg(test)]
mod tests {
    use berth_proto::v1::{CheckRequest, RefusalCode};

    use super::compare;

    /// Promise: the addresses held must all be there, in any order; those that other plugins added do no harm.
    #[test]
    fn all_that_is_held_must_be_there() {
        let held = || {
            let texts = ["198.51.100.7", "fd00::7"];
            Some(texts.map(|text| text.parse().expect("an address")).to_vec())
        };
        let asked = |texts: &[&str]| CheckRequest {
            addresses: texts.iter().map(|text| (*text).to_owned()).collect(),
            ..CheckRequest::default()
        };
        let right = compare(held(), &asked(&["fd00::7", "198.51.100.7"])).expect("it is right");
        assert_eq!(right.addresses[0].address, "198.51.100.7");
        let added = ["192.0.2.9", "198.51.100.7", "192.0.2.10", "fd00::7"];
        compare(held(), &asked(&added)).expect("others' addresses stand beside it");
        for wrong in [&["fd00::7"][..], &["198.51.100.7", "fd00::8"], &["x"], &[]] {
            let refusal = compare(held(), &asked(wrong)).expect_err("it is wrong");
            assert_eq!(refusal.code(), RefusalCode::ParametersChanged);
        }
        let gone = compare(None, &asked(&["fd00::7"])).expect_err("there is none");
        assert_eq!(gone.code(), RefusalCode::NotFound);
    }
}
