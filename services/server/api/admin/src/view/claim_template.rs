//! Converts a claim template and the claims of its slots to an API message.

use super::claim::claim;
use super::pool::texts;
use berth_domain::Ledger;
use berth_domain::row::ClaimTemplate;
use berth_proto::v1;
use berthd_allocator::release_policy;

pub(crate) fn claim_template(ledger: &Ledger, row: &ClaimTemplate) -> v1::ClaimTemplate {
    let vswitch = ledger.vswitch(row.vswitch);
    let slots = (0..row.slots).filter_map(|number| ledger.claim_named(&row.name.slot(number)));
    v1::ClaimTemplate {
        name: row.name.to_string(),
        workload: row.workload.to_string(),
        pod_labels: row
            .selector
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        vswitch: vswitch.map_or_else(String::new, |vswitch| vswitch.name.to_string()),
        overflow: row.overflow.name().into(),
        policy: release_policy::text(row.policy),
        slots: slots.map(|slot| claim(ledger, slot)).collect(),
        slot_count: row.slots,
        addresses: row.ranges.iter().map(ToString::to_string).collect(),
        warnings: Vec::new(),
        revision: ledger.revision().0,
        security_groups: texts(&row.security_groups),
    }
}
