//! Displays claim templates, which define the static addresses that a workload's pods share.

use berth_proto::v1;

use super::{Item, wording};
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
            wording::claim_name(&slot.name),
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

    fn reword_row(cells: &mut [String]) {
        wording::reword_column(Self::HEADER, cells, "NAME", wording::claim_name);
        wording::reword_column(Self::HEADER, cells, "POLICY", wording::policy);
    }

    fn in_full(&self) -> String {
        let mut fields = vec![
            ("name", wording::claim_name(&self.name)),
            ("workload", self.workload.clone()),
            ("pod labels", self.pod_labels.clone()),
            ("vSwitch", self.vswitch.clone()),
            ("addresses", self.addresses.join(", ")),
            ("slots taken", taken(self)),
            ("overflow", self.overflow.clone()),
            ("policy", wording::policy(&self.policy)),
            ("security groups", self.security_groups.join(", ")),
        ];
        fields.extend(self.warnings.iter().map(|text| ("warning", text.clone())));
        fields.push(("revision", self.revision.to_string()));
        format!("{}\n\n{}", table::fields(&fields), slots(&self.slots))
    }
}
