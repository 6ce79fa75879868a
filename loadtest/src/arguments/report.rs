//! `berth-loadtest report`, and the flags that name a run's report files.

use std::path::{Path, PathBuf};

use berth_client::output::note;
use berth_loadtest::report::Report;
use berth_loadtest::{Error, html};
use clap::Args;

/// See [`super::Command::Report`].
#[derive(Debug, Args)]
pub struct ReportArguments {
    /// A file that `run`, `search` or `kubernetes` wrote with --json
    #[arg(value_name = "RUN.json")]
    first: PathBuf,
    /// Another run, to show beside the first
    #[arg(value_name = "OTHER.json")]
    second: Option<PathBuf>,
    /// Write the page to this file
    #[arg(long, value_name = "FILE", value_parser = html_file)]
    html: PathBuf,
}

#[derive(Debug, Args)]
pub struct OutputArguments {
    /// Write the full report to this file as JSON; - is the standard output
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write the report to this file as a self-contained page with charts
    #[arg(long, value_name = "FILE", value_parser = html_file)]
    html: Option<PathBuf>,
}

/// A mistake should show before a long run, and never overwrite a run's data.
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
    pub fn write_html(&self) -> Result<(), Error> {
        let first = html::read_report(&self.first)?;
        let Some(other) = &self.second else {
            return write(&[(&stem(&self.first), &first)], &self.html);
        };
        let names = [&self.first, other].map(|path| match stem(&self.first) == stem(other) {
            true => path.display().to_string(),
            false => stem(path),
        });
        write(
            &[(&names[0], &first), (&names[1], &html::read_report(other)?)],
            &self.html,
        )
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
