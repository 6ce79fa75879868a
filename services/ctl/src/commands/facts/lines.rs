//! Reads input line by line as it arrives. Besides UTF-8, this supports UTF-16, which PowerShell's
//! `>` operator writes.

use std::io::{BufRead, Error, ErrorKind, Read, Result};
use std::iter::from_fn;

/// The maximum length of an input line. The servers accept reports of up to 2 MiB. This limit is
/// higher, because a report takes more space as JSON.
const LINE_BYTES_MAX: usize = 8 << 20;

/// Returns an iterator over the lines of `input`. The lines keep their line endings, and the first
/// line keeps any byte order mark.
pub fn lines<'a>(mut input: impl BufRead + 'a) -> Box<dyn Iterator<Item = Result<String>> + 'a> {
    let unit: fn([u8; 2]) -> u16 = match input.fill_buf() {
        Ok([0xff, 0xfe, ..]) => u16::from_le_bytes,
        Ok([0xfe, 0xff, ..]) => u16::from_be_bytes,
        _ => return Box::new(from_fn(move || utf8_line(&mut input).transpose())),
    };
    let mut bytes = input.bytes();
    Box::new(from_fn(move || {
        let mut line = Vec::new();
        while line.last() != Some(&u16::from(b'\n')) {
            if 2 * line.len() >= LINE_BYTES_MAX {
                return Some(Err(too_long()));
            }
            match (bytes.next(), bytes.next()) {
                (Some(Ok(first)), Some(Ok(second))) => line.push(unit([first, second])),
                (Some(Err(error)), _) | (_, Some(Err(error))) => return Some(Err(error)),
                (None, _) if line.is_empty() => return None,
                // The input ended in the middle of a UTF-16 code unit. Add an unpaired surrogate,
                // so that decoding fails below.
                (Some(Ok(_)), None) => line.push(0xdc00),
                (None, _) => break,
            }
        }
        let broken = |_| Error::new(ErrorKind::InvalidData, "invalid UTF-16");
        Some(String::from_utf16(&line).map_err(broken))
    }))
}

fn utf8_line(input: impl BufRead) -> Result<Option<String>> {
    let mut line = String::new();
    let mut bounded = Read::take(input, LINE_BYTES_MAX as u64 + 1);
    let read = bounded.read_line(&mut line);
    if bounded.limit() == 0 {
        return Err(too_long());
    }
    Ok((read? > 0).then_some(line))
}

fn too_long() -> Error {
    let message = "a line is longer than 8 MiB; write one fact on each line, as `jq -c` does";
    Error::new(ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Read, repeat};

    use super::lines;

    /// Promise: an endless line is refused in both encodings.
    #[test]
    fn an_endless_line_is_refused() {
        for mark in [&b""[..], b"\xff\xfe"] {
            let first = lines(BufReader::new(mark.chain(repeat(b'a')))).next();
            let error = first.expect("an answer").expect_err("too long");
            assert!(error.to_string().contains("8 MiB"), "{error}");
        }
    }

    /// Promise: UTF-16 is read as UTF-8 is, a letter with a line feed's byte in it too; what is cut off in a letter is refused.
    #[test]
    fn utf16_is_read_line_by_line() {
        let text = "\u{feff}{\"name\":\"Ċ\"}\r\n\nsynced";
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let saved: Vec<u8> = text.encode_utf16().flat_map(bytes).collect();
            let read = lines(&saved[..]).map(|line| line.expect("text"));
            assert_eq!(read.collect::<String>(), text);
            assert_eq!(lines(&saved[..]).count(), 3);
            assert!(lines(&saved[..saved.len() - 1]).any(|line| line.is_err()));
        }
    }
}
