//! Opens text files in the encodings in which editors and shells save them.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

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

/// Opens the file for reading as UTF-8, without any byte order mark. It also decodes UTF-16, which
/// PowerShell's `>` writes.
pub(crate) fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    let mut file = BufReader::new(File::open(path)?);
    let unit: fn([u8; 2]) -> u16 = match file.fill_buf()? {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        [0xef, 0xbb, 0xbf, ..] => {
            file.consume(3);
            return Ok(Box::new(file));
        }
        _ => return Ok(Box::new(file)),
    };
    file.consume(2);
    Ok(Box::new(BufReader::new(Utf16 {
        file,
        unit,
        decoded: VecDeque::new(),
    })))
}

/// A reader that converts UTF-16 to UTF-8. It works in small chunks, so that the caller can reject
/// an oversized file without the whole file being read into memory.
struct Utf16 {
    file: BufReader<File>,
    unit: fn([u8; 2]) -> u16,
    decoded: VecDeque<u8>,
}

impl Read for Utf16 {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.decoded.is_empty() {
            let mut bytes = Vec::new();
            self.file.by_ref().take(8_192).read_to_end(&mut bytes)?;
            // If the chunk ends with the first half of a surrogate pair, read the second half too.
            if let Some(0xd800..0xdc00) = bytes.last_chunk().copied().map(self.unit) {
                self.file.by_ref().take(2).read_to_end(&mut bytes)?;
            }
            let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(self.unit).collect();
            self.decoded = String::from_utf16_lossy(&units).into_bytes().into();
        }
        self.decoded.read(buffer)
    }
}
