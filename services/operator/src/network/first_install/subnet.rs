//! Defines the subnet that Berth chooses, and the Helm value `defaultSubnet`, which adjusts it.
//! This module does no I/O.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The default name and zone of a subnet, the same as in the Helm chart.
pub const NAME: &str = "pods";
pub const ZONE: &str = "default";

/// A subnet that Berth has chosen automatically, with the same keys as in the Helm values.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Subnet {
    pub name: String,
    pub zone: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cidr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv6_cidr: Option<String>,
}

/// The Helm value `defaultSubnet`. It accepts the same keys as an entry in the Helm value
/// `subnets`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct DefaultSubnet(pub Map<String, Value>);

impl DefaultSubnet {
    pub fn text(&self, key: &str) -> Option<String> {
        self.0.get(key)?.as_str().map(str::to_owned)
    }

    /// Returns the index of the subnet in `chosen` that the Helm value `defaultSubnet` applies to.
    /// Returns `None` if `chosen` is empty, or if `defaultSubnet.name` matches no subnet in it.
    ///
    /// Berth chooses only one subnet, but `chosen` can hold several that were inherited from an
    /// earlier install.
    pub fn position(&self, chosen: &[Subnet]) -> Option<usize> {
        let named = |name: &str| chosen.iter().position(|subnet| subnet.name == name);
        match self.text("name") {
            Some(name) => named(&name),
            None => named(NAME).or((!chosen.is_empty()).then_some(0)),
        }
    }

    /// Applies the Helm value `defaultSubnet` to the matching subnet in `chosen`, and returns the
    /// updated list. `defaultSubnet` can override that subnet's zone and ranges.
    pub fn adjust(&self, mut chosen: Vec<Subnet>) -> Vec<Subnet> {
        if let Some(index) = self.position(&chosen) {
            let subnet = &mut chosen[index];
            subnet.zone = self.text("zone").unwrap_or(subnet.zone.clone());
            subnet.cidr = self.text("cidr").or(subnet.cidr.take());
            subnet.ipv6_cidr = self.text("ipv6Cidr").or(subnet.ipv6_cidr.take());
        }
        chosen
    }
}

impl Subnet {
    /// Returns the arguments for Helm's `--set` that describe this subnet. `path` is the prefix of
    /// each key, such as `subnets[0]`.
    pub fn helm_values(&self, path: &str) -> Vec<String> {
        let keys = [
            ("name", Some(&self.name).filter(|name| *name != NAME)),
            ("zone", Some(&self.zone).filter(|zone| *zone != ZONE)),
            ("cidr", self.cidr.as_ref()),
            ("ipv6Cidr", self.ipv6_cidr.as_ref()),
        ];
        keys.iter()
            .filter_map(|(key, value)| Some(format!("{path}.{key}={}", (*value)?)))
            .collect()
    }
}
