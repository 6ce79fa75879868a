//! Determines which slot (numbered claim) of a claim template belongs to a pod.

use super::{AddressRequest, Pod, Rows};
use berth_domain::id::{ClaimTemplateName, PodName};
use berth_domain::row::ClaimTemplate;
use berth_domain::workload::stateful_set_of;
use berthd_facts::{Facts, Lookup};

/// Returns the pod's position among its StatefulSet's ordinals, counted from 0. The position may
/// exceed the template's slots. Returns `None` if the pod is not in a StatefulSet.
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

/// Returns the pod that holds a template's slot (numbered claim), or that held it last. Returns
/// `None` if that pod belongs to a workload which the template no longer selects.
pub(crate) fn pod_of_slot<'a>(
    template: &ClaimTemplate,
    number: u32,
    rows: &'a impl Rows,
) -> Option<&'a PodName> {
    let pod = rows.last_pod(rows.claim_row(&template.name.slot(number))?)?;
    template.selection().may_select(pod).then_some(pod)
}

/// Returns the slot that a pod with this name holds, or held last.
pub fn last_slot(template: &ClaimTemplate, pod: &PodName, rows: &impl Rows) -> Option<u32> {
    (0..template.slots).find(|number| pod_of_slot(template, *number, rows) == Some(pod))
}

/// Returns the only slot (numbered claim) that the pod may take. That is the slot that a pod with
/// the same name had last, or else the slot that matches the pod's ordinal.
///
/// Returns `None` if the pod may take any free slot. This includes the case that the slot for its
/// ordinal belongs to another pod. The pod would otherwise wait for that slot forever.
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

/// Returns the pod for which a free slot (numbered claim) is reserved, if any. A slot is reserved
/// for the pod that had it last in two cases: that pod still exists and requests a slot, or its
/// StatefulSet will create it again.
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
