//! Defines `Finding`: one problem with one object, as shown by `berthctl check`, Kubernetes events
//! and metrics.

use berth_conventions::output::escape::is_unsafe;
use berth_conventions::reason::{Reason, Severity};
use berth_domain::Ledger;
use berth_domain::id::FindingId;
use berth_domain::row::Acknowledgement;
use berth_proto::v1;
use berthd_leader::trouble::Trouble;
use berthd_leader::wall_clock::now_wall_ms;
use std::sync::Arc;

pub use berthd_leader::trouble::Subject;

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
        let parts = [kind.name(), cluster, namespace, name]
            .into_iter()
            .chain(self.detail.as_deref());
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

impl From<Trouble> for Finding {
    fn from(trouble: Trouble) -> Self {
        Self::new(trouble.reason, trouble.subject, trouble.message)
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
            kind: finding.subject.kind.to_string(),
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
            Finding::new(Reason::FailoverBlocked, Subject::node("n1"), message).message
        };
        assert!(message("\"büro\"").starts_with("vSwitch \"büro\" does"));
        assert!(message("\u{1b}[2J\n").starts_with(r"vSwitch \u{1b}[2J\n does"));
        let long = message(&"ü".repeat(200_000));
        assert!(long.len() < 4_100 && long.ends_with("correct the annotation"));
    }
}
