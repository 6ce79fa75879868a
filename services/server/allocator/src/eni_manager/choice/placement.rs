//! Decides which of a pod's interfaces gets a static address when the request names no interface.
//! Such an address comes from a claim key, a claim template or an annotation.
//!
//! The address goes to the first interface whose network uses the vSwitch of that address. If the
//! pod has only one interface, that interface must take the address, or else its ADD fails.

use super::{Allocations, is_first_interface};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::request::{Fit, Placement};
use berth_domain::id::{AttachmentKey, VSwitchName};
use berth_domain::row::{Allocation, VSwitch};
use berthd_facts::annotations::{INTERFACES_ANNOTATION, secondary_networks};
use std::collections::BTreeMap;

/// One interface of a pod that is being started, with the data needed to decide whether it gets the
/// pod's static address.
pub(super) struct StartingInterface<'a> {
    pub add: &'a Add,
    /// The pod's annotations.
    pub annotations: &'a BTreeMap<String, String>,
    pub allocations: &'a Allocations,
    pub world: &'a World<'a>,
}

impl Placement for StartingInterface<'_> {
    fn fit(
        &self,
        vswitch: Option<&VSwitch>,
        annotated: Option<&str>,
        has_it: &dyn Fn(&Allocation) -> bool,
    ) -> Fit {
        let configured = self.add.request.vswitch.as_ref().map(VSwitchName::as_str);
        match vswitch {
            _ if self.others().any(has_it) => Fit::No,
            Some(vswitch) if self.fits(vswitch, configured.or(annotated)) => Fit::Yes,
            Some(_) if self.is_only() => Fit::LastResort,
            None if self.is_first() => Fit::Yes,
            _ => Fit::No,
        }
    }
}

impl StartingInterface<'_> {
    /// Returns the allocations of the sandbox's other interfaces.
    fn others(&self) -> impl Iterator<Item = &Allocation> {
        let own = &self.add.key;
        let rows = self.allocations.values().map(|row| &**row);
        rows.filter(move |row| {
            row.key.container == own.container && row.key.interface != own.interface
        })
    }

    fn is_first(&self) -> bool {
        self.add.key.is_of_cluster_network() || is_first_interface(self.add, self.allocations)
    }

    /// Returns true if this is the pod's only interface: no other interface has an address yet, and
    /// the pod's annotations list no further one.
    fn is_only(&self) -> bool {
        let itself = usize::from(!self.add.key.is_of_cluster_network());
        let is_listing = self.annotations.contains_key(INTERFACES_ANNOTATION);
        self.is_first() && !is_listing && secondary_networks(self.annotations) <= itself
    }

    /// Returns true if this interface should get an address in `vswitch`.
    ///
    /// Interfaces that are allocated together choose at the same time, and cannot see each other's
    /// choices. A later interface of such a group therefore qualifies only if the first interface
    /// is known not to use the vSwitch.
    fn fits(&self, vswitch: &VSwitch, named: Option<&str>) -> bool {
        let first = self.add.group.as_ref().map(|group| &group.first);
        let leader = first.filter(|first| **first != self.add.key);
        match named {
            Some(named) => {
                named == vswitch.name.as_str()
                    && !leader.is_some_and(|key| self.may_use(key, vswitch))
            }
            None => leader.is_none() && self.may_use(&self.add.key, vswitch),
        }
    }

    /// Guesses whether the network in `key`, whose configuration names no vSwitch, may use
    /// `vswitch`. The guess is based on the vSwitches of the network's existing pods, or else on
    /// the network's name.
    fn may_use(&self, key: &AttachmentKey, vswitch: &VSwitch) -> bool {
        let view = self.world.view;
        let used = view.uses().of_network(key);
        if used.contains_key(&vswitch.id) {
            return true;
        }
        // The cluster network may expand into any vSwitch that no other network uses. A vSwitch
        // without a zone is excluded, because it was created for a particular network's definition.
        let is_unclaimed =
            !vswitch.zone.as_str().is_empty() && !view.uses().of_all().contains_key(&vswitch.id);
        let namesake = { view.vswitches() }.find(|row| row.name.as_str() == key.network.as_str());
        if key.is_of_cluster_network() {
            is_unclaimed
        } else {
            used.is_empty() && namesake.is_none_or(|row| row.id == vswitch.id)
        }
    }
}
