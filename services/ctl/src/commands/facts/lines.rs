//! Reads input line by line as it arrives. Besides UTF-8, this supports UTF-16, which PowerShell's
//! `>` operator writes.

use std::io::{BufRead, BufReader, Error, ErrorKind, Read, Result};

use berth_conventions::input::text_stream;

/// The maximum length of an input line. The servers accept reports of up to 2 MiB. This limit is
/// higher, because a report takes more space as JSON.
const LINE_BYTES_MAX: usize = 8 << 20;

/// Returns an iterator over the lines of `input`, each with its line ending.
pub fn lines(input: impl Read) -> impl Iterator<Item = Result<String>> {
    let mut input = BufReader::new(text_stream(input));
    (1..).map_while(move |number| read_line(&mut input, number).transpose())
}

fn read_line(input: impl BufRead, number: u64) -> Result<Option<String>> {
    let invalid = |why| Error::new(ErrorKind::InvalidData, format!("line {number} is {why}"));
    let mut line = Vec::new();
    let mut bounded = input.take(LINE_BYTES_MAX as u64 + 1);
    bounded.read_until(b'\n', &mut line)?;
    if line.len() > LINE_BYTES_MAX {
        return Err(invalid(
            "longer than 8 MiB; write one fact on each line, as `jq -c` does",
        ));
    }
    let line = String::from_utf8(line).map_err(|_| invalid("not UTF-8; convert it with iconv"))?;
    Ok((!line.is_empty()).then_some(line))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, repeat};

    use super::lines;

    /// Promise: an endless line is refused in both encodings.
    #[test]
    fn an_endless_line_is_refused() {
        for mark in [&b""[..], b"\xff\xfe"] {
            let first = lines(mark.chain(repeat(b'a'))).next();
            let error = first.expect("an answer").expect_err("too long");
            assert!(error.to_string().contains("8 MiB"), "{error}");
        }
    }

    /// Promise: UTF-16 is read as UTF-8 is, also a letter that contains a line feed's byte.
    #[test]
    fn utf16_is_read_line_by_line() {
        let text = "\u{feff}{\"name\":\"Ċ\"}\r\n\nsynced";
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let saved: Vec<u8> = text.encode_utf16().flat_map(bytes).collect();
            let read = Vec::from_iter(lines(&saved[..]).map(|line| line.expect("text")));
            assert_eq!(read, ["{\"name\":\"Ċ\"}\r\n", "\n", "synced"]);
        }
    }

    /// Promise: a line in another encoding is refused with its number.
    #[test]
    fn another_encoding_is_refused() {
        let error = lines(&b"{}\nK\xf6ln\n"[..]).find_map(Result::err);
        let said = error.expect("an error").to_string();
        assert!(said.starts_with("line 2 is not UTF-8"), "{said}");
    }
}
