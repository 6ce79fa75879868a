//! Refuses an export that is too large for a replay, before it fills the memory.

use std::io::{self, Read};

/// A pod takes two rows, and a row about 250 bytes.
const ROWS_MAX: usize = 1_000_000;
/// No line of an export, and no value of its JSON, comes near this.
const RUN_BYTES_MAX: usize = 1 << 20;

/// Fails at a line or a JSON value without an end.
pub(super) struct ShortLines<R> {
    pub(super) input: R,
    /// The bytes since the last line or JSON object ended.
    pub(super) run_bytes: usize,
}

impl<R: Read> Read for ShortLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        let end = buffer[..length]
            .iter()
            .rposition(|byte| matches!(byte, b'\n' | b'}'));
        self.run_bytes = end.map_or(self.run_bytes + length, |end| length - end);
        if self.run_bytes > RUN_BYTES_MAX {
            return Err(io::Error::other(
                "it has a line of more than 1 MiB, so it is no history",
            ));
        }
        Ok(length)
    }
}

pub(super) fn check_rows(count: usize) -> Result<(), String> {
    if count > ROWS_MAX {
        return Err(format!(
            "it has more than {ROWS_MAX} changes of pods' addresses, which is the limit of a replay; choose a shorter period with --since and --until"
        ));
    }
    Ok(())
}
