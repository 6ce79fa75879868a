//! Displays PodNetworking rules, the pods that they apply to, and which rule applies to a given
//! pod.

use berth_proto::v1;
use serde::Serialize;

use super::{Item, yes_or_no};
use crate::output::Document;
use crate::output::table;

/// The result of a dry run of `berthctl policy set`: the rule as it would be, without having been
/// saved.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct DryRun(pub v1::PodNetworking);

/// The result of `berthctl policy match`: which PodNetworking rule applies to a pod, and why the
/// others do not.
#[derive(Debug, Serialize)]
pub struct Match {
    /// The pod, as "namespace/name".
    pub pod: String,
    /// The leader's result of matching the pod against all rules.
    #[serde(flatten)]
    pub answer: v1::MatchPodResponse,
}

/// Formats a rule's pod selector or namespace selector. An absent or empty selector is normally
/// shown as "all". It is shown as "none" if the rule has neither selector and no `match_all`,
/// because such a rule selects no pods.
fn format_selector(rule: &v1::PodNetworking, selector: &Option<String>) -> String {
    let is_selected = rule.pod_selector.is_some() || rule.namespace_selector.is_some();
    match selector.as_deref() {
        Some(text) if !text.is_empty() => text,
        None if !rule.match_all && !is_selected => "none",
        _ => "all",
    }
    .to_owned()
}

/// Formats a rule's allocation type and release policy, such as "fixed, ttl=10m".
fn addresses(rule: &v1::PodNetworking) -> String {
    match rule.release.as_str() {
        "" => rule.allocation_type.clone(),
        release => format!("{}, {release}", rule.allocation_type),
    }
}

/// Rewords the result of [`addresses`] for people.
fn reworded_addresses(text: &str) -> String {
    match text.split_once(", ") {
        Some((kind, release)) => format!("{kind}, {}", super::wording::policy(release)),
        None => text.to_owned(),
    }
}

fn format_vswitches(rule: &v1::PodNetworking) -> String {
    match rule.vswitches.len() {
        0 | 1 => rule.vswitches.join(""),
        _ => format!("{} ({})", rule.vswitches.join(", "), rule.choice),
    }
}

fn format_reach(reach: &v1::PodReach) -> String {
    let v1::PodReach {
        pods,
        selected,
        applies,
        some,
        ..
    } = reach;
    let more = if *applies > some.len() as u64 {
        ", ..."
    } else {
        ""
    };
    let named = if some.is_empty() {
        String::new()
    } else {
        format!(": {}{more}", some.join(", "))
    };
    format!("{applies} of {pods} pods (its selectors match {selected}){named}")
}

/// Describes how many of the pods that a rule applies to are running with another vSwitch or other
/// security groups than the rule specifies. Returns an empty string if there are none, so that the
/// table omits the line.
fn format_nonconforming(reach: &v1::PodReach) -> String {
    match reach.outside {
        0 => String::new(),
        count => format!(
            "{count} of them, with another vSwitch or other security groups; see `berthctl check`"
        ),
    }
}

fn in_full(rule: &v1::PodNetworking, tried: &str) -> String {
    table::fields(&[
        ("dry run", tried.to_owned()),
        ("name", rule.name.clone()),
        ("ready", yes_or_no(rule.unservable.is_empty())),
        ("priority", rule.priority.to_string()),
        ("pods", format_selector(rule, &rule.pod_selector)),
        (
            "namespaces",
            format_selector(rule, &rule.namespace_selector),
        ),
        (
            "applies to",
            rule.reach.as_ref().map_or_else(String::new, format_reach),
        ),
        (
            "outside it",
            rule.reach
                .as_ref()
                .map_or_else(String::new, format_nonconforming),
        ),
        ("vSwitches", format_vswitches(rule)),
        ("security groups", rule.security_groups.join(", ")),
        ("ENI type", rule.eni_type.clone()),
        ("addresses", reworded_addresses(&addresses(rule))),
        ("revision", rule.revision.to_string()),
        ("warning", rule.warnings.join("; ")),
    ])
}

impl Item for v1::PodNetworking {
    const HEADER: &'static [&'static str] = &[
        "NAME",
        "PRIORITY",
        "PODS",
        "NAMESPACES",
        "VSWITCHES",
        "ADDRESSES",
        "READY",
    ];
    const NONE: &'static str = "no PodNetworking rules, so pods get addresses according to their node's zone and their annotations; \
        create a rule with `berthctl policy set NAME --pod-labels SELECTOR`";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.name.clone(),
            self.priority.to_string(),
            format_selector(self, &self.pod_selector),
            format_selector(self, &self.namespace_selector),
            format_vswitches(self),
            addresses(self),
            yes_or_no(self.unservable.is_empty()),
        ]]
    }

    fn reword_row(cells: &mut [String]) {
        super::wording::reword_column(Self::HEADER, cells, "ADDRESSES", reworded_addresses);
    }

    fn in_full(&self) -> String {
        in_full(self, "")
    }
}

impl Document for DryRun {
    fn text(&self) -> String {
        in_full(
            &self.0,
            "nothing was changed; the rule would look like this",
        )
    }
}

impl Document for Match {
    fn text(&self) -> String {
        let answer = &self.answer;
        let mut parts = vec![match &answer.applies {
            Some(rule) => format!("PodNetworking {} applies to pod {}", rule.name, self.pod),
            None => format!("no PodNetworking applies to pod {}", self.pod),
        }];
        if !answer.annotations.is_empty() {
            parts.push(format!(
                "the pod's annotations take precedence: {}",
                answer.annotations.join(", ")
            ));
        }
        if !answer.request.is_empty() {
            parts.push(format!(
                "the pod should have:\n  {}",
                answer.request.join("\n  ")
            ));
        }
        parts.extend(answer.applies.as_ref().map(Item::in_full));
        if !answer.others.is_empty() {
            let rows = answer.others.iter().map(|other| {
                let priority = other.priority.to_string();
                vec![other.name.clone(), priority, other.reason.clone()]
            });
            parts.push(table::columns(&["OTHER", "PRIORITY", "WHY NOT"], rows));
        }
        parts.join("\n\n")
    }
}
