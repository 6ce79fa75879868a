//! Displays findings (the problems that the servers have detected) and their acknowledgements.

use berth_proto::v1;

use super::{Item, moment};
use crate::output::Document;

/// Returns true if the problem is an error. An unknown severity from a newer release counts as an
/// error. An empty one does not, because servers before 0.5.0 send no severity.
pub fn is_error(finding: &v1::Trouble) -> bool {
    !["", "warning", "note"].contains(&finding.severity.as_str())
}

/// Returns the problem's message, prefixed with the node or NetworkPolicy that it concerns if the
/// message does not name that itself.
pub fn sentence(finding: &v1::Trouble) -> String {
    let v1::Trouble { name, message, .. } = finding;
    if finding.from_agent {
        format!("node {name}: {}: {message}", finding.reason)
    } else if finding.kind == "NetworkPolicy" {
        format!("NetworkPolicy {}/{name}: {message}", finding.namespace)
    } else {
        message.clone()
    }
}

pub fn acknowledged_line(one: &v1::Acknowledgement) -> String {
    format!("acknowledged: {} {}", one.finding, terms(one))
}

fn terms(one: &v1::Acknowledgement) -> String {
    let until = moment(one.until_wall_ms);
    format!("until {until} by {}: {}", one.principal, one.reason)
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
