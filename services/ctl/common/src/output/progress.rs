//! Shows the progress of a long-running query on the terminal.

use std::fmt::Display;
use std::time::{Duration, Instant};

use berth_conventions::output::escape;
use indicatif::ProgressBar;

/// Progress is shown only once a query has run for this long.
const QUIET_FOR: Duration = Duration::from_millis(500);

/// One line on stderr that is overwritten by each update, and erased when this value is dropped.
/// Nothing is shown unless stderr is a terminal.
#[derive(Debug)]
pub struct Progress {
    started: Instant,
    line: Option<ProgressBar>,
}

impl Progress {
    pub fn start() -> Self {
        Self {
            started: Instant::now(),
            line: None,
        }
    }

    pub fn show(&mut self, text: impl Display) {
        if self.started.elapsed() >= QUIET_FOR {
            let line = self.line.get_or_insert_with(ProgressBar::new_spinner);
            line.set_message(format!("berthctl: {}", escape::line(&text.to_string())));
        }
    }

    /// Erases the line, so that other output can be printed.
    pub fn erase(&mut self) {
        self.line = None;
    }
}
