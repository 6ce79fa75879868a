//! Decodes an imported file to UTF-8 in chunks. Every line of the output ends with `\n`, including
//! the last one.

use std::io::{self, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// The size of the chunks in which a file is decoded. The table's header must be within the first
/// chunk.
pub(super) const PIECE_BYTES: usize = 1 << 20;
/// The maximum size of one row. It bounds memory use if a file has no line endings, or has a quote
/// that is never closed.
const ROW_BYTES_MAX: usize = 1 << 20;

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

pub(super) struct Text<R> {
    input: R,
    decoder: Decoder,
    /// The number of complete lines in the chunks that were decoded so far.
    lines: usize,
    piece: Cursor<String>,
    ended_with_return: bool,
    is_last_piece: bool,
    /// True if the CSV reader has tried to read past the end of the input.
    pub is_drained: bool,
    /// The number of bytes read for the current row. The caller resets it at the start of each row.
    pub row_bytes: usize,
}

impl<R: Read> Text<R> {
    /// Decodes the first chunk. A byte order mark selects UTF-8 or UTF-16. Without one, the file is
    /// in `encoding`, or else in UTF-8.
    pub fn open(input: R, encoding: Option<&'static Encoding>) -> Result<Self, Unreadable> {
        let mut text = Self {
            input,
            decoder: encoding.unwrap_or(UTF_8).new_decoder(),
            lines: 0,
            piece: Cursor::default(),
            ended_with_return: false,
            is_last_piece: false,
            is_drained: false,
            row_bytes: 0,
        };
        text.decode_next_piece()?;
        // UTF-16 without a byte order mark can be valid UTF-8, but is then full of NUL characters.
        if text.head().lines().take(1).any(|line| line.contains('\0')) {
            return Err(text.not_text(1));
        }
        Ok(text)
    }

    /// Returns the first decoded chunk of the file. Only valid before anything has been read.
    pub fn head(&self) -> &str {
        self.piece.get_ref()
    }

    fn not_text(&self, line: usize) -> Unreadable {
        let encoding = self.decoder.encoding().name();
        Unreadable::new(
            format!("is not {encoding} text in line {line}"),
            "save it as \"CSV UTF-8\", or name its encoding, such as --encoding windows-1252 for \
             Western languages, --encoding gbk for Chinese, or --encoding utf-16le",
        )
    }

    fn decode_next_piece(&mut self) -> Result<(), Unreadable> {
        let mut bytes = Vec::new();
        let mut chunk = self.input.by_ref().take(PIECE_BYTES as u64);
        self.is_last_piece = chunk.read_to_end(&mut bytes)? < PIECE_BYTES;
        let room = self.decoder.max_utf8_buffer_length(bytes.len());
        let mut text = String::with_capacity(room.unwrap_or(0));
        let (result, _) = self.decoder.decode_to_string_without_replacement(
            &bytes,
            &mut text,
            self.is_last_piece,
        );
        let rest = text.strip_prefix('\n').filter(|_| self.ended_with_return);
        self.ended_with_return = text.ends_with('\r');
        let mut text = rest
            .unwrap_or(&text)
            .replace("\r\n", "\n")
            .replace('\r', "\n");
        self.lines += text.matches('\n').count();
        // The decoder stops at the first invalid byte.
        if result != DecoderResult::InputEmpty {
            return Err(self.not_text(self.lines + 1));
        }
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
            self.decode_next_piece().map_err(io::Error::other)?;
        }
    }
}
