//! Shows long lists in a pager, as git does.

use std::io::{IsTerminal, Write};
use std::process::{Command, Stdio};

use berth_conventions::output::escape;

/// The minimum number of lines for which a pager is used. Shorter output fits on any terminal.
const LINES_MIN: usize = 24;
/// The exit status with which a shell reports that a command was not found.
const NOT_FOUND: i32 = 127;

/// Shows `text` in a pager if it is long and stdout is a terminal. Returns false if no pager was
/// used, so that the caller must print the text itself.
pub fn show(text: &str) -> bool {
    let configured = std::env::var("BERTH_PAGER").or_else(|_| std::env::var("PAGER"));
    let pager = configured.unwrap_or_else(|_| "less -FSX 2>/dev/null".into());
    if pager.trim().is_empty()
        || !std::io::stdout().is_terminal()
        || text.lines().count() < LINES_MIN
    {
        return false;
    }
    let Ok(mut child) = Command::new("sh")
        .args(["-c", &pager])
        .stdin(Stdio::piped())
        .spawn()
    else {
        return false;
    };
    // Ignore write errors, because the user may quit the pager before the end of the text.
    drop(
        child
            .stdin
            .take()
            .map(|mut input| writeln!(input, "{}", escape::lines(text))),
    );
    child
        .wait()
        .is_ok_and(|status| status.code() != Some(NOT_FOUND))
}
