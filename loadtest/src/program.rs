//! Starts a load-testing program, writes its reports, and chooses its exit code.

use std::path::Path;
use std::process::ExitCode;

use berth_conventions::output::{note, print};
use serde::Serialize;

use crate::arguments::OutputArguments;
use crate::cluster::local;
use crate::report::Report;
use crate::{Error, interrupt};

/// Runs `command`, and prints its error under the program's `name`. If `--local` has started this
/// process to supervise the local servers, it does that instead.
pub fn main(name: &str, command: impl FnOnce() -> Result<ExitCode, Error>) -> ExitCode {
    let mut words = std::env::args_os().skip(1);
    let outcome = if words.next().is_some_and(|word| word == local::SUBCOMMAND) {
        let count = words.next().and_then(|word| word.to_str()?.parse().ok());
        local::supervise(count.unwrap_or(1)).map(|()| ExitCode::SUCCESS)
    } else {
        command()
    };
    outcome.unwrap_or_else(|error| {
        note(&format!("{name}: {error}"));
        match error {
            Error::Interrupted => ExitCode::from(interrupt::EXIT_STATUS),
            _ => ExitCode::FAILURE,
        }
    })
}

/// Prints the report, writes its JSON and HTML files, and returns the exit code. If one file cannot
/// be written, the other outputs are still produced.
pub fn publish_report(report: &Report, output: &OutputArguments) -> Result<ExitCode, Error> {
    write(report, &report.table(), output.json.as_deref()).and(output.write_html(report))?;
    if report.interrupted {
        return Err(Error::Interrupted);
    }
    Ok(exit_code(report.has_passed()))
}

pub fn exit_code(passed: bool) -> ExitCode {
    if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Prints a report's text, and writes its JSON to `path` if one is given. If the path is `-`, the
/// JSON goes to stdout and the text to stderr.
pub fn write(report: &impl Serialize, text: &str, path: Option<&Path>) -> Result<(), Error> {
    let stdout = Path::new("-");
    let failed = |path: &Path, source| Error::File {
        path: path.to_owned(),
        source,
    };
    let show = |text: &str| print(text).map(drop).map_err(|error| failed(stdout, error));
    let Some(path) = path else {
        return show(text);
    };
    let json = serde_json::to_string_pretty(report).map_err(|error| failed(path, error.into()))?;
    if path == stdout {
        note(text);
        return show(&json);
    }
    let written = std::fs::write(path, json + "\n").map_err(|error| failed(path, error));
    written.and(show(text))
}
