//! Handles the CNI command CHECK, which verifies that an interface still has the addresses that the
//! ADD allocated.

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_address::parse;
use berth_client::Client;
use berth_proto::v1::{CheckRequest, RefusalCode};
use serde_json::Value;

use crate::config::SpecVersion;
use crate::error::{Code, Error};
use crate::request::Request;

/// Checks the interface's allocation against `prevResult`, and prints nothing on success.
///
/// Fails with code 112 if Berth has no address for the interface, or if one of Berth's addresses is
/// missing from `prevResult`. `prevResult` may list more addresses, because other plugins add their
/// own.
pub async fn run(request: &Request, client: &Client) -> Result<(), Error> {
    request
        .config
        .version
        .require("CHECK", SpecVersion::V0_4_0)?;
    let Some(previous) = &request.config.previous_result else {
        return Err(Error::config(
            "prevResult is missing; CHECK needs the result of the ADD, so pass that result as prevResult",
        ));
    };
    if let Some(error) = request.beyond_limits() {
        return Err(error);
    }
    let netns = &request.environment.sandbox;
    if request.config.link.is_some() && !std::path::Path::new(netns).exists() {
        return Err(Error::new(
            Code::LinkBroken,
            format!("the pod's network namespace {netns} is gone; delete the pod"),
        ));
    }
    let expected = addresses_of(previous, &request.environment.interface)?;
    let check = CheckRequest {
        attachment: Some(request.attachment()),
        addresses: expected.iter().map(IpAddr::to_string).collect(),
    };
    match client.check(check).await {
        Ok(_) => Ok(()),
        Err(error) => Err(to_check_error(request, &expected, error)),
    }
}

/// Converts a failed request into CHECK's error. The server's `NotFound` and `ParametersChanged`
/// codes both mean that the interface does not have the expected addresses, so they become
/// `NotHeld`. Other errors are converted as usual.
fn to_check_error(
    request: &Request,
    expected: &BTreeSet<IpAddr>,
    error: berth_client::Error,
) -> Error {
    let held = match error.code() {
        RefusalCode::NotFound => "no address",
        RefusalCode::ParametersChanged => "other addresses",
        _ => return error.into(),
    };
    let expected: Vec<String> = expected.iter().map(IpAddr::to_string).collect();
    let message = format!(
        "prevResult lists {} for {}, but Berth has allocated {held} to that interface; re-create the pod or container, so that it gets a valid address",
        expected.join(", "),
        request.environment.interface,
    );
    Error::new(Code::NotHeld, message)
}

/// Returns the addresses that `prevResult` lists for `interface`, including those that name no
/// interface. Addresses of other interfaces are skipped, because they belong to other plugins.
fn addresses_of(previous: &Value, interface: &str) -> Result<BTreeSet<IpAddr>, Error> {
    let wrong = |what: &str| {
        Error::config(format!(
            "prevResult.{what}; pass the unchanged result of the ADD as prevResult"
        ))
    };
    let ips = match previous.get("ips") {
        Some(Value::Array(ips)) => ips,
        _ => return Err(wrong("ips is missing, or is not a list")),
    };
    let mut addresses = BTreeSet::new();
    for (at, ip) in ips.iter().enumerate() {
        if !belongs_to_interface(previous, ip, interface) {
            continue;
        }
        let text = ip
            .get("address")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let address = parse::address(text).map_err(|_| {
            wrong(&format!(
                "ips[{at}].address is {text:?}, but must be like \"10.0.3.7/24\""
            ))
        })?;
        addresses.insert(address);
    }
    if addresses.is_empty() {
        return Err(wrong(&format!(
            "ips has no address for the interface {interface}"
        )));
    }
    Ok(addresses)
}

fn belongs_to_interface(previous: &Value, ip: &Value, interface: &str) -> bool {
    let Some(at) = ip.get("interface").and_then(Value::as_u64) else {
        return true;
    };
    // An index that is too large for `usize` becomes `usize::MAX`, which matches no interface.
    let at = usize::try_from(at).unwrap_or(usize::MAX);
    let named = previous
        .get("interfaces")
        .and_then(|interfaces| interfaces.get(at))
        .and_then(|found| found.get("name"))
        .and_then(Value::as_str);
    named == Some(interface)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::addresses_of;

    /// Promise: only the addresses of our own interface count, in the shape of each version.
    #[test]
    fn other_plugins_addresses_are_left_out() {
        let previous = json!({
            "interfaces": [{ "name": "br0" }, { "name": "eth0", "sandbox": "/run/netns/a" }],
            "ips": [
                { "interface": 0, "address": "10.9.9.9/24" },
                { "interface": 1, "version": "4", "address": "10.0.3.7/24" },
                { "address": "fd00::7/64" },
            ],
        });
        let found = addresses_of(&previous, "eth0").expect("addresses");
        let found: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(found, ["10.0.3.7", "fd00::7"]);
    }

    /// Promise: a result that cannot be compared is an error, never a CHECK that holds.
    #[test]
    fn nothing_to_compare_is_an_error() {
        for previous in [
            json!({}),
            json!({ "ips": [] }),
            json!({ "ips": [{ "address": "ten" }] }),
            json!({ "ips": [{ "interface": 0, "address": "10.0.3.7/24" }] }),
        ] {
            assert!(addresses_of(&previous, "eth0").is_err(), "{previous}");
        }
    }
}
