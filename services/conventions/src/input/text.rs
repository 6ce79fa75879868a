//! Reads text files regardless of how an editor saved them: with or without a byte order mark, with
//! LF or CRLF line endings, and in UTF-8 or UTF-16.

use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;
use encoding_rs_io::DecodeReaderBytesBuilder;

/// The maximum size of a hand-written text file, in MiB. A larger file means that the user gave the
/// wrong path, such as that of a log or a backup.
const TEXT_MIB_MAX: u64 = 1;

/// Reads a hand-written text file, and normalizes its encoding and line endings.
pub fn text_file(path: &Path) -> io::Result<String> {
    text(bounded_file(path, TEXT_MIB_MAX)?)
}

/// Reads a file, and fails if it is larger than `mib_max` MiB. The limit is enforced while reading,
/// because a device or a pipe reports no size and may never end.
pub(super) fn bounded_file(path: &Path, mib_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let bytes_max = mib_max << 20;
    let file = std::fs::File::open(path)?;
    if file.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        Err(invalid_data(format!(
            "the file is larger than {mib_max} MiB; check that this is the right file"
        )))
    } else {
        Ok(bytes)
    }
}

/// Decodes bytes as UTF-8, or as UTF-16 if they begin with its byte order mark. Removes the mark,
/// and converts line endings to LF. For invalid text, the error includes the line number.
pub fn text(bytes: Vec<u8>) -> io::Result<String> {
    let (text, encoding, is_malformed) = UTF_8.decode(&bytes);
    if is_malformed {
        let valid = text.split(char::REPLACEMENT_CHARACTER).next();
        let line = 1 + valid.unwrap_or_default().matches('\n').count();
        let name = encoding.name();
        return Err(invalid_data(format!(
            "line {line} is not {name}: save the file as UTF-8"
        )));
    }
    // Also convert a lone CR, which was the line ending on classic Mac OS and still appears in some
    // exported files.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Wraps a stream so that it yields UTF-8. A byte order mark selects UTF-16, and is removed.
/// Without a mark, the bytes pass unchanged.
pub fn text_stream<R: Read>(stream: R) -> impl Read {
    DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(stream)
}

/// Returns a hint to append to an error message if `line` contains a non-breaking space or an
/// invisible character. Such characters often come from text copied from a web page. Otherwise
/// returns an empty string.
pub fn invisible_character_hint(line: &str) -> &'static str {
    let is_invisible = |c: char| {
        matches!(
            c,
            '\u{a0}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}'
        )
    };
    if line.contains(is_invisible) {
        " (the line contains a non-breaking space or an invisible character, perhaps copied from a web page; retype it)"
    } else {
        ""
    }
}

fn invalid_data(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

#[cfg(test)]
mod tests {
    use super::text;

    const CLEAN: &str = "name = \"Zürich\"\n\nzone = 1\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.encode_utf16().flat_map(bytes).collect()
    }

    /// Promise: however an editor saved it, the text is the same.
    #[test]
    fn the_same_text_however_it_was_saved() {
        let windows = CLEAN.replace('\n', "\r\n");
        let saved = [
            CLEAN.as_bytes().to_vec(),
            windows.clone().into_bytes(),
            format!("\u{feff}{windows}").into_bytes(),
            utf16(&windows, u16::to_le_bytes),
            utf16(CLEAN, u16::to_be_bytes),
            CLEAN.replace('\n', "\r").into_bytes(),
        ];
        for bytes in saved {
            assert_eq!(text(bytes.clone()).expect("text"), CLEAN, "{bytes:?}");
            let streamed = std::io::read_to_string(super::text_stream(&bytes[..])).expect("text");
            assert_eq!(streamed.replace("\r\n", "\n").replace('\r', "\n"), CLEAN);
        }
    }

    /// Promise: a file at the limit is read; a larger one is refused with the limit, even if it never ends.
    #[test]
    fn an_oversized_file_is_refused() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "#".repeat(1 << 20)).expect("written");
        super::text_file(file.path()).expect("it fits");
        std::fs::write(&file, "#".repeat((1 << 20) + 1)).expect("written");
        for path in [file.path(), "/dev/zero".as_ref()] {
            let said = super::text_file(path).expect_err("too large").to_string();
            assert!(said.contains("larger than 1 MiB"), "{said}");
        }
    }

    /// Promise: what is no UTF-8 is refused with its line, never replaced by other letters.
    #[test]
    fn what_is_no_text_is_refused() {
        let latin = b"name = 1\nzone = \"Z\xfcrich\"\n".to_vec();
        let said = text(latin).expect_err("Latin-1").to_string();
        assert!(said.contains("line 2") && said.contains("UTF-8"), "{said}");
        let mut cut = utf16(CLEAN, u16::to_le_bytes);
        cut.pop();
        assert!(text(cut).is_err());
    }
}
