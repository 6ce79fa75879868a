//! Builds the result of a successful ADD in the format of each CNI version (CNI spec 1.1 §5).

use std::net::IpAddr;

use berth_address::parse;
use berth_proto::v1::{AssignedAddress, PodLink};
use serde_json::{Value, json};

use crate::config::{Route, SpecVersion};
use crate::error::{Code, Error};
use crate::request::Request;

/// Builds the ADD's result when berth-cni is only the IPAM plugin. IPv4 addresses come first. The
/// result has no `interfaces`, and no `interface` index in `ips`, because the main plugin adds
/// those.
pub fn success(
    version: SpecVersion,
    addresses: &[AssignedAddress],
    routes: &[Route],
) -> Result<Value, Error> {
    if addresses.is_empty() {
        return Err(Error::new(
            Code::Internal,
            "the Berth server's response has no address; this is a bug, please report it",
        ));
    }
    let ips: Result<Vec<Value>, Error> = addresses
        .iter()
        .map(|address| ip(version, address))
        .collect();
    let mut object = json!({ "cniVersion": version.as_str(), "ips": ips? });
    if !routes.is_empty() {
        object["routes"] = routes.iter().map(Route::to_json).collect();
    }
    Ok(object)
}

/// Builds the ADD's result when berth-cni is the main plugin. The pod's interfaces, addresses and
/// routes are appended to the result of the previous plugins.
pub fn with_link(request: &Request, link: &PodLink) -> Result<Value, Error> {
    let version = request.config.version;
    let environment = &request.environment;
    let mut result = request
        .config
        .previous_result
        .clone()
        .filter(Value::is_object)
        .unwrap_or_else(|| json!({}));
    let [mut interfaces, mut ips, mut routes] = ["interfaces", "ips", "routes"]
        .map(|key| result[key].as_array().cloned().unwrap_or_default());
    if !link.node_link.is_empty() {
        interfaces.push(json!({ "name": link.node_link, "mac": link.node_mac }));
    }
    for address in &link.addresses {
        let mut entry = ip(version, address)?;
        entry["interface"] = interfaces.len().into();
        ips.push(entry);
    }
    let mut pod_interface =
        json!({ "name": environment.interface, "mac": link.mac, "sandbox": environment.sandbox });
    if version >= SpecVersion::V1_1_0 {
        pod_interface["mtu"] = link.mtu.into();
    }
    interfaces.push(pod_interface);
    routes.extend(
        link.routes
            .iter()
            .map(|route| json!({ "dst": route.destination })),
    );
    result["cniVersion"] = version.as_str().into();
    for (key, list) in [("interfaces", interfaces), ("ips", ips), ("routes", routes)] {
        result[key] = list.into();
    }
    Ok(result)
}

/// Converts another network's ADD result to the CNI version that the runtime requested. `result`
/// must be a JSON object.
pub fn convert(mut result: Value, version: SpecVersion) -> Value {
    let [mut ips, mut routes] =
        ["ips", "routes"].map(|key| result[key].as_array().cloned().unwrap_or_default());
    // Results before version 0.3.0 have one object per IP family, instead of the list `ips`.
    for key in ["ip4", "ip6"] {
        let old = result.as_object_mut().and_then(|all| all.remove(key));
        if let Some(old) = old.filter(Value::is_object) {
            ips.push(json!({"address": old["ip"], "gateway": old["gateway"]}));
            routes.extend(old["routes"].as_array().cloned().unwrap_or_default());
        }
    }
    for ip in ips.iter_mut().filter_map(Value::as_object_mut) {
        ip.retain(|key, value| key != "version" && !value.is_null());
        if version < SpecVersion::V1_0_0 {
            let address = ip.get("address").and_then(Value::as_str);
            let is_ipv6 = address.is_some_and(|text| text.contains(':'));
            ip.insert("version".into(), if is_ipv6 { "6" } else { "4" }.into());
        }
    }
    result["cniVersion"] = version.as_str().into();
    result["ips"] = ips.into();
    result["routes"] = routes.into();
    result
}

fn ip(version: SpecVersion, assigned: &AssignedAddress) -> Result<Value, Error> {
    let address: IpAddr = parse::address(&assigned.address).map_err(|_| {
        let message = format!(
            "the Berth server returned the invalid address {:?}; this is a bug, please report it",
            assigned.address
        );
        Error::new(Code::Internal, message)
    })?;
    let mut object = json!({ "address": format!("{address}/{}", assigned.prefix_length) });
    if !assigned.gateway.is_empty() {
        object["gateway"] = Value::String(assigned.gateway.clone());
    }
    if version < SpecVersion::V1_0_0 {
        let family = if address.is_ipv4() { "4" } else { "6" };
        object["version"] = Value::String(family.to_owned());
    }
    Ok(object)
}

#[cfg(test)]
mod tests {
    use berth_proto::v1::AssignedAddress;
    use serde_json::json;

    use super::{convert, success};
    use crate::config::SpecVersion;

    fn pair() -> Vec<AssignedAddress> {
        let address = |address: &str, prefix_length, gateway: &str| AssignedAddress {
            address: address.into(),
            prefix_length,
            gateway: gateway.into(),
            ..AssignedAddress::default()
        };
        vec![
            address("10.0.3.7", 24, "10.0.3.1"),
            address("fd00::7", 64, ""),
        ]
    }

    /// Promise: `version` inside `ips` is there before 1.0.0 and gone from then on; an absent gateway is left out.
    #[test]
    fn each_version_has_its_shape() {
        let old = success(SpecVersion::V0_3_1, &pair(), &[]).expect("a result");
        let expected = json!({ "cniVersion": "0.3.1", "ips": [
            { "version": "4", "address": "10.0.3.7/24", "gateway": "10.0.3.1" },
            { "version": "6", "address": "fd00::7/64" },
        ] });
        assert_eq!(old, expected);
        let new = success(SpecVersion::V1_1_0, &pair(), &[]).expect("a result");
        let expected = json!({ "cniVersion": "1.1.0", "ips": [
            { "address": "10.0.3.7/24", "gateway": "10.0.3.1" },
            { "address": "fd00::7/64" },
        ] });
        assert_eq!(new, expected);
    }

    /// Promise: another network's result keeps its addresses and routes in any version, also from before 0.3.0.
    #[test]
    fn a_foreign_result_is_converted() {
        let routes = json!([{"dst": "0.0.0.0/0"}]);
        let mut result = json!({"cniVersion": "0.2.0", "ip6": {"ip": "fd00::7/64"},
            "ip4": {"ip": "10.0.3.7/24", "gateway": "10.0.3.1", "routes": routes}});
        for version in [SpecVersion::V0_3_1, SpecVersion::V1_1_0] {
            result = convert(result, version);
            let mut expected = success(version, &pair(), &[]).expect("a result");
            expected["routes"] = routes.clone();
            assert_eq!(result, expected);
        }
    }

    /// Promise: an answer without an address is an error, never a success without one.
    #[test]
    fn no_address_is_no_success() {
        assert!(success(SpecVersion::V1_0_0, &[], &[]).is_err());
    }
}
