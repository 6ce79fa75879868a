//! Shows how far a build is. Cargo does so only on a terminal; for a log, its bar becomes an occasional line.

use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::{Error, Result};

const PERIOD: Duration = Duration::from_secs(30);

/// Runs cargo, shows its messages, and returns its standard output.
pub fn run(cargo: &mut Command) -> Result<Output> {
    let cannot = |error| Error::system("cannot run cargo", &error);
    if !io::stderr().is_terminal() {
        cargo
            .env("CARGO_TERM_PROGRESS_WHEN", "always")
            .env("CARGO_TERM_PROGRESS_WIDTH", "100")
            .stderr(Stdio::piped());
    }
    let mut child = cargo.stdout(Stdio::piped()).spawn().map_err(cannot)?;
    thread::scope(|scope| {
        if let Some(messages) = child.stderr.take() {
            scope.spawn(|| copy(BufReader::new(messages), io::stderr(), PERIOD));
        }
        child.wait_with_output().map_err(cannot)
    })
}

/// Each drawing of the bar ends with a carriage return, and whole lines of messages may precede it.
fn copy(messages: impl BufRead, mut log: impl Write, period: Duration) -> io::Result<()> {
    let mut shown = Instant::now();
    for part in messages.split(b'\r') {
        let part = String::from_utf8_lossy(&part?).replace("\x1b[K", "");
        let (lines, bar) = part.split_at(part.rfind('\n').map_or(0, |end| end + 1));
        write!(log, "{lines}")?;
        if !bar.trim().is_empty() && shown.elapsed() >= period {
            writeln!(log, "{}", bar.trim_end())?;
            shown = Instant::now();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Duration, copy};

    /// Promise: a log gets every message, and the bar only when its period has passed.
    #[test]
    fn the_bar_becomes_lines() {
        let log = |period| {
            let messages = "Compiling a\nBuilding 1/2  \r\x1b[Kerror: b\n";
            let mut log = Vec::new();
            copy(messages.as_bytes(), &mut log, period).unwrap();
            String::from_utf8(log).unwrap()
        };
        assert_eq!(log(Duration::ZERO), "Compiling a\nBuilding 1/2\nerror: b\n");
        assert_eq!(log(Duration::MAX), "Compiling a\nerror: b\n");
    }
}
