//! Displays the result of `berthctl import terway`.

use std::collections::BTreeSet;

use serde::Serialize;

use berthctl_common::output::{Document, table};

/// The result of an import from Terway: what happened to each node, the problems found, and the
/// next steps.
#[derive(Debug, Default, Serialize)]
pub struct TerwayImport {
    /// True if this was a dry run, so nothing was changed.
    pub dry_run: bool,
    pub nodes: Vec<NodeReport>,
    /// The problems found, with the most severe first.
    pub findings: BTreeSet<Finding>,
    /// The next steps for the user, one sentence each.
    pub next: Vec<&'static str>,
}

/// The numbers of ENIs, pods and fixed addresses that the import adopts on one node, or would adopt
/// in a dry run.
#[derive(Debug, Serialize)]
pub struct NodeReport {
    pub node: String,
    pub enis: u32,
    pub pods: u32,
    pub fixed_addresses: u32,
    pub state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Ready,
    /// The node has a conflict, so it was left unchanged.
    Blocked,
    /// Terway was stopped on the node, but the import then failed.
    Stopped,
    Imported,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    pub kind: Kind,
    /// The affected node's name, or an empty string if the problem concerns the whole cluster.
    pub node: String,
    /// A message that explains the cause and what to do.
    pub message: String,
}

/// The type of a problem found in an import from Terway. The variants are ordered from most to
/// least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A conflict that prevents the node from being imported.
    Conflict,
    Restart,
    /// A Terway setting that has no equivalent in Berth, or that needs a Helm value.
    Setting,
    Note,
}

impl Finding {
    pub fn new(kind: Kind, node: &str, message: impl Into<String>) -> Self {
        Self {
            kind,
            node: node.to_owned(),
            message: message.into(),
        }
    }
}

impl TerwayImport {
    /// Adds the next steps for the user to the report. `is_last` is true if Terway manages no other
    /// nodes.
    pub fn conclude(&mut self, is_last: bool) {
        self.next.push(if self.has_stopped() {
            "No pod can start on the stopped node. Import it again, or give it back to Terway by removing its label k8s.aliyun.com/ignore-by-terway."
        } else if !self.is_success() {
            "Resolve the conflicts, and import again."
        } else if self.dry_run {
            "Nothing was changed. To import, repeat this with --stop-terway in place of --dry-run."
        } else if is_last {
            "Terway runs on no node any more. Uninstall it, and run `berthctl check` to see which of its pods remain."
        } else {
            "Import the other nodes. Fixed addresses without a pod are imported with the last one."
        });
        if self
            .findings
            .iter()
            .any(|finding| finding.kind == Kind::Restart)
        {
            self.next.push("Before you restart a pod with a fixed address, cordon Terway's remaining nodes: it would get another address there.");
        }
    }

    fn has_stopped(&self) -> bool {
        self.nodes.iter().any(|node| node.state == State::Stopped)
    }
}

impl Document for TerwayImport {
    fn text(&self) -> String {
        let finding = |item: &Finding| {
            vec![
                format!("{:?}", item.kind).to_lowercase(),
                item.node.clone(),
                item.message.clone(),
            ]
        };
        let node = |report: &NodeReport| {
            let [enis, pods, fixed] =
                [report.enis, report.pods, report.fixed_addresses].map(|count| count.to_string());
            vec![
                report.node.clone(),
                enis,
                pods,
                fixed,
                format!("{:?}", report.state).to_lowercase(),
            ]
        };
        let findings = if self.findings.is_empty() {
            "no conflicts found".to_owned()
        } else {
            table::columns(
                &["FINDING", "NODE", "WHY"],
                self.findings.iter().map(finding),
            )
        };
        let nodes = table::columns(
            &["NODE", "ENIS", "PODS", "FIXED ADDRESSES", "STATE"],
            self.nodes.iter().map(node),
        );
        [findings, nodes, self.next.join("\n")].join("\n\n")
    }

    fn is_success(&self) -> bool {
        !self.has_stopped()
            && self
                .findings
                .iter()
                .all(|finding| finding.kind != Kind::Conflict)
    }
}
