//! Decodes an imported file to UTF-8 in chunks. Every line of the output ends with `\n`, including
//! the last one.

use std::io::{self, Cursor, Read};

use encoding_rs::{Decoder, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// The size of the chunks in which a file is decoded. The table's header must be within the first
/// chunk.
pub(super) const PIECE_BYTES: usize = 1 << 20;
/// The maximum size of one row. It bounds memory use if a file has no line endings, or has a quote
/// that is never closed.
const ROW_BYTES_MAX: usize = 1 << 20;

const NAME_ENCODING: &str = "name its encoding, for example with --encoding gbk for Chinese";

/// An error that prevents a whole file from being imported, with advice on fixing it.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub(super) struct Unreadable {
    pub what: String,
    pub remedy: String,
}

impl Unreadable {
    pub fn new(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            remedy: remedy.into(),
        }
    }
}

impl From<io::Error> for Unreadable {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| {
            Self::new(
                format!("cannot be read: {error}"),
                "check that it is a file that you may read",
            )
        })
    }
}

/// Returns true if `text` was probably not written in Windows-1252. Western languages rarely have
/// three letters beyond ASCII in a row.
fn is_garbled(text: &str) -> bool {
    let mut runs = text.split(|letter: char| letter.is_ascii());
    runs.any(|run| run.chars().count() >= 3)
}

pub(super) struct Text<R> {
    input: R,
    /// The encoding to use if the file is not Unicode, as given with `--encoding`.
    fallback: Option<&'static Encoding>,
    /// The decoder for the file's encoding. `None` while all input so far has been ASCII, so that
    /// the encoding is not known yet.
    decoder: Option<Decoder>,
    piece: Cursor<String>,
    ended_with_return: bool,
    is_last_piece: bool,
    /// True if the CSV reader has tried to read past the end of the input.
    pub is_drained: bool,
    /// True if the file is not valid UTF-8, and Windows-1252 was assumed.
    pub is_guessed: bool,
    /// The number of bytes read for the current row. The caller resets it at the start of each row.
    pub row_bytes: usize,
}

impl<R: Read> Text<R> {
    pub fn open(input: R, fallback: Option<&'static Encoding>) -> Result<Self, Unreadable> {
        let mut text = Self {
            input,
            fallback,
            decoder: None,
            piece: Cursor::default(),
            ended_with_return: false,
            is_last_piece: false,
            is_drained: false,
            is_guessed: false,
            row_bytes: 0,
        };
        let bytes = text.next_bytes()?;
        text.decoder = match (Encoding::for_bom(&bytes), &bytes[..]) {
            (Some((encoding, _)), _) => Some(encoding.new_decoder()),
            (_, [_, 0, ..]) => Some(UTF_16LE.new_decoder()),
            (_, [0, _, ..]) => Some(UTF_16BE.new_decoder()),
            _ => None,
        };
        text.decode(&bytes)?;
        Ok(text)
    }

    /// Returns the first decoded chunk of the file. Only valid before anything has been read.
    pub fn head(&self) -> &str {
        self.piece.get_ref()
    }

    /// Adds the advice to name the file's encoding to `why`, if the encoding had to be guessed.
    pub fn with_encoding_hint(&self, mut why: Unreadable) -> Unreadable {
        if self.is_guessed && is_garbled(&why.remedy) {
            why.remedy = format!("it is not UTF-8, so {NAME_ENCODING}");
        } else if self.is_guessed {
            why.remedy = format!(
                "it is not UTF-8, so {NAME_ENCODING}; if it is Windows-1252, {}",
                why.remedy
            );
        }
        why
    }

    /// Fails if the guessed encoding has garbled a cell of the `header`, because that column would
    /// not be recognized.
    pub fn check_header(&self, header: &[String]) -> Result<(), Unreadable> {
        if self.is_guessed && header.iter().any(|cell| is_garbled(cell)) {
            let what = "has a header that is neither UTF-8 nor Windows-1252";
            return Err(Unreadable::new(what, NAME_ENCODING));
        }
        Ok(())
    }

    fn next_bytes(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.input
            .by_ref()
            .take(PIECE_BYTES as u64)
            .read_to_end(&mut bytes)?;
        self.is_last_piece = bytes.len() < PIECE_BYTES;
        // Read a few more bytes if the chunk may end in the middle of a character, because a
        // partial character is not enough to detect the encoding.
        if !self.is_last_piece && !bytes[PIECE_BYTES - 1].is_ascii() {
            self.is_last_piece = self.input.by_ref().take(4).read_to_end(&mut bytes)? < 4;
        }
        Ok(bytes)
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<(), Unreadable> {
        if self.decoder.is_none() && !bytes.is_ascii() {
            let error = std::str::from_utf8(bytes).err();
            let is_utf8 =
                error.is_none_or(|error| error.error_len().is_none() && !self.is_last_piece);
            let known = if is_utf8 { Some(UTF_8) } else { self.fallback };
            self.is_guessed = known.is_none();
            self.decoder = Some(known.unwrap_or(WINDOWS_1252).new_decoder());
        }
        let mut ascii = UTF_8.new_decoder();
        let decoder = self.decoder.as_mut().unwrap_or(&mut ascii);
        let mut text =
            String::with_capacity(decoder.max_utf8_buffer_length(bytes.len()).unwrap_or(0));
        if let (_, _, true) = decoder.decode_to_string(bytes, &mut text, self.is_last_piece) {
            let what = format!("is not valid {}", decoder.encoding().name());
            let remedy = "save it as \"CSV UTF-8\", or name the right encoding with --encoding";
            return Err(Unreadable::new(what, remedy));
        }
        let rest = text.strip_prefix('\n').filter(|_| self.ended_with_return);
        self.ended_with_return = text.ends_with('\r');
        let mut text = rest
            .unwrap_or(&text)
            .replace("\r\n", "\n")
            .replace('\r', "\n");
        if self.is_last_piece {
            // Remove the Ctrl-Z character with which DOS programs end a file.
            text.truncate(text.trim_end_matches('\u{1a}').len());
            text.push('\n');
        }
        self.piece = Cursor::new(text);
        Ok(())
    }
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.row_bytes > ROW_BYTES_MAX {
            return Err(io::Error::other(Unreadable::new(
                "has a row of more than 1 MiB",
                "check that it is a CSV file, and that every quote in it is closed",
            )));
        }
        loop {
            let count = self.piece.read(buffer)?;
            self.row_bytes += count;
            if count > 0 || self.is_last_piece {
                self.is_drained = count == 0;
                return Ok(count);
            }
            let bytes = self.next_bytes()?;
            self.decode(&bytes).map_err(io::Error::other)?;
        }
    }
}
