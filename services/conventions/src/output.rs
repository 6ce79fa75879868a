//! Prints to stdout and stderr without panicking if the pipe is closed, for example by `| head` or
//! a restart of journald. The standard `println!` macros panic in that case.

use std::io::{self, ErrorKind, Write};

/// Prints `text` to stdout, adds a final newline if needed, and flushes. Returns false if the pipe
/// is closed, in which case the caller can stop printing.
pub fn print(text: &str) -> io::Result<bool> {
    print_to(&mut io::stdout().lock(), text)
}

/// Prints one line to stderr, and ignores any write error.
pub fn note(line: &str) {
    let _ = print_to(&mut io::stderr().lock(), line);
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
