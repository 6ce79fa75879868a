//! Finds pods whose bandwidth annotations have no effect. This relies on what the agent sees in the
//! kernel. The CNI configuration would not be reliable, because it may have changed since the pod
//! started.

use super::Mismatch;
use berth_conventions::annotations::{BANDWIDTH, TERWAY_BANDWIDTH};
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::Generation;
use berthd_allocator::sessions::{Sessions, Unshaped};
use berthd_facts::NamedPod;
use std::collections::BTreeMap;

const CHAIN: &str = "install the CNI plugin bandwidth on every node, add {type: bandwidth, capabilities: {bandwidth: true}} to the Helm \
    value network.chained (without Helm: to the conflist's plugins), and re-create the pod";
const BYPASSES: &str = "its packets bypass the node. Remove the annotation, or run the pod on a shared ENI without acceleration, with \
    the CNI plugin bandwidth in the Helm value network.chained. That plugin would not let the pod start as it is now";

pub(super) fn find(ledger: &Ledger, sessions: &Sessions, pod: &NamedPod) -> Option<Mismatch> {
    let annotations = &pod.fact.annotations;
    let mut names = BANDWIDTH.iter().chain(&TERWAY_BANDWIDTH);
    if !names.any(|name| annotations.contains_key(*name)) || pod.fact.is_on_other_network(ledger) {
        return None;
    }
    let rows = ledger.pod_allocations(&pod.cluster, &pod.namespace, &pod.name);
    let uid = pod.fact.uid.as_str();
    let mut own = rows
        .into_iter()
        .filter(|row| uid.is_empty() || ["", uid].contains(&row.pod.uid.as_str()));
    own.find_map(|row| {
        let unshaped = sessions.unshaped(ledger.open_session(row.node)?.epoch)?;
        let warning = warning(annotations, &unshaped, row.generation)?;
        Some(Mismatch {
            allocation: row,
            warnings: vec![format!("{}/{} {warning}", pod.namespace, pod.name)],
            is_dynamic: false,
            reason: Reason::BandwidthNotLimited,
        })
    })
}

/// Describes the pod's ineffective bandwidth annotations and how to fix them, as text that follows
/// the pod's name. Returns `None` if there are none.
fn warning(
    annotations: &BTreeMap<String, String>,
    unshaped: &Unshaped,
    bind: Generation,
) -> Option<String> {
    let mut ignored = Vec::new();
    let mut renaming = String::new();
    for (direction, binds) in [&unshaped.ingress, &unshaped.egress].iter().enumerate() {
        if !binds.contains(&bind) {
            continue;
        }
        let standard = BANDWIDTH[direction];
        let old = TERWAY_BANDWIDTH[direction];
        if annotations.contains_key(standard) {
            ignored.push(standard);
        } else if annotations.contains_key(old) {
            ignored.push(old);
            renaming +=
                &format!("replace {old} with {standard} (in bits per second, such as 10M), ");
        }
    }
    if ignored.is_empty() {
        return None;
    }
    let advice = if unshaped.bypassing.contains(&bind) {
        BYPASSES.to_owned()
    } else {
        renaming + CHAIN
    };
    Some(format!(
        "is annotated with {}, but no such limit is in effect: {advice}",
        ignored.join(" and ")
    ))
}
