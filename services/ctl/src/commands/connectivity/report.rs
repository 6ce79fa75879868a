//! Formats the result of `berthctl connectivity`.

use serde::Serialize;

use crate::commands::connectivity::paths::{self, Outcome, Path};
use berthctl_common::output::Document;
use berthctl_common::output::listing::Rows;
use berthctl_common::output::table;

const HEADER: &[&str] = &["RESULT", "FAMILY", "NAME", "NODE", "TARGET", "REASON"];

/// The result of a connectivity test: the tested nodes, the result of each path, the totals, and
/// advice for fixing any failures.
#[derive(Debug, Serialize)]
pub struct Report {
    nodes: Vec<String>,
    paths: Vec<Path>,
    working: usize,
    failed: usize,
    skipped: usize,
    advice: Vec<&'static str>,
}

impl Report {
    /// Builds the report from the tested `paths`. `nodes` are the names of the nodes that ran test
    /// pods.
    pub fn new(nodes: Vec<String>, paths: Vec<Path>) -> Self {
        let count = |result| paths.iter().filter(|path| path.result == result).count();
        Self {
            nodes,
            working: count(Outcome::Ok),
            failed: count(Outcome::Failed),
            skipped: count(Outcome::Skipped),
            advice: paths::advice(&paths),
            paths,
        }
    }
}

fn row(path: &Path) -> Vec<String> {
    let result = match path.result {
        Outcome::Ok => "ok",
        Outcome::Failed => "FAILED",
        Outcome::Skipped => "skipped",
    };
    let cells = [
        Some(result),
        path.family,
        Some(path.name),
        path.node.as_deref(),
        path.target.as_deref(),
        path.reason.as_deref(),
    ];
    cells.map(|cell| cell.unwrap_or_default().to_owned()).into()
}

impl Document for Report {
    fn text(&self) -> String {
        let mut summary = format!(
            "{} of {} paths work",
            self.working,
            self.working + self.failed
        );
        if self.skipped > 0 {
            summary += &format!("; {} skipped", self.skipped);
        }
        let results = [table::columns(HEADER, self.paths.iter().map(row)), summary];
        let parts: Vec<&str> = results
            .iter()
            .map(String::as_str)
            .chain(self.advice.iter().copied())
            .collect();
        parts.join("\n\n")
    }

    fn listed(&self) -> Option<Rows> {
        Some(Rows {
            key: "paths",
            header: HEADER,
            items: self.paths.iter().map(|path| vec![row(path)]).collect(),
        })
    }

    fn is_success(&self) -> bool {
        self.failed == 0
    }
}
