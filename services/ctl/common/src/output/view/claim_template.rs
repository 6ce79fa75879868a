//! Displays claim templates, which define the static addresses that a workload's pods share.

use berth_proto::v1;

use super::Item;
use crate::output::table;

/// Formats how many of the template's slots are in use, such as "2 of 5". Each slot holds the
/// static addresses for one pod.
fn taken(template: &v1::ClaimTemplate) -> String {
    let taken = { template.slots.iter() }.filter(|slot| !slot.holder.is_empty());
    format!("{} of {}", taken.count(), template.slot_count)
}

fn slots(slots: &[v1::Claim]) -> String {
    let rows = slots.iter().map(|slot| {
        vec![
            slot.name.clone(),
            slot.addresses.join(","),
            slot.state.clone(),
            slot.holder_pod.clone(),
            slot.node.clone(),
        ]
    });
    table::columns(&["SLOT", "ADDRESSES", "STATE", "POD", "NODE"], rows)
}

impl Item for v1::ClaimTemplate {
    const HEADER: &'static [&'static str] = &[
        "NAME", "WORKLOAD", "VSWITCH", "TAKEN", "OVERFLOW", "POLICY", "WARNINGS",
    ];
    const NONE: &'static str = "no claim templates; create one with `berthctl claim template set`";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.name.clone(),
            format!("{} {}", self.workload, self.pod_labels)
                .trim()
                .to_owned(),
            self.vswitch.clone(),
            taken(self),
            self.overflow.clone(),
            self.policy.clone(),
            self.warnings.join("; "),
        ]]
    }

    fn in_full(&self) -> String {
        let fields = table::fields(&[
            ("name", self.name.clone()),
            ("workload", self.workload.clone()),
            ("pod labels", self.pod_labels.clone()),
            ("vSwitch", self.vswitch.clone()),
            ("addresses", self.addresses.join(", ")),
            ("slots taken", taken(self)),
            ("overflow", self.overflow.clone()),
            ("policy", self.policy.clone()),
            ("security groups", self.security_groups.join(", ")),
            ("warning", self.warnings.join("\n")),
            ("revision", self.revision.to_string()),
        ]);
        format!("{fields}\n\n{}", slots(&self.slots))
    }
}
