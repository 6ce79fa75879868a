//! Validates which pods a claim template selects. Two templates in one namespace must not have the
//! same workload, selector and vSwitch.

use super::slots;
use crate::apply::set_pod_networking::selector;
use crate::apply::{Context, invalid};
use crate::legacy;
use crate::outcome::Refusal;
use crate::row::{ClaimState, ClaimTemplate};
use std::sync::Arc;

pub(super) fn check(
    context: &Context,
    template: &ClaimTemplate,
    known: Option<&Arc<ClaimTemplate>>,
) -> Result<(), Refusal> {
    selector::validated_labels("pod_labels", template.selector.as_ref())?;
    let name = &template.name;
    // Allow changing the workload while no slot is in use, so that a mistake can be corrected
    // without losing the addresses.
    let is_vacant = slots(context, known)
        .iter()
        .all(|(_, claim)| matches!(claim.state, ClaimState::Held { .. }));
    let may_change = is_vacant && !legacy::fixes_template_workload(context.ledger);
    if let Some(before) = known
        && (before.workload != template.workload && !may_change
            || before.vswitch != template.vswitch)
    {
        let reason = format!(
            "claim template {name} is for {}; its vSwitch cannot be changed, and its workload only while no pod has a slot; \
             delete it first, or create another template",
            before.selection()
        );
        return Err(invalid("workload", reason));
    }
    let is_twin = |other: &&Arc<ClaimTemplate>| {
        // Two templates may have the same workload and selector if their vSwitches differ, because
        // they then apply to different interfaces.
        let is_apart = other.vswitch != template.vswitch
            && !legacy::allows_one_template_per_workload(context.ledger);
        other.name != *name
            && other.name.cluster == name.cluster
            && other.name.namespace == name.namespace
            && other.workload == template.workload
            && other.selector == template.selector
            && !is_apart
    };
    let Some(twin) = context.ledger.claim_templates().find(is_twin) else {
        return Ok(());
    };
    let verb = if template.selector.is_some() {
        "have"
    } else {
        "has"
    };
    let reason = format!(
        "{} already {verb} claim template {}; change or delete that one instead",
        template.selection(),
        twin.name
    );
    Err(invalid("workload", reason))
}
