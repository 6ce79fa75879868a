//! Converts PodNetworking rules to API messages, and adds warnings about likely mistakes.

use berth_domain::Ledger;
use berth_domain::pod_networking::ranked;
use berth_domain::row::{AllocationType, PodNetworking, VSwitch};
use berth_proto::v1;
use std::collections::BTreeSet;

pub(crate) fn pod_networking(ledger: &Ledger, row: &PodNetworking) -> v1::PodNetworking {
    let spec = &row.spec;
    let text = |selector: &Option<_>| selector.as_ref().map(ToString::to_string);
    v1::PodNetworking {
        id: row.id.0,
        name: row.name.to_string(),
        priority: spec.priority,
        pod_selector: text(&spec.selector.pods),
        namespace_selector: text(&spec.selector.namespaces),
        match_all: spec.selector.match_all,
        vswitches: vswitches(ledger, row)
            .map(|row| row.name.to_string())
            .collect(),
        choice: spec.choice.name().into(),
        security_groups: spec
            .security_groups
            .iter()
            .map(ToString::to_string)
            .collect(),
        eni_type: spec.eni_type.name().into(),
        allocation_type: spec.allocation.name().into(),
        release: match spec.allocation {
            AllocationType::Fixed(policy) => berthd_allocator::release_policy::text(policy),
            _ => String::new(),
        },
        revision: ledger.revision().0,
        warnings: warnings(ledger, row),
        reach: None,
        unservable: String::new(),
    }
}

fn vswitches<'a>(ledger: &'a Ledger, row: &'a PodNetworking) -> impl Iterator<Item = &'a VSwitch> {
    let ids = row.spec.vswitches.iter();
    ids.filter_map(|id| ledger.vswitch(*id).map(|row| &**row))
}

/// Returns warnings about settings of the rule that are valid, but probably not what the user
/// intended.
fn warnings(ledger: &Ledger, row: &PodNetworking) -> Vec<String> {
    let spec = &row.spec;
    let selector = &spec.selector;
    let mut messages = Vec::new();
    if !selector.match_all && selector.pods.is_none() && selector.namespaces.is_none() {
        messages.push(
            "the rule has no selector, so it matches no pods; add a pod or namespace selector"
                .into(),
        );
    } else if let Some(first) = shadowed_by(ledger, row) {
        messages.push(format!(
            "the rule never applies, because rule {} comes first and selects all of its pods; raise this rule's priority, or delete one of the two",
            first.name
        ));
    }
    let zones: BTreeSet<&str> = vswitches(ledger, row)
        .map(|row| row.zone.as_str())
        .collect();
    let is_empty = |zone: &&str| {
        let mut nodes = ledger.nodes();
        !nodes.any(|node| node.zone.as_str() == *zone || node.zone.as_str().is_empty())
    };
    let empty: Vec<&str> = zones.into_iter().filter(is_empty).collect();
    if !empty.is_empty() {
        messages.push(format!(
            "no node is in zone {}, so the rule's vSwitches there are not used; no action is needed if nodes will join there later",
            empty.join(", ")
        ));
    }
    messages
}

/// Returns a rule that takes precedence over `row` for all of its pods, so that `row` never
/// applies. Such a rule either has the same selector or selects all pods.
///
/// A rule with fixed addresses does not apply to pods without a stable name. So it can only hide
/// `row` completely if `row` has fixed addresses too.
fn shadowed_by<'a>(ledger: &'a Ledger, row: &PodNetworking) -> Option<&'a PodNetworking> {
    let is_fixed = |rule: &PodNetworking| matches!(rule.spec.allocation, AllocationType::Fixed(_));
    let all = ranked(ledger.pod_networkings().map(|rule| &**rule));
    let mut earlier = all.into_iter().take_while(|rule| rule.id != row.id);
    earlier.find(|rule| {
        let selector = &rule.spec.selector;
        (selector.match_all || *selector == row.spec.selector) && (!is_fixed(rule) || is_fixed(row))
    })
}
