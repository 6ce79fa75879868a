//! Reads the main CNI plugin's configuration to find out which subnets would work for its pods. The
//! servers use the result only as a hint when they choose a subnet. They never refuse a request
//! because of it.

use std::net::IpAddr;

use berth_proto::v1::MainPlugin;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use serde_json::Value;

use super::section::Section;

/// The bridge name that the `bridge` plugin uses by default.
const BRIDGE: &str = "cni0";

/// Describes how the main CNI plugin connects its pods. The main plugin is the one that creates the
/// interface, and calls berth-cni to get an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MainPluginInfo {
    routes_subnets: bool,
    is_gateway: bool,
    /// The name of the host interface that the pods are attached to, such as the bridge or the
    /// macvlan master.
    link: Option<String>,
}

// === impl Above ===

impl MainPluginInfo {
    /// Reads the main plugin's settings from the top level of the configuration. Returns `None` for
    /// an unrecognized plugin type.
    pub fn read(top: &Section<'_>) -> Option<Self> {
        let text = |key| top.value(key).and_then(Value::as_str).map(str::to_owned);
        let is = |key| top.value(key) == Some(&Value::Bool(true));
        let on_link = |link, is_gateway| {
            Some(Self {
                routes_subnets: false,
                is_gateway,
                link,
            })
        };
        match text("type")?.as_str() {
            // These plugins add a route for each pod, so they work with any subnet.
            "ptp" | super::PLUGIN_TYPE => Some(Self {
                routes_subnets: true,
                is_gateway: false,
                link: None,
            }),
            "bridge" => on_link(
                text("bridge").or_else(|| Some(BRIDGE.to_owned())),
                is("isGateway") || is("isDefaultGateway"),
            ),
            "macvlan" | "ipvlan" if !is("linkInContainer") => on_link(text("master"), false),
            "macvlan" | "ipvlan" => on_link(None, false),
            _ => None,
        }
    }

    /// Converts to the protobuf message, and adds the current addresses of the host interface. The
    /// address list is empty if that interface does not exist yet.
    pub fn to_wire(&self) -> MainPlugin {
        let own = |found: InterfaceAddress| {
            let is_own = self.link.as_ref() == Some(&found.interface_name);
            let storage = found.address.filter(|_| is_own)?;
            let ipv4 = storage.as_sockaddr_in().map(|at| IpAddr::from(at.ip()));
            ipv4.or_else(|| storage.as_sockaddr_in6().map(|at| IpAddr::from(at.ip())))
        };
        let all = self.link.as_ref().and_then(|_| getifaddrs().ok());
        let addresses = all.into_iter().flatten().filter_map(own);
        MainPlugin {
            routes_subnets: self.routes_subnets,
            is_gateway: self.is_gateway,
            addresses: addresses.map(|at| at.to_string()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(config: &Value) -> Option<MainPluginInfo> {
        MainPluginInfo::read(&Section::new("", config).expect("an object"))
    }

    /// Promise: a bridge serves one subnet, the one that it has an address of; ptp any; of others nothing is said.
    #[test]
    fn plugins_are_known() {
        let bridge = json!({"type": "bridge", "bridge": "lo", "isGateway": true});
        let said = read(&bridge).expect("known").to_wire();
        assert!(!said.routes_subnets && said.is_gateway);
        assert!(said.addresses.contains(&"127.0.0.1".to_owned()), "{said:?}");
        let ptp = read(&json!({"type": "ptp"})).expect("known").to_wire();
        assert!(ptp.routes_subnets && ptp.addresses.is_empty());
        let unnamed = read(&json!({"type": "bridge"})).expect("known");
        assert_eq!(unnamed.link.as_deref(), Some("cni0"));
        assert!(!unnamed.is_gateway);
        let macvlan = read(&json!({"type": "macvlan", "master": "eth1"}));
        assert_eq!(macvlan.expect("known").link.as_deref(), Some("eth1"));
        assert_eq!(read(&json!({"type": "sriov"})), None);
    }
}
