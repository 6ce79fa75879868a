//! Parses the Helm values `subnets` and `defaultSubnet` from the chart's ConfigMap. This module
//! does no I/O.

use serde_json::Value;

use super::first_install::{DefaultSubnet, Subnet};
use super::plan::{Data, read_key};

const DEFAULT_SUBNET: &str = "defaultSubnet.json";

/// The Helm values that describe subnets. The chart's ConfigMap stores them under separate keys,
/// and not in `network.json`, because an older operator would reject an unknown field there.
#[derive(Debug, Default)]
pub struct SubnetValues {
    /// The entries of `subnets`.
    listed: Vec<Value>,
    pub default_subnet: DefaultSubnet,
    /// True if Berth should choose a subnet automatically. That is the case if the Helm values set
    /// `defaultSubnet`, or list no `subnets`.
    pub is_automatic: bool,
    /// True if the Helm value `network.routes` is unset. Pods then need a default route for each IP
    /// family that the subnets use.
    pub has_default_routes: bool,
}

impl SubnetValues {
    pub fn read(data: &Data) -> Result<Self, String> {
        let network: Value = read_key(data, "network.json")?;
        let default_subnet = if data.contains_key(DEFAULT_SUBNET) {
            read_key(data, DEFAULT_SUBNET)?
        } else {
            DefaultSubnet::default()
        };
        Ok(Self {
            listed: read_key(data, "subnets.json")?,
            default_subnet,
            is_automatic: data.contains_key("automatic"),
            has_default_routes: data.contains_key("defaultRoutes")
                || network["ipam"]["routes"].is_null(),
        })
    }

    /// Returns true if `subnets` has an entry with this name.
    pub fn lists(&self, name: &str) -> bool {
        self.listed.iter().any(|subnet| subnet["name"] == name)
    }

    /// Returns true if the Helm values still ask for the subnet that Berth chooses automatically.
    ///
    /// That is always the case if the Helm value `subnets` is empty. Otherwise, `defaultSubnet`
    /// must be set, and `defaultSubnet.autoAssign` must not be false.
    ///
    /// When this returns false, the user can delete the chosen subnet, for example after moving all
    /// pods to another range.
    pub fn wants_chosen(&self) -> bool {
        let is_closed = self.default_subnet.0.get("autoAssign") == Some(&Value::Bool(false));
        self.is_automatic && (self.listed.is_empty() || !is_closed)
    }

    pub fn listed_names(&self) -> Vec<String> {
        self.listed_texts(&["name"])
    }

    pub fn listed_cidrs(&self) -> Vec<String> {
        self.listed_texts(&["cidr", "ipv6Cidr"])
    }

    fn listed_texts(&self, keys: &[&str]) -> Vec<String> {
        let values = self
            .listed
            .iter()
            .flat_map(|subnet| keys.iter().map(|key| &subnet[*key]));
        values
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    }

    /// Returns the arguments for Helm's `--set` that set the `chosen` subnets explicitly.
    ///
    /// If the Helm values have no `defaultSubnet`, the arguments use the form
    /// `subnets[N].KEY=VALUE`, because programs read that form from the JSON output of
    /// `berthctl status`. Otherwise they use `defaultSubnet.KEY=VALUE`.
    pub fn helm_values(&self, chosen: &[Subnet]) -> Vec<String> {
        if self.default_subnet.0.is_empty() {
            let entries = chosen.iter().enumerate();
            return entries
                .flat_map(|(index, subnet)| subnet.helm_values(&format!("subnets[{index}]")))
                .collect();
        }
        let index = self.default_subnet.position(chosen);
        index.map_or_else(Vec::new, |index| chosen[index].helm_values("defaultSubnet"))
    }
}
