//! Defines the reasons and severities of findings. A finding is a problem that `berthctl check`
//! reports.

mod table;
#[cfg(test)]
mod tests;

pub use table::Reason;

use crate::kind::Kind;

/// The severity of a problem that `berthctl check` reports. The variants are ordered from most to
/// least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The problem makes `berthctl check` fail.
    Error,
    /// The problem needs attention. It makes `berthctl status` fail, but not `berthctl check`.
    Warning,
    /// The condition may be harmless, but Berth cannot determine that by itself.
    Note,
}

/// Describes one type of problem that `berthctl check` can report: its severity, alert, meaning and
/// remedy.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The problem's severity for each kind of affected object, such as Pod or Node. A kind that is
    /// not listed uses the severity of the last entry.
    pub subjects: &'static [(Kind, Severity)],
    /// The name of the rule in `deploy/chart/alerts.yaml` that fires for this problem. Empty if
    /// there is no alert.
    pub alert: &'static str,
    /// The description of the problem that appears in the manual.
    pub meaning: &'static str,
    /// The advice on fixing the problem that appears in the manual.
    pub remedy: &'static str,
}

impl Severity {
    /// Returns the severity's name as it appears in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

impl Reason {
    /// Returns the severity of this problem when it affects an object of the given `kind`.
    pub fn severity(&self, kind: &Kind) -> Severity {
        let subjects = self.definition().subjects;
        let listed = subjects.iter().find(|(known, _)| known == kind);
        listed
            .or(subjects.last())
            .map_or(Severity::Error, |(_, severity)| *severity)
    }
}
