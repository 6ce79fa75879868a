//! Prints to stdout and stderr. Text that could control a terminal is escaped here, so that no
//! caller has to remember it.
//!
//! A closed pipe, for example after `| head` or a restart of journald, is not an error. The
//! standard `println!` macros panic in that case.

pub mod escape;

use std::io::{self, ErrorKind, IsTerminal, Write};

/// Escapes `text`, prints it to stdout, adds a final newline if needed, and flushes. Returns false
/// if the pipe is closed, in which case the caller can stop printing.
pub fn print(text: &str) -> io::Result<bool> {
    print_to(&mut io::stdout().lock(), &escape::lines(text))
}

/// Prints CSV like [`print()`], but escapes it only for a terminal. CSV has no escape sequences, so
/// a program that reads it could not restore the original text.
pub fn print_csv(text: &str) -> io::Result<bool> {
    if io::stdout().is_terminal() {
        print(text)
    } else {
        print_to(&mut io::stdout().lock(), text)
    }
}

/// Escapes a message, prints it to stderr, and ignores any write error.
pub fn note(line: &str) {
    let _ = print_to(&mut io::stderr().lock(), &escape::lines(line));
}

fn print_to(output: &mut dyn Write, text: &str) -> io::Result<bool> {
    let end = if text.is_empty() || text.ends_with('\n') {
        ""
    } else {
        "\n"
    };
    // Write the text and its newline together, so that lines from two processes do not interleave.
    let whole = format!("{text}{end}");
    match output
        .write_all(whole.as_bytes())
        .and_then(|()| output.flush())
    {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::print_to;
    use std::io::{PipeReader, pipe};

    /// Promise: a reader that went away is no error and no panic; one that is there gets whole lines (control).
    #[test]
    fn a_closed_pipe_is_no_error() {
        let (mut reader, mut writer) = pipe().expect("a pipe");
        assert!(print_to(&mut writer, "one").expect("written"));
        assert!(print_to(&mut writer, "two\n").expect("written"));
        let mut read = [0; 8];
        std::io::Read::read_exact(&mut reader, &mut read).expect("read");
        assert_eq!(&read, b"one\ntwo\n");
        drop::<PipeReader>(reader);
        assert!(!print_to(&mut writer, "three").expect("no error"));
    }
}
