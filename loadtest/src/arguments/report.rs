//! Implements `berth-loadtest report`, and defines the flags that name a run's report files.

use std::path::{Path, PathBuf};

use crate::report::{Report, Tolerance};
use crate::{Error, html};
use berth_conventions::output::{note, print};
use clap::Args;

#[derive(Debug, Args)]
pub struct ReportArguments {
    /// A file that `run`, `search` or `kubernetes` wrote with --json
    #[arg(value_name = "RUN.json")]
    first: PathBuf,
    /// The JSON file of a later run, to compare with the first
    #[arg(value_name = "OTHER.json")]
    second: Option<PathBuf>,
    /// Write the HTML report to this file
    #[arg(long, value_name = "FILE", value_parser = html_file, required_unless_present = "max_regression")]
    html: Option<PathBuf>,
    /// Exit with status 1 if the later run failed, or is worse than the first by more than this.
    /// Use 20% for all figures, or add_p99_ms=50% for one; may be repeated
    #[arg(long, value_name = "[FIGURE=]PERCENT", requires = "second")]
    max_regression: Vec<Tolerance>,
}

#[derive(Debug, Args)]
pub struct OutputArguments {
    /// Write the full report to this file as JSON; - is the standard output
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write the report to this file as a self-contained HTML page with charts
    #[arg(long, value_name = "FILE", value_parser = html_file)]
    html: Option<PathBuf>,
}

/// Validates the path given to `--html`. This catches a mistake before a long run starts, and
/// prevents overwriting a run's JSON file.
fn html_file(text: &str) -> Result<PathBuf, &'static str> {
    let path = Path::new(".").join(text);
    if path.is_dir() || text.ends_with('/') || !path.parent().is_some_and(Path::is_dir) {
        return Err("name a file in a folder that exists");
    }
    if text.to_lowercase().ends_with(".json") {
        return Err("name the page to write, such as report.html");
    }
    Ok(text.into())
}

fn write(runs: &[html::Run], path: &Path) -> Result<(), Error> {
    html::write(runs, path)?;
    note(&format!("Wrote {}", path.display()));
    Ok(())
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().display().to_string()
}

// === impl ReportArguments ===

impl ReportArguments {
    /// Writes the HTML page and, with `--max-regression`, compares the two runs. Returns false if
    /// the comparison fails.
    pub fn run(&self) -> Result<bool, Error> {
        let page = |runs: &[html::Run]| self.html.as_ref().map_or(Ok(()), |path| write(runs, path));
        let first = html::read_report(&self.first)?;
        let Some(other) = &self.second else {
            return page(&[(&stem(&self.first), &first)]).map(|()| true);
        };
        let mut second = html::read_report(other)?;
        if !self.max_regression.is_empty() {
            let text = second.judge_regression(&first, &self.max_regression);
            drop(print(&text.map_err(Error::Refused)?));
        }
        let names = [&self.first, other].map(|path| {
            if stem(&self.first) == stem(other) {
                path.display().to_string()
            } else {
                stem(path)
            }
        });
        page(&[(&names[0], &first), (&names[1], &second)])?;
        Ok(self.max_regression.is_empty() || second.has_passed())
    }
}

// === impl OutputArguments ===

impl OutputArguments {
    pub fn write_html(&self, report: &Report) -> Result<(), Error> {
        self.html
            .as_ref()
            .map_or(Ok(()), |path| write(&[(&stem(path), report)], path))
    }
}
