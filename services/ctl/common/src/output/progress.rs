//! Shows the progress of a long-running query on the terminal.

use std::fmt::Display;
use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

use berth_conventions::output::escape;

/// Progress is shown only once a query has run for this long.
const QUIET_FOR: Duration = Duration::from_millis(500);
/// Moves the cursor to the start of the line, and erases the line.
const ERASE_LINE: &str = "\r\x1b[K";

/// One line on stderr that is overwritten by each update, and erased when this value is dropped.
/// Nothing is shown unless stderr is a terminal.
#[derive(Debug)]
pub struct Progress {
    started: Instant,
    is_shown: bool,
}

impl Progress {
    pub fn start() -> Self {
        Self {
            started: Instant::now(),
            is_shown: false,
        }
    }

    pub fn show(&mut self, text: impl Display) {
        if self.started.elapsed() >= QUIET_FOR && stderr().is_terminal() {
            let text = text.to_string();
            let text = escape::line(&text);
            self.is_shown = write!(stderr(), "{ERASE_LINE}berthctl: {text}").is_ok();
        }
    }

    /// Erases the line, so that other output can be printed.
    pub fn erase(&mut self) {
        if self.is_shown {
            self.is_shown = write!(stderr(), "{ERASE_LINE}").is_err();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.erase();
    }
}
