//! Repeats socket calls that a signal has interrupted.

use std::io::{self, ErrorKind};

/// Makes a socket call, and repeats it for as long as it fails with `EINTR`. Each repetition starts
/// the socket's timeout again.
///
/// Use this for `read`, `recv`, `peek` and TCP's `connect` on a socket that has a timeout. Linux
/// does not restart such a call after a signal, even if the signal has no handler. When another
/// thread starts a program, that program's `SIGCHLD` can therefore make the call fail.
/// `read_exact`, `read_to_end`, `write_all` and `accept` already handle `EINTR`.
pub fn retry_if_interrupted<T, E: Into<io::Error>>(
    mut call: impl FnMut() -> Result<T, E>,
) -> io::Result<T> {
    loop {
        match call().map_err(Into::into) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
