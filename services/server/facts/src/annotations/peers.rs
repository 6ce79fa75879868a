//! Translates the static-address annotations of Calico, kube-ovn, Spiderpool and Terway into
//! Berth's own annotations.
//!
//! An invalid value is passed on unchanged. It is then rejected later, just as if it had been
//! written in Berth's own annotation.

use super::{ADDRESS_ANNOTATION, InterfaceAnnotation, Link, STATIC_ANNOTATION, VSWITCH_ANNOTATION};
use berth_conventions::annotations::{
    CALICO, KUBE_OVN, SPIDERPOOL, TERWAY_NETWORKS, TERWAY_RESERVATION,
};
use berth_conventions::kind::Kind;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

type Annotations = BTreeMap<String, String>;

/// Looks for an annotation of another IP address manager that means the same as Berth's annotation
/// `known`. The annotation must apply to the interface `link`. `owner` is the pod's owner, such as
/// "StatefulSet/db".
pub fn find_for_interface(
    all: &Annotations,
    known: &str,
    link: Link<'_>,
    owner: &str,
) -> Option<InterfaceAnnotation> {
    let (name, value) = match known {
        ADDRESS_ANNOTATION => address(all, link),
        VSWITCH_ANNOTATION => spiderpool(all, link),
        STATIC_ANNOTATION => terway(all, link).or_else(|| {
            // Spiderpool keeps the addresses of a StatefulSet's pods until the StatefulSet scales
            // down, so use the same retention policy.
            let (name, _) =
                spiderpool(all, link).filter(|_| Kind::of(owner) == Kind::StatefulSet)?;
            Some((name, "scale-down".to_owned()))
        }),
        _ => None,
    }?;
    Some(InterfaceAnnotation {
        name: name.to_owned(),
        value,
        is_exact: true,
    })
}

/// Returns the name and value of the Calico or kube-ovn annotation that requests an address for
/// `link`.
///
/// An annotation for the primary pod network is never applied to a secondary interface. Calico or
/// kube-ovn may still be the main plugin, and the annotation is then meant for that plugin.
fn address<'a>(all: &'a Annotations, link: Link<'_>) -> Option<(&'a str, String)> {
    let is_main = link.is_primary();
    let applies_to_link = |name: &str| match KUBE_OVN.iter().find_map(|end| name.strip_suffix(end))
    {
        None => is_main && CALICO.contains(&name),
        Some("ovn") => is_main,
        Some(_) => network(name) == Some(link.network),
    };
    let (name, value) = all.iter().find(|(name, _)| applies_to_link(name))?;
    Some((name, value.clone()))
}

/// Returns true if `name` is a Calico or kube-ovn annotation that requests an address.
pub(crate) fn is_address_annotation(name: &str) -> bool {
    CALICO.contains(&name) || KUBE_OVN.iter().any(|end| name.ends_with(end))
}

/// Returns the name of the secondary network that a kube-ovn annotation applies to.
pub(super) fn network(annotation: &str) -> Option<&str> {
    let provider = KUBE_OVN
        .iter()
        .find_map(|end| annotation.strip_suffix(end))?;
    let provider = provider.strip_suffix(".ovn").unwrap_or(provider);
    provider.rsplit_once('.').map(|(name, _namespace)| name)
}

/// Finds the Spiderpool annotation that applies to `link`. Returns the annotation's name and the
/// first pool or subnet that it lists, which Berth uses as the vSwitch name.
fn spiderpool(all: &Annotations, link: Link<'_>) -> Option<(&'static str, String)> {
    let mut present = SPIDERPOOL.into_iter();
    let (name, text) = present.find_map(|name| Some((name, all.get(name)?)))?;
    let Ok(parsed) = serde_json::from_str::<Value>(text) else {
        return Some((name, text.clone()));
    };
    let interface = link.interface;
    let entry = match parsed.as_array() {
        None => Some(&parsed).filter(|entry| {
            entry["interface"]
                .as_str()
                .is_none_or(|name| name == interface)
        }),
        // An entry without an interface name gets Multus' default name for its position: eth0,
        // net1, net2 and so on.
        Some(list) => { list.iter().enumerate() }.find_map(|(place, entry)| {
            let default = if place == 0 {
                "eth0".to_owned()
            } else {
                format!("net{place}")
            };
            (entry["interface"].as_str().unwrap_or(&default) == interface).then_some(entry)
        }),
    }?;
    let pool = entry["ipv4"][0].as_str().or(entry["ipv6"][0].as_str());
    Some((name, pool.unwrap_or(text).trim().to_owned()))
}

fn equals_ignoring_case(value: &Value, word: &str) -> bool {
    value
        .as_str()
        .is_some_and(|text| text.trim().eq_ignore_ascii_case(word))
}

fn terway(all: &Annotations, link: Link<'_>) -> Option<(&'static str, String)> {
    let Some(text) = all.get(TERWAY_NETWORKS) else {
        let is_set = all
            .get(TERWAY_RESERVATION)?
            .trim()
            .eq_ignore_ascii_case("true");
        return (is_set && link.is_primary()).then(|| (TERWAY_RESERVATION, "ttl=5m".to_owned()));
    };
    let Ok(parsed) = serde_json::from_str::<Value>(text) else {
        return Some((TERWAY_NETWORKS, text.clone()));
    };
    let mut networks = parsed["podNetworks"].as_array()?.iter();
    let own =
        networks.find(|network| equals_ignoring_case(&network["interface"], link.interface))?;
    let allocation = Some(&own["allocationType"])
        .filter(|allocation| equals_ignoring_case(&allocation["type"], "Fixed"))?;
    let policy = match allocation["releaseAfter"].as_str() {
        Some(after) if equals_ignoring_case(&allocation["releaseStrategy"], "TTL") => {
            format!("ttl={after}")
        }
        _ => "never".to_owned(),
    };
    Some((TERWAY_NETWORKS, policy))
}

/// The cloud IDs of the vSwitch and the security groups of the ENI that carries a pod's interface.
#[derive(Debug, Default)]
pub struct CloudIds<'a> {
    pub vswitch: Option<&'a str>,
    pub groups: BTreeSet<&'a str>,
}

/// Lists the fields of Terway's `pod-networks` annotation that Berth does not honour.
///
/// Fields with default values are not listed, and neither are fields that the interface already
/// satisfies. Users have often not written those fields: Terway adds the annotation itself to pods
/// that its PodNetworkings select.
pub fn ignored_terway_fields<'a>(
    text: &str,
    interface: impl Fn(&str) -> Option<CloudIds<'a>>,
) -> Vec<String> {
    let parsed: Value = serde_json::from_str(text).unwrap_or_default();
    let mut ignored = Vec::new();
    for entry in parsed["podNetworks"].as_array().into_iter().flatten() {
        let name = entry["interface"].as_str().unwrap_or_default().trim();
        let Some(actual) = interface(name) else {
            ignored.push(format!("the entry for the interface {name:?}"));
            continue;
        };
        for (field, value) in entry.as_object().into_iter().flatten() {
            let ids: BTreeSet<&str> = value
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
                .collect();
            let is_met = match field.as_str() {
                "interface" | "allocationType" => true,
                "defaultRoute" => name == "eth0",
                "vSwitchOptions" => actual.vswitch.is_some_and(|id| ids.contains(id)),
                "securityGroupIDs" => !ids.is_empty() && ids == actual.groups,
                _ => false,
            };
            if !is_met && !is_default(value) {
                ignored.push(format!("{field} of {name}"));
            }
        }
    }
    ignored
}

fn is_default(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_default),
        Value::Null | Value::Bool(false) => true,
        _ => ["", "Default", "ordered"]
            .iter()
            .any(|word| equals_ignoring_case(value, word)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::id::InterfaceName;
    use berthd_replica::samples::key;

    /// Promise: each field of `pod-networks` that the pod did not get is named. Control: what it has, and defaults, are not.
    #[test]
    fn ignored_fields_are_named() {
        let ignored = |entry: &str| {
            ignored_terway_fields(&format!(r#"{{"podNetworks": [{{{entry}}}]}}"#), |name| {
                (name == "eth0").then(|| CloudIds {
                    vswitch: Some("vsw-a"),
                    groups: ["sg-a"].into(),
                })
            })
        };
        let met = r#""interface": "eth0", "vSwitchOptions": ["vsw-a", "vsw-b"], "securityGroupIDs": ["sg-a"], "extraRoutes": null,
            "defaultRoute": true, "eniOptions": {"eniType": "Default"}, "allocationType": {"type": "Fixed"}"#;
        assert_eq!(ignored(met), [""; 0]);
        for (from, to, named) in [
            ("vsw-a", "vsw-c", "vSwitchOptions of eth0"),
            ("sg-a", "sg-b", "securityGroupIDs of eth0"),
            ("null", r#"[{"dst": "10.0.0.0/8"}]"#, "extraRoutes of eth0"),
            ("Default", "Trunk", "eniOptions of eth0"),
            ("eth0", "eth1", r#"the entry for the interface "eth1""#),
        ] {
            assert_eq!(ignored(&met.replace(from, to)), [named]);
        }
    }

    /// Promise: each peer's annotation is translated for the interface that it is for, and for no other.
    #[test]
    fn peers_are_translated() {
        let pools = r#"[{"ipv4": ["pods"]}, {"ipv4": ["storage", "spare"]}]"#;
        let fixed = r#"{"podNetworks": [{"interface": "eth0", "allocationType": {"type": "Fixed", "releaseStrategy": "TTL", "releaseAfter": "10m0s"}}]}"#;
        let (address, vswitch, policy) =
            (ADDRESS_ANNOTATION, VSWITCH_ANNOTATION, STATIC_ANNOTATION);
        for (name, value, known, on_eth0, on_net1) in [
            (CALICO[0], "[]", address, Some("[]"), None),
            ("ovn.kubernetes.io/ip_pool", "a", address, Some("a"), None),
            (
                "net.web.kubernetes.io/ip_address",
                "a",
                address,
                Some("a"),
                Some("a"),
            ),
            (
                "other.web.kubernetes.io/ip_address",
                "a",
                address,
                None,
                None,
            ),
            (
                "ipam.spidernet.io/ippools",
                pools,
                vswitch,
                Some("pods"),
                Some("storage"),
            ),
            (
                "ipam.spidernet.io/ippools",
                pools,
                policy,
                Some("scale-down"),
                Some("scale-down"),
            ),
            (TERWAY_NETWORKS, fixed, policy, Some("ttl=10m0s"), None),
            (TERWAY_RESERVATION, "true", policy, Some("ttl=5m"), None),
        ] {
            let all = Annotations::from([(name.to_owned(), value.to_owned())]);
            for (interface, expected) in [("eth0", on_eth0), ("net1", on_net1)] {
                let mut key = key("c1");
                key.interface = InterfaceName::new(interface).expect("a name");
                let said =
                    find_for_interface(&all, known, Link::from_attachment(&key), "StatefulSet/db");
                let value = said.map(|said| said.value);
                assert_eq!(value.as_deref(), expected, "{name} {interface}");
            }
        }
    }
}
