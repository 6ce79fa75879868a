//! Defines `Finding`: one problem with one object, as shown by `berthctl check`, Kubernetes events
//! and metrics.

use berth_conventions::output::escape::is_unsafe;
use berth_conventions::reason::{Reason, Severity};
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, FindingId};
use berth_domain::row::{Acknowledgement, Allocation};
use berth_proto::v1;
use berthd_leader::wall_clock::now_wall_ms;
use std::sync::Arc;

/// The length to which a finding's message is shortened.
const MESSAGE_BYTES_MAX: usize = 4_000;
/// The length to which a finding's detail is shortened. The detail is part of the finding's ID.
const DETAIL_BYTES_MAX: usize = 512;

/// One problem with one object, such as a pod, a node or a vSwitch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub reason: Reason,
    pub subject: Subject,
    /// Tells apart several findings with the same reason and subject. For example, it may be an
    /// address. See [`Finding::with_detail`].
    pub detail: Option<String>,
    /// Describes the cause, and what to do about it in this case.
    pub message: String,
    /// The pod's workload, such as "StatefulSet/db", if the workload should get the Kubernetes
    /// event too. An event on the workload stays visible even if its pods are short-lived.
    pub workload: Option<String>,
    /// True if the message was written by a node's agent.
    pub is_from_agent: bool,
    /// An administrator's acknowledgement of this finding, if one is currently in effect.
    pub acknowledgement: Option<Arc<Acknowledgement>>,
}

/// The object that a finding is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Subject {
    /// The object's kind, such as "Pod", "VSwitch" or "Member". For a Kubernetes object, this is
    /// its Kubernetes kind.
    pub kind: String,
    /// The object's Kubernetes cluster. Empty if it does not belong to a single cluster.
    pub cluster: String,
    pub namespace: String,
    pub name: String,
}

impl Subject {
    /// Creates the subject for an object that has no namespace or cluster.
    pub fn named(kind: &str, name: impl ToString) -> Self {
        Self {
            kind: kind.into(),
            name: name.to_string(),
            ..Self::default()
        }
    }

    pub fn node(name: impl ToString) -> Self {
        Self::named("Node", name)
    }

    /// Creates the subject that stands for Berth's servers as a whole.
    pub fn cluster(ledger: &Ledger) -> Self {
        Self::named("Cluster", ledger.cluster())
    }

    pub fn pod(cluster: &ClusterName, namespace: impl ToString, name: impl ToString) -> Self {
        Self {
            cluster: cluster.to_string(),
            namespace: namespace.to_string(),
            ..Self::named("Pod", name)
        }
    }

    /// Creates the subject for the pod that has this allocation.
    pub fn holder(row: &Allocation) -> Self {
        Self::pod(&row.key.cluster, &row.pod.namespace, &row.pod.name)
    }
}

impl Finding {
    /// Creates a finding. The message is escaped and shortened, because it may quote an annotation
    /// that any user can write.
    pub fn new(reason: Reason, subject: Subject, message: String) -> Self {
        Self {
            reason,
            subject,
            detail: None,
            message: printable(message, MESSAGE_BYTES_MAX),
            workload: None,
            is_from_agent: false,
            acknowledgement: None,
        }
    }

    /// Adds the peer, range or address that this finding concerns. It becomes part of the ID, so
    /// that acknowledging this finding does not hide others about the same object.
    pub fn with_detail(self, detail: impl ToString) -> Self {
        Self {
            detail: Some(printable(detail.to_string(), DETAIL_BYTES_MAX)),
            ..self
        }
    }

    pub fn severity(&self) -> Severity {
        self.reason.severity(&self.subject.kind)
    }

    /// Returns the finding's ID, made of its reason, subject and detail. Acknowledgements store
    /// this ID, so it must stay the same across leaders and releases.
    pub fn id(&self) -> String {
        let Subject {
            kind,
            cluster,
            namespace,
            name,
        } = &self.subject;
        let parts = [kind, cluster, namespace, name]
            .into_iter()
            .chain(&self.detail);
        parts
            .filter(|part| !part.is_empty())
            .fold(self.reason.name().to_owned(), |id, part| id + "/" + part)
    }
}

/// Escapes characters that could control a terminal, and shortens the text to about `bytes_max`.
/// The middle is removed rather than the end, because a message ends with the advice.
fn printable(mut text: String, bytes_max: usize) -> String {
    // A finding also becomes a Kubernetes event, which berthctl does not print.
    if text.contains(is_unsafe) {
        let mut escaped = String::with_capacity(text.len());
        for letter in text.chars() {
            if is_unsafe(letter) {
                escaped.extend(letter.escape_default());
            } else {
                escaped.push(letter);
            }
        }
        text = escaped;
    }
    if text.len() > bytes_max {
        let start = text.floor_char_boundary(bytes_max / 2);
        let end = text.ceil_char_boundary(text.len() - bytes_max / 2);
        text = format!("{} [...] {}", &text[..start], &text[end..]);
    }
    text
}

/// Attaches to each finding the acknowledgement that is currently in effect for it, if there is
/// one.
pub fn with_acknowledgements(mut findings: Vec<Finding>, ledger: &Ledger) -> Vec<Finding> {
    let rows = ledger.acknowledgements();
    if rows.is_empty() {
        return findings;
    }
    let now_ms = now_wall_ms();
    for finding in &mut findings {
        let row = FindingId::new(&finding.id())
            .ok()
            .and_then(|id| rows.get(&id));
        finding.acknowledgement = row.filter(|row| row.is_in_force(now_ms)).cloned();
    }
    findings
}

pub fn encode_acknowledgement(row: &Acknowledgement) -> v1::Acknowledgement {
    v1::Acknowledgement {
        finding: row.finding.to_string(),
        principal: row.principal.to_string(),
        reason: row.reason.to_string(),
        until_wall_ms: row.until_wall_ms,
    }
}

/// Converts the problems reported by lower-level crates, which only provide a reason, a subject and
/// a message.
impl From<v1::Trouble> for Finding {
    fn from(trouble: v1::Trouble) -> Self {
        let subject = Subject {
            kind: trouble.kind,
            cluster: trouble.cluster,
            namespace: trouble.namespace,
            name: trouble.name,
        };
        Self::new(Reason::named(&trouble.reason), subject, trouble.message)
    }
}

impl From<Finding> for v1::Trouble {
    fn from(finding: Finding) -> Self {
        Self {
            id: finding.id(),
            severity: finding.severity().name().into(),
            reason: finding.reason.name().into(),
            remedy: finding.reason.definition().remedy.into(),
            acknowledgement: finding
                .acknowledgement
                .as_deref()
                .map(encode_acknowledgement),
            from_agent: finding.is_from_agent,
            cluster: finding.subject.cluster,
            kind: finding.subject.kind,
            namespace: finding.subject.namespace,
            name: finding.subject.name,
            message: finding.message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a team's text steers no terminal and fills no answer, and the remedy stays. Ordinary text is unchanged (control).
    #[test]
    fn a_teams_text_is_escaped_and_shortened() {
        let message = |text: &str| {
            let message = format!("vSwitch {text} does not exist; correct the annotation");
            Finding::new(Reason::FailoverBlocked, Subject::default(), message).message
        };
        assert!(message("\"büro\"").starts_with("vSwitch \"büro\" does"));
        assert!(message("\u{1b}[2J\n").starts_with(r"vSwitch \u{1b}[2J\n does"));
        let long = message(&"ü".repeat(200_000));
        assert!(long.len() < 4_100 && long.ends_with("correct the annotation"));
    }
}
