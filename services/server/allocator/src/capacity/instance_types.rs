//! Caches the ENI and address limits of instance types. Limits from the cloud API take precedence
//! over the built-in catalogue.

use berth_domain::capacity::{InstanceLimits, catalogue};
use berth_domain::id::InstanceType;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A cache of instance type limits, shared by all its clones. It is kept across leader terms,
/// because the limits of a type never change.
#[derive(Clone, Debug, Default)]
pub struct InstanceTypes {
    /// The limits that the cloud API returned for each type. `None` means that the cloud does not
    /// know the type.
    from_cloud: Arc<RwLock<BTreeMap<InstanceType, Option<InstanceLimits>>>>,
}

// === impl InstanceTypes ===

impl InstanceTypes {
    /// Returns the limits of an instance type, or `None` if neither the cloud's answers nor the
    /// catalogue have them.
    pub fn find(&self, instance_type: &InstanceType) -> Option<InstanceLimits> {
        let from_cloud = self.cloud_answer(instance_type).flatten();
        from_cloud.or_else(|| catalogue::find(instance_type.as_str()))
    }

    fn cloud_answer(&self, instance_type: &InstanceType) -> Option<Option<InstanceLimits>> {
        let from_cloud = self.from_cloud.read();
        from_cloud.get(instance_type).copied()
    }

    /// Returns true if the instance type is unknown, or if its limit for trunk member ENIs is
    /// unknown. Only the cloud API can supply the missing information.
    pub fn lacks_limits(&self, instance_type: &InstanceType) -> bool {
        let known = self.find(instance_type);
        !instance_type.as_str().is_empty()
            && known.is_none_or(|limits| limits.trunk_members().is_none())
    }

    /// Returns how many member ENIs a node of this type can have. A member ENI belongs to one pod,
    /// and is attached through the node's trunk ENI. Returns `None` if the caller must wait for the
    /// cloud API to report that limit.
    pub(crate) fn trunk_members(&self, instance_type: &InstanceType) -> Option<u32> {
        let known = self.find(instance_type);
        let members = known.and_then(|limits| limits.trunk_members());
        let is_final =
            instance_type.as_str().is_empty() || self.cloud_answer(instance_type).is_some();
        members.or(is_final.then_some(0))
    }

    /// Stores the cloud API's answer for an instance type. `limits` is `None` if the cloud does not
    /// know the type.
    pub(crate) fn store_cloud_answer(
        &self,
        instance_type: InstanceType,
        limits: Option<InstanceLimits>,
    ) {
        let mut from_cloud = self.from_cloud.write();
        from_cloud.insert(instance_type, limits);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the cloud's word counts before the catalogue's, for everybody who shares it.
    #[test]
    fn the_cloud_knows_better() {
        let types = InstanceTypes::default();
        let named = |name: &str| InstanceType::new(name).expect("a name");
        let (new, half, whole) = (
            named("ecs.g99.large"),
            named("ecs.g7.4xlarge"),
            named("ecs.g7.xlarge"),
        );
        assert_eq!(types.find(&new), None);
        // Of the second the catalogue does not know whether it can have a trunk.
        assert_eq!(
            [&new, &half, &whole, &named("")].map(|name| types.lacks_limits(name)),
            [true, true, false, false]
        );
        let limits = InstanceLimits {
            enis: 8,
            total_enis: Some(20),
            addresses_per_eni: 30,
            ipv6_per_eni: Some(30),
            can_trunk: Some(true),
            rdma_enis: Some(0),
        };
        let other = types.clone();
        assert_eq!(types.trunk_members(&half), None);
        other.store_cloud_answer(new.clone(), Some(limits));
        other.store_cloud_answer(half.clone(), Some(limits));
        for name in [&new, &half] {
            assert_eq!(types.find(name), Some(limits));
            assert_eq!(
                (types.lacks_limits(name), types.trunk_members(name)),
                (false, Some(12))
            );
        }
        // Waited for no longer.
        let strange = named("ecs.g98.large");
        assert_eq!(types.trunk_members(&strange), None);
        types.store_cloud_answer(strange.clone(), None);
        assert_eq!(types.trunk_members(&strange), Some(0));
    }
}
