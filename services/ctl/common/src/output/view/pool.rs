//! Displays a node pool with its settings and its numbers of nodes and ENIs.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::v1;

use super::Item;
use crate::output::table;

/// Formats the pool's vSwitches and marks those that are draining, such as "pods-h, pods-i
/// (draining)".
fn format_vswitches(pool: &v1::NodePool) -> String {
    let shown = |name: &String| {
        if pool.draining.contains(name) {
            format!("{name} (draining)")
        } else {
            name.clone()
        }
    };
    let names: Vec<String> = pool.vswitches.iter().map(shown).collect();
    names.join(", ")
}

fn format_warm_up(pool: &v1::NodePool) -> String {
    match pool.warm_up {
        0 => String::new(),
        count => format!("{count} on a new node"),
    }
}

/// Formats how the pool releases idle addresses, such as "after 10m idle, 5 at once, every 1m".
/// Returns an empty string if it does not release them over time.
fn format_reclaim(pool: &v1::NodePool) -> String {
    let time = |ms| humantime::format_duration(Duration::from_millis(ms)).to_string();
    if pool.reclaim_after_ms == 0 {
        return String::new();
    }
    let mut text = format!("after {} idle", time(pool.reclaim_after_ms));
    if pool.reclaim_batch > 0 {
        text.push_str(&format!(", {} at once", pool.reclaim_batch));
    }
    if pool.reclaim_every_ms > 0 {
        text.push_str(&format!(", every {}", time(pool.reclaim_every_ms)));
    }
    text
}

fn tags(pool: &v1::NodePool) -> String {
    let sorted: BTreeMap<&String, &String> = pool.eni_tags.iter().collect();
    let tags = sorted.iter().map(|(key, value)| format!("{key}={value}"));
    tags.collect::<Vec<_>>().join(", ")
}

fn data_path(pool: &v1::NodePool) -> String {
    let parts = [
        (pool.acceleration, "accelerated"),
        (pool.network_policy_exempt, "exempt from NetworkPolicies"),
    ];
    let on = parts.iter().filter(|(on, _)| *on);
    on.map(|(_, name)| *name).collect::<Vec<_>>().join(", ")
}

fn idle(pool: &v1::NodePool) -> String {
    format!("{}-{}", pool.min_idle, pool.max_idle)
}

impl Item for v1::NodePool {
    const HEADER: &'static [&'static str] = &[
        "NAME",
        "MODE",
        "VSWITCHES",
        "CHOICE",
        "IDLE",
        "NODES",
        "ENIS",
        "JOBS",
    ];
    const NONE: &'static str = "no node pools; create one with `berthctl pool set NAME --vswitch NAME --security-group ID`";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.name.clone(),
            self.mode.clone(),
            format_vswitches(self),
            self.choice.clone(),
            idle(self),
            self.nodes.to_string(),
            self.enis.to_string(),
            self.jobs.to_string(),
        ]]
    }

    fn in_full(&self) -> String {
        table::fields(&[
            ("name", self.name.clone()),
            ("mode", self.mode.clone()),
            ("vSwitches", format_vswitches(self)),
            ("choice", self.choice.clone()),
            (
                "security groups",
                if self.security_groups.is_empty() {
                    "those of each node's instance".to_owned()
                } else {
                    self.security_groups.join(", ")
                },
            ),
            ("idle per node", idle(self)),
            ("warm-up", format_warm_up(self)),
            ("reclaimed", format_reclaim(self)),
            ("ENI tags", tags(self)),
            ("data path", data_path(self)),
            ("blocked ENIs", self.blocked_enis.join(", ")),
            ("nodes", self.nodes.to_string()),
            ("ENIs", self.enis.to_string()),
            ("cloud jobs in progress", self.jobs.to_string()),
            ("revision", self.revision.to_string()),
            ("warning", self.warnings.join("; ")),
        ])
    }
}
