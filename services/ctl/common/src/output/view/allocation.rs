//! Displays allocations, which are the addresses that are assigned to a pod's interface.

use berth_proto::v1;

use super::{Item, moment, wording, yes_or_no};
use crate::output::table;

/// Returns the allocation's pod as "namespace/name". Returns only the name, which may be empty, if
/// either part is unknown.
pub fn pod_name(allocation: &v1::Allocation) -> String {
    let pod = allocation.pod.clone().unwrap_or_default();
    if pod.namespace.is_empty() || pod.name.is_empty() {
        pod.name
    } else {
        format!("{}/{}", pod.namespace, pod.name)
    }
}

impl Item for v1::Allocation {
    const HEADER: &'static [&'static str] =
        &["POD", "ADDRESSES", "NODE", "VSWITCH", "STATIC", "BOUND AT"];
    const NONE: &'static str = "no allocations found";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            pod_name(self),
            self.addresses.join(","),
            self.node.clone(),
            self.vswitch.clone(),
            yes_or_no(!self.claim.is_empty()),
            moment(self.bound_wall_ms),
        ]]
    }

    fn in_full(&self) -> String {
        let attachment = self.attachment.clone().unwrap_or_default();
        let pod = self.pod.clone().unwrap_or_default();
        table::fields(&[
            ("pod", pod_name(self)),
            ("pod uid", pod.uid),
            ("addresses", self.addresses.join(", ")),
            ("node", self.node.clone()),
            ("vSwitch", self.vswitch.clone()),
            ("ENI", self.eni.clone()),
            ("claim", wording::claim_name(&self.claim)),
            ("cluster", attachment.cluster),
            ("network", attachment.network),
            ("container", attachment.container_id),
            ("interface", attachment.interface),
            ("bound at", moment(self.bound_wall_ms)),
            ("bound in revision", self.bound_revision.to_string()),
            ("generation", self.generation.to_string()),
        ])
    }
}
