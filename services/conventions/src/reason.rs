//! Why something is a finding, and how bad that is.

mod table;
#[cfg(test)]
mod tests;

pub use table::Reason;

/// The worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Fails `berthctl check`.
    Error,
    /// Needs attention, so it fails only `berthctl status`.
    Warning,
    /// May be harmless, and Berth cannot tell.
    Note,
}

/// A reason's row in the table.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The kinds of subject, each with its severity. Any other kind has that of the last.
    pub subjects: &'static [(&'static str, Severity)],
    /// The rule in `deploy/chart/alerts.yaml` that fires for it; empty = none.
    pub alert: &'static str,
    /// The fault, for the manual.
    pub meaning: &'static str,
    /// The remedy that the manual prints.
    pub remedy: &'static str,
}

impl Severity {
    /// As the API and the metrics have it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

impl Reason {
    /// On this kind of subject.
    pub fn severity(&self, kind: &str) -> Severity {
        let subjects = self.definition().subjects;
        let listed = subjects.iter().find(|(known, _)| *known == kind);
        listed
            .or(subjects.last())
            .map_or(Severity::Error, |(_, severity)| *severity)
    }
}
