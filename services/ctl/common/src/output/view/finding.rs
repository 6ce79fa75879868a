//! Displays findings (the problems that the servers have detected) and their acknowledgements.

use berth_conventions::reason::Severity;
use berth_proto::v1;

use super::{Item, moment};
use crate::output::Document;
use crate::variant;

/// The kinds of objects that a finding's message does not name.
#[derive(PartialEq, serde::Deserialize)]
enum Subject {
    NetworkPolicy,
}

/// Returns true if the problem is an error. A severity that we do not recognize comes from a newer
/// release, and counts as an error.
pub fn is_error(finding: &v1::Trouble) -> bool {
    let lesser = [Severity::Warning, Severity::Note].map(Severity::name);
    !lesser.contains(&finding.severity.as_str())
}

/// Returns the problem's message. An agent's message does not name its node, and a message about a
/// NetworkPolicy does not name the policy. In those two cases, the name is added as a prefix.
pub fn sentence(finding: &v1::Trouble) -> String {
    let v1::Trouble { name, message, .. } = finding;
    if finding.from_agent {
        format!("node {name}: {}: {message}", finding.reason)
    } else if variant(&finding.kind) == Some(Subject::NetworkPolicy) {
        format!("NetworkPolicy {}/{name}: {message}", finding.namespace)
    } else {
        message.clone()
    }
}

pub fn acknowledged_line(acknowledgement: &v1::Acknowledgement) -> String {
    format!(
        "acknowledged: {} {}",
        acknowledgement.finding,
        terms(acknowledgement)
    )
}

fn terms(acknowledgement: &v1::Acknowledgement) -> String {
    let until = moment(acknowledgement.until_wall_ms);
    format!(
        "until {until} by {}: {}",
        acknowledgement.principal, acknowledgement.reason
    )
}

impl Document for v1::Acknowledgement {
    fn text(&self) -> String {
        acknowledged_line(self)
    }
}

impl Item for v1::Trouble {
    const HEADER: &'static [&'static str] = &["ID", "SEVERITY", "ACKNOWLEDGED", "MESSAGE"];
    const NONE: &'static str = "there are no findings";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.id.clone(),
            self.severity.clone(),
            self.acknowledgement.as_ref().map(terms).unwrap_or_default(),
            self.message.clone(),
        ]]
    }
}
