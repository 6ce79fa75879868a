//! Opens text files as editors and shells save them.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// No line of an export or a report, and no value of its JSON, comes near this.
const RUN_BYTES_MAX: usize = 1 << 20;

/// Fails at a line or a JSON value without an end.
pub(crate) struct ShortLines<R> {
    pub(crate) input: R,
    /// The bytes since the last line or JSON object ended.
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

/// Reads the file as UTF-8 without a byte order mark. PowerShell's `>` writes UTF-16.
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

/// Decodes a file in pieces, so that its reader's limits apply before the memory is full.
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
            // A surrogate pair must stay in one piece.
            if let Some(0xd800..0xdc00) = bytes.last_chunk().copied().map(self.unit) {
                self.file.by_ref().take(2).read_to_end(&mut bytes)?;
            }
            let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(self.unit).collect();
            self.decoded = String::from_utf16_lossy(&units).into_bytes().into();
        }
        self.decoded.read(buffer)
    }
}
