//! Judges a record. Pure. It knows what was asked of Kubernetes and what the pods saw, and nothing of Berth's ledger.

mod addresses;
mod history;
mod paths;
mod policies;
mod progress;
mod summary;
#[cfg(test)]
mod tests;

use std::fmt;

use super::record::{Entry, time_of_day};
use history::History;

/// One cause breaks many paths, so the verdict shows only so many violations of a rule that begin in one minute.
const SHOWN: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    AddressTwice,
    AddressChanged,
    ForbiddenPacket,
    PathNotBack,
    RunningPodsCutOff,
    StaleService,
    CheckGreenWhileBroken,
    CheckStaysRed,
    PodNotRunning,
    StepFailed,
    TooLittleTested,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    pub rule: Rule,
    pub at_ms: u64,
    pub text: String,
}

impl Rule {
    fn at(self, at_ms: u64, text: String) -> Violation {
        Violation {
            rule: self,
            at_ms,
            text,
        }
    }
}

pub struct Verdict {
    pub violations: Vec<Violation>,
    summary: Vec<String>,
}

/// The entries are in the order of time.
pub fn judge(entries: &[Entry]) -> Verdict {
    let history = History::of(entries);
    let paths = paths::trace(&history);
    let packets = policies::judge(&history);
    let counts = progress::counts(&history, &paths);
    let mut violations = addresses::judge(&history);
    violations.extend(packets.violations);
    violations.extend(paths::judge(&history, &paths));
    violations.extend(progress::judge(&history, &counts));
    violations.sort();
    let mut summary = summary::rounds(&history, &paths);
    summary.extend(
        counts
            .iter()
            .map(|count| format!("{:>8} {}", count.seen, count.what)),
    );
    summary.push(format!(
        "{:>8} packets excused by a warned reuse",
        packets.excused
    ));
    Verdict {
        violations,
        summary,
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "{}\n", self.summary.join("\n"))?;
        let group = |violation: &Violation| (violation.rule, violation.at_ms / 60_000);
        for alike in self
            .violations
            .chunk_by(|violation, next| group(violation) == group(next))
        {
            for Violation { rule, at_ms, text } in alike.iter().take(SHOWN) {
                writeln!(formatter, "{} {rule:?}: {text}", time_of_day(*at_ms))?;
            }
            if alike.len() > SHOWN {
                writeln!(formatter, "         and {} more", alike.len() - SHOWN)?;
            }
        }
        match self.violations.len() {
            0 => write!(formatter, "the soak holds"),
            count => write!(formatter, "FAILED: {count} violations"),
        }
    }
}
