//! One thing that is wrong with one subject.

use berth_conventions::reason::{Reason, Severity};
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, FindingId};
use berth_domain::row::{Acknowledgement, Allocation};
use berth_proto::v1;
use berthd_leader::wall_clock::now_wall_ms;
use std::sync::Arc;

const MESSAGE_BYTES_MAX: usize = 4_000;
const DETAIL_BYTES_MAX: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub reason: Reason,
    pub subject: Subject,
    /// See [`Finding::about`].
    pub detail: Option<String>,
    /// The cause, and what to do in this case.
    pub message: String,
    /// A pod's owner that gets the event too, because its pods come and go: "StatefulSet/db".
    pub workload: Option<String>,
    /// The message is an agent's.
    pub is_from_agent: bool,
    /// The one that is in force.
    pub acknowledgement: Option<Arc<Acknowledgement>>,
}

/// What a finding is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Subject {
    /// As Kubernetes has it, if it has the object: "Pod", "VSwitch", "Member".
    pub kind: String,
    /// Empty if it belongs to no single Kubernetes cluster.
    pub cluster: String,
    pub namespace: String,
    pub name: String,
}

impl Subject {
    /// One without a namespace.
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

    /// Berth's servers as a whole.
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

    /// The pod that has this allocation.
    pub fn holder(row: &Allocation) -> Self {
        Self::pod(&row.key.cluster, &row.pod.namespace, &row.pod.name)
    }
}

impl Finding {
    /// The message may quote a team's annotation, so it is shortened and escaped here.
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

    /// Names the peer, range or address, so that an acknowledgement does not cover the subject's others.
    pub fn about(self, detail: impl ToString) -> Self {
        Self {
            detail: Some(printable(detail.to_string(), DETAIL_BYTES_MAX)),
            ..self
        }
    }

    pub fn severity(&self) -> Severity {
        self.reason.severity(&self.subject.kind)
    }

    /// Acknowledgements store it, so it must stay the same under every leader and release.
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

/// Escapes what would steer a terminal. A long text loses its middle, because a message ends with what to do.
fn printable(mut text: String, bytes_max: usize) -> String {
    // Controls, and the marks that reverse the direction of writing.
    let is_unsafe = |letter: char| {
        letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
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

/// Gives each finding its acknowledgement.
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

/// For the crates below this one, which name only reason, subject and message.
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
