//! Displays claims. A claim reserves static addresses, so that they survive pod restarts. It serves
//! either one pod or several pods in turn.

use std::time::Duration;

use berth_proto::v1;

use super::{Item, wording};
use crate::output::table;

/// Formats the time until the claim expires in whole seconds, such as "9m 58s". Returns an empty
/// string if it is not expiring.
fn ends_in(claim: &v1::Claim) -> String {
    let left = claim.ends_in_ms.map(|ms| Duration::from_secs(ms / 1_000));
    left.map_or_else(String::new, |left| {
        humantime::format_duration(left).to_string()
    })
}

/// Formats the maximum time until the next pod can take over the claim's addresses, such as "52s at
/// the latest". Returns an empty string if there is no such wait.
pub(super) fn awaits_in(claim: &v1::Claim) -> String {
    let left = { claim.awaits_ms }.map(|ms| Duration::from_secs(ms.div_ceil(1_000)));
    left.map_or_else(String::new, |left| {
        format!("{} at the latest", humantime::format_duration(left))
    })
}

impl Item for v1::Claim {
    const HEADER: &'static [&'static str] = &[
        "NAME",
        "ADDRESSES",
        "VSWITCH",
        "POLICY",
        "STATE",
        "NODE",
        "ENDS IN",
    ];
    const NONE: &'static str = "no claims; create one with `berthctl claim create`, or with the pod annotation berth.io/static-address";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.name.clone(),
            self.addresses.join(","),
            self.vswitch.clone(),
            self.policy.clone(),
            self.state.clone(),
            self.node.clone(),
            ends_in(self),
        ]]
    }

    fn reword_row(cells: &mut [String]) {
        wording::reword_column(Self::HEADER, cells, "NAME", wording::claim_name);
        wording::reword_column(Self::HEADER, cells, "POLICY", wording::policy);
    }

    fn in_full(&self) -> String {
        let egress = match &self.egress {
            Some(status) => egress_fields(status),
            // An egress claim that was created by an import has an address, but no pod selector
            // yet.
            None if v1::is_egress_claim(&self.name) => {
                let name = wording::claim_name(&self.name);
                let why = format!(
                    "it selects no pods yet; run `berthctl claim set {name} --pod-labels SELECTOR`"
                );
                vec![("not ready", why)]
            }
            None => Vec::new(),
        };
        let own = [
            ("name", wording::claim_name(&self.name)),
            ("description", self.description.clone()),
            ("addresses", self.addresses.join(", ")),
            ("vSwitch", self.vswitch.clone()),
            ("next addresses", self.next_addresses.join(", ")),
            ("next vSwitch", self.next_vswitch.clone()),
            ("policy", wording::policy(&self.policy)),
            ("state", self.state.clone()),
            ("holder", self.holder.clone()),
            ("node", self.node.clone()),
            ("pod", self.holder_pod.clone()),
            ("ends in", ends_in(self)),
            (
                "ends with",
                String::from(if self.is_ending { "its pod" } else { "" }),
            ),
            (
                "failover",
                self.failover.clone().unwrap_or_default().explanation,
            ),
            ("next pod waits for", self.awaits.clone()),
            ("wait ends in", awaits_in(self)),
            ("reserved in the cloud", in_cloud(self).to_owned()),
            ("address lost to", self.lost_to.clone()),
            ("security groups", self.security_groups.join(", ")),
            ("generation", self.generation.to_string()),
            ("revision", self.revision.to_string()),
        ];
        table::fields(&[own.as_slice(), &egress].concat())
    }
}

fn egress_fields(egress: &v1::EgressStatus) -> Vec<(&'static str, String)> {
    let spec = egress.spec.clone().unwrap_or_default();
    let selector = if spec.pod_selector.is_empty() {
        "all pods"
    } else {
        &spec.pod_selector
    };
    let pods = egress
        .pods
        .iter()
        .map(|pod| format!("{} on {}", pod.name, pod.node));
    let ending = if egress.is_ending {
        "once its nodes have confirmed"
    } else {
        ""
    };
    let selection = vec![
        ("selects", selector.to_owned()),
        ("destinations", spec.destinations.join(", ")),
        ("except", spec.except.join(", ")),
        ("pods", Vec::from_iter(pods).join(", ")),
        ("ports per node", spec.ports_per_node.to_string()),
    ];
    let ports = ports_by_node("ports", &egress.blocks);
    let draining = ports_by_node("draining ports", &egress.draining_blocks);
    let state = vec![
        ("announced by", egress.announcing.join(", ")),
        ("announcers", egress.announcers.join(", ")),
        ("not ready", egress.unready.clone()),
        ("ends", ending.to_owned()),
    ];
    [selection, ports, draining, state].concat()
}

/// Returns one field named `label` for each node, such as "1024-5055, 9088-11103 on worker-1
/// (6048 ports)". Adjacent port ranges of the same node are merged.
fn ports_by_node(label: &'static str, blocks: &[v1::PortBlock]) -> Vec<(&'static str, String)> {
    let lines = v1::ranges_by_node(blocks)
        .into_iter()
        .map(|(node, ranges)| {
            let texts = Vec::from_iter(
                ranges
                    .iter()
                    .map(|ports| format!("{}-{}", ports.start(), ports.end())),
            );
            let total: usize = ranges.into_iter().map(Iterator::count).sum();
            format!("{} on {node} ({total} ports)", texts.join(", "))
        });
    lines.map(|line| (label, line)).collect()
}

fn in_cloud(claim: &v1::Claim) -> &'static str {
    match claim.is_in_cloud {
        Some(true) => "yes",
        Some(false) => "not yet",
        None => "",
    }
}

/// A claim whose workload or namespace no longer exists.
#[derive(Debug, serde::Serialize)]
pub struct Orphan(pub v1::Claim);

impl Item for Orphan {
    const HEADER: &'static [&'static str] = &["NAME", "ADDRESSES", "VSWITCH", "GONE"];
    const NONE: &'static str = "no claim has outlived its workload or namespace";

    fn rows(&self) -> Vec<Vec<String>> {
        let Self(claim) = self;
        vec![vec![
            claim.name.clone(),
            claim.addresses.join(","),
            claim.vswitch.clone(),
            claim.orphaned_by.clone(),
        ]]
    }
}
