//! Says which slot of a claim template is a pod's own.

use super::{AddressRequest, Pod, Rows};
use berth_domain::id::{ClaimTemplateName, PodName};
use berth_domain::row::ClaimTemplate;
use berth_domain::workload::stateful_set_of;
use berthd_facts::{Facts, Lookup};

/// A pod's place among its StatefulSet's ordinals. The template may have fewer slots. None = any other pod.
pub fn ordinal_slot(
    facts: &Facts,
    template: &ClaimTemplateName,
    pod: &PodName,
    owner: &str,
) -> Option<u32> {
    let (_, ordinal) = stateful_set_of(pod).filter(|(set, _)| set == owner)?;
    let ordinals = facts.ordinals(&template.cluster, &template.namespace, owner);
    ordinal.checked_sub(ordinals.map_or(0, |(range, _)| range.start))
}

/// The pod that has a slot, or had it last. A pod of the template's former workload does not count.
pub(crate) fn pod_of_slot<'a>(
    template: &ClaimTemplate,
    number: u32,
    rows: &'a impl Rows,
) -> Option<&'a PodName> {
    let pod = rows.last_pod(rows.claim_row(&template.name.slot(number))?)?;
    template.selection().may_select(pod).then_some(pod)
}

/// The slot that a pod of this name has, or had last.
pub fn last_slot(template: &ClaimTemplate, pod: &PodName, rows: &impl Rows) -> Option<u32> {
    (0..template.slots).find(|number| pod_of_slot(template, *number, rows) == Some(pod))
}

/// The only slot that a pod takes: its name's last, or else its ordinal's. None = it takes any free one, also if its ordinal's is
/// another pod's, because waiting for that would never end.
pub fn own_slot(
    template: &ClaimTemplate,
    pod: &PodName,
    owner: &str,
    rows: &impl Rows,
    facts: &Facts,
) -> Option<u32> {
    last_slot(template, pod, rows).or_else(|| {
        ordinal_slot(facts, &template.name, pod, owner)
            .filter(|number| pod_of_slot(template, *number, rows).is_none())
    })
}

/// The slot's last pod, if that still asks for a slot, or its StatefulSet will create it again.
pub fn reserved_for<'a>(
    template: &ClaimTemplate,
    number: u32,
    rows: &'a impl Rows,
    facts: &Facts,
) -> Option<&'a PodName> {
    let ClaimTemplateName {
        cluster, namespace, ..
    } = &template.name;
    let name = pod_of_slot(template, number, rows)?;
    let is_expected = if let Lookup::Known(fact, _) = facts.pod(cluster, namespace, name)
        && !fact.no_address
        && !facts.is_past_grace_period(&fact)
    {
        let is_selected = fact.is_selected_by(template.selection());
        let pod = Pod::with_fact(cluster, namespace, name, fact, facts);
        is_selected && AddressRequest::of_pod(&pod, rows).template().is_some()
    } else {
        let (set, ordinal) = stateful_set_of(name)?;
        let (ordinals, _) = facts.ordinals(cluster, namespace, &set)?;
        ordinals.contains(&ordinal)
    };
    is_expected.then_some(name)
}
