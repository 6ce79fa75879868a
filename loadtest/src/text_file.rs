//! Reads large text files, such as exports and reports, as streams.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use berth_conventions::input::text_stream;

/// The longest allowed stretch of input without a newline or a closing brace. No valid export or
/// report comes close to it.
const RUN_BYTES_MAX: usize = 1 << 20;

/// A reader that fails if a line or JSON value exceeds `RUN_BYTES_MAX`, so that endless input
/// cannot fill the memory.
pub(crate) struct ShortLines<R> {
    pub(crate) input: R,
    /// The number of bytes read since the last newline or closing brace.
    pub(crate) run_bytes: usize,
}

impl<R: Read> Read for ShortLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        let end = buffer[..length]
            .iter()
            .rposition(|byte| matches!(byte, b'\n' | b'}'));
        self.run_bytes = end.map_or(self.run_bytes + length, |end| length - end);
        if self.run_bytes > RUN_BYTES_MAX {
            return Err(io::Error::other("it has a line of more than 1 MiB"));
        }
        Ok(length)
    }
}

/// Opens the file for reading as UTF-8. It also decodes UTF-16, which PowerShell's `>` writes.
pub(crate) fn open(path: &Path) -> io::Result<impl BufRead + use<>> {
    Ok(BufReader::new(text_stream(File::open(path)?)))
}
