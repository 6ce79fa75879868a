//! Says which slot of a claim template is a pod's own.

use berth_domain::id::{ClaimTemplateName, PodName};
use berthd_facts::Facts;

/// The slot of a StatefulSet's pod: its place among the set's ordinals. The template may have fewer slots. None = any other pod.
pub fn ordinal_slot(
    facts: &Facts,
    template: &ClaimTemplateName,
    pod: &PodName,
    owner: &str,
) -> Option<u32> {
    let set = owner.strip_prefix("StatefulSet/")?;
    let ordinal: u32 = pod
        .as_str()
        .strip_prefix(set)?
        .strip_prefix('-')?
        .parse()
        .ok()?;
    let ordinals = facts.ordinals(&template.cluster, &template.namespace, owner);
    ordinal.checked_sub(ordinals.map_or(0, |(range, _)| range.start))
}
