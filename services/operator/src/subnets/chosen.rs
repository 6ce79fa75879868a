//! Creates a VSwitch object for each subnet that Berth chose automatically, and applies the Helm
//! value `defaultSubnet` to these objects.
//!
//! An existing object may come from an earlier install, or may have been edited with kubectl. So
//! the operator changes only the fields that `defaultSubnet` sets. It uses server-side apply with a
//! separate field manager. If the user later removes a field from `defaultSubnet`, Kubernetes
//! removes that field from the object too.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::core::DynamicObject;
use kube::{Api, ResourceExt};
use serde_json::{Map, Value, json};

use super::Declared;
use crate::failure::{Failure, with_timeout};
use crate::network::first_install::{self, Subnet};
use crate::network::{SubnetValues, recorded_subnets};
use crate::resources::{FIELD_MANAGER, Resources};

const DEFAULT_SUBNET_MANAGER: &str = "berth-operator-default-subnet";

/// The subnets that Berth chose, and the Helm values that concern them.
pub struct Chosen {
    values: SubnetValues,
    /// The chosen subnets, or `None` if Berth has not chosen any.
    subnets: Option<Vec<Subnet>>,
}

impl Chosen {
    /// Reads the subnets that Berth chose, and the Helm values in the chart's ConfigMap, whose name
    /// is `source`.
    pub async fn read(maps: &Api<ConfigMap>, source: &str) -> Result<Self, Failure> {
        let source = with_timeout(maps.get(source)).await?;
        let decision = first_install::read(maps).await?;
        Ok(Self {
            // Ignore Helm values that cannot be parsed. The task that configures the nodes already
            // reports that error.
            values: SubnetValues::read(&source.data.unwrap_or_default()).unwrap_or_default(),
            subnets: decision.as_ref().and_then(recorded_subnets),
        })
    }

    /// Returns true if Berth is to choose a subnet, and has not done so yet.
    pub fn is_pending(&self) -> bool {
        self.values.is_automatic && self.subnets.is_none()
    }

    /// Returns a message if the Helm value `defaultSubnet` is set, but cannot be applied to any
    /// subnet.
    pub fn refusal(&self) -> Option<String> {
        let chosen = self.subnets.as_ref()?;
        let value = &self.values.default_subnet;
        if value.0.is_empty() {
            return None;
        }
        match (value.position(chosen), chosen.first()) {
            (Some(index), _) => self.values.lists(&chosen[index].name).then(|| {
                format!(
                    "the Helm value defaultSubnet is ignored, because subnets also describes the subnet {}; move its keys to that entry",
                    chosen[index].name
                )
            }),
            (None, Some(subnet)) => Some(format!(
                "the Helm value defaultSubnet is ignored, because the chosen subnet cannot be renamed; set defaultSubnet.name={}",
                subnet.name
            )),
            (None, None) => Some(
                "the Helm value defaultSubnet is ignored, because Berth chose no subnet for this install; move its keys to an entry of subnets".into(),
            ),
        }
    }

    /// Returns the specs to apply to the VSwitch objects of the subnets that Berth chose.
    pub async fn changes(&self, objects: &Resources) -> Result<Vec<Declared>, Failure> {
        let chosen = self.subnets.as_deref().unwrap_or_default();
        let target = self.values.default_subnet.position(chosen);
        let mut changes = Vec::new();
        for (index, subnet) in chosen.iter().enumerate() {
            let mut fields = Map::new();
            if target == Some(index) {
                fields.clone_from(&self.values.default_subnet.0);
            }
            let object = objects.get(&subnet.name).await?;
            changes.extend(change(&self.values, subnet, fields, object.as_ref()));
        }
        Ok(changes)
    }
}

/// Returns the spec to apply to `object`, the VSwitch of a subnet that Berth chose. Returns `None`
/// if the object must be left alone. `fields` holds the settings from the Helm value
/// `defaultSubnet` that concern this subnet.
fn change(
    values: &SubnetValues,
    subnet: &Subnet,
    mut fields: Map<String, Value>,
    object: Option<&DynamicObject>,
) -> Option<Declared> {
    let is_listed = values.lists(&subnet.name);
    let mut decided = json!(subnet).as_object().cloned().unwrap_or_default();
    decided.remove("name");
    fields.remove("name");
    let declare = |manager: &'static str, spec: Map<String, Value>| Declared {
        name: subnet.name.clone(),
        spec: spec.into(),
        manager,
    };
    let Some(object) = object else {
        if is_listed || !values.wants_chosen() {
            return None;
        }
        let manager = if fields.is_empty() {
            FIELD_MANAGER
        } else {
            DEFAULT_SUBNET_MANAGER
        };
        decided.extend(fields);
        return Some(declare(manager, decided));
    };
    let mut entries = object.managed_fields().iter();
    let owned = entries
        .find(|entry| entry.manager.as_deref() == Some(DEFAULT_SUBNET_MANAGER))
        .and_then(|entry| entry.fields_v1.as_ref()?.0.get("f:spec"));
    if is_listed {
        return owned.map(|_| declare(DEFAULT_SUBNET_MANAGER, Map::new()));
    }
    // A subnet must have a zone and ranges. So if the user removes one of these fields from
    // `defaultSubnet`, apply the value that Berth chose, instead of letting Kubernetes delete the
    // field.
    decided.retain(|key, _| owned.is_some_and(|owned| owned.get(format!("f:{key}")).is_some()));
    decided.extend(fields);
    (owned.is_some() || !decided.is_empty()).then(|| declare(DEFAULT_SUBNET_MANAGER, decided))
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, json};

    use super::{Subnet, SubnetValues, change};

    /// Promise: a deleted chosen subnet stays deleted once the values have moved on to other subnets. Otherwise it comes back (the controls).
    #[test]
    fn a_replaced_subnet_stays_deleted() {
        let subnet: Subnet = serde_json::from_value(
            json!({"name": "pods", "zone": "default", "cidr": "10.144.0.0/16"}),
        )
        .expect("a subnet");
        let other = json!([{"name": "pods-2", "cidr": "10.200.0.0/16"}]);
        for (listed, default_subnet, is_created) in [
            (json!([]), json!({"autoAssign": false}), true),
            (other.clone(), json!({"fencing": "Lease"}), true),
            (other, json!({"autoAssign": false}), false),
        ] {
            let data = [
                ("automatic", json!(true)),
                ("network.json", json!({})),
                ("subnets.json", listed),
                ("defaultSubnet.json", default_subnet),
            ];
            let data = data.map(|(key, value)| (key.to_owned(), value.to_string()));
            let values = SubnetValues::read(&data.into()).expect("good values");
            assert_eq!(
                change(&values, &subnet, Map::new(), None).is_some(),
                is_created,
                "{values:?}"
            );
        }
    }
}
