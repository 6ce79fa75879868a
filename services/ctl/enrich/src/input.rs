//! Reads and parses the log on a separate thread, so that reading continues while the servers are
//! queried about earlier lines.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::bufread::MultiGzDecoder;
use jiff::Timestamp;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::{Instant, timeout};

use super::calendar::LogWarning;
use super::parser::{Parser, Record};
use berthctl_common::error::Error;

/// The size of the buffer for reading the log.
const READ_BYTES: usize = 64 << 10;
/// The maximum number of records in one chunk that the reader thread sends to the main task.
const CHUNK_RECORDS_MAX: usize = 512;
/// The maximum number of chunks that the reader thread may read ahead.
const QUEUED_CHUNKS_MAX: usize = 128;
/// The amount of log data at which a batch stops accepting more records.
const BATCH_BYTES_MAX: usize = 15 << 20;
/// The size at which a batch stops accepting more records, counting each record and each address in
/// it as one item.
const BATCH_ITEMS_MAX: usize = 240_000;
/// The base time for which a batch waits for more records. Each record in the batch extends the
/// wait by `WAIT_PER_RECORD`.
///
/// So the lines of a slow live log are printed almost immediately, while a fast log fills whole
/// batches.
const WAIT: Duration = Duration::from_millis(50);
/// The additional time for which a batch waits for more input, per record that it already contains.
const WAIT_PER_RECORD: Duration = Duration::from_micros(200);
/// If no input arrives for this long, the batch is processed, no matter how many records it
/// contains.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The magic bytes of file formats that cannot be read as lines of text. Each has a message that
/// names the format and explains how to convert it.
#[rustfmt::skip]
const OTHER_FORMATS: &[(&[u8], &str)] = &[
    (b"PAR1\x15", "Parquet; export it as CSV"),
    (b"PK\x03\x04", "a ZIP archive or a workbook; unpack it, or save it as CSV"),
    (b"\x28\xb5\x2f\xfd", "compressed; pipe it through zstdcat"),
    (b"\xfd7zXZ", "compressed; pipe it through xzcat"),
    (b"BZh9", "compressed; pipe it through bzcat"),
    (b"\xd4\xc3\xb2\xa1", "a packet capture; print it with `tcpdump -ttnr FILE`"),
    (b"\n\r\r\n", "a packet capture; print it with `tcpdump -ttnr FILE`"),
    (b"LPKSHHRH", "a journal; print it with `journalctl -o short-iso-precise --file FILE`"),
];

/// A series of complete, consecutive log records, with their original bytes.
#[derive(Default)]
pub struct Batch {
    pub bytes: Vec<u8>,
    pub records: Vec<Record>,
    /// The warnings that first occurred in this batch, each with its line number.
    pub doubts: Vec<(u64, LogWarning)>,
}

pub struct Input {
    /// The current batch. Its buffers are reused, because repeatedly growing new ones fragments the
    /// heap.
    batch: Batch,
    chunks: Receiver<Batch>,
    reader: std::thread::JoinHandle<Result<(), Error>>,
}

impl Input {
    /// Starts a thread that reads and parses the log at `path`, or standard input if `path` is
    /// `None`.
    pub fn start(path: Option<PathBuf>, parser: Parser) -> Self {
        let (sender, chunks) = channel(QUEUED_CHUNKS_MAX);
        let reader = std::thread::spawn(move || read(path.as_deref(), parser, &sender));
        Self {
            batch: Batch::default(),
            chunks,
            reader,
        }
    }

    /// Returns the next batch, which collects records until the input pauses or the batch is full.
    /// Returns `None` at the end of the input. Call `finish` then to learn whether reading failed.
    pub async fn batch(&mut self) -> Option<&Batch> {
        let first = self.chunks.recv().await?;
        let batch = &mut self.batch;
        batch.bytes.clone_from(&first.bytes);
        batch.records.clear();
        batch.records.extend(first.records);
        batch.doubts = first.doubts;
        let began = Instant::now();
        let mut items = 0;
        while batch.bytes.len() < BATCH_BYTES_MAX && items < BATCH_ITEMS_MAX {
            let patience = WAIT + WAIT_PER_RECORD * batch.records.len() as u32;
            let wait = patience.saturating_sub(began.elapsed()).min(PAUSE_MAX);
            let Ok(Some(chunk)) = timeout(wait, self.chunks.recv()).await else {
                break;
            };
            items += chunk
                .records
                .iter()
                .map(|record| 1 + record.mentions.len())
                .sum::<usize>();
            batch.bytes.extend(chunk.bytes);
            batch.records.extend(chunk.records);
            batch.doubts.extend(chunk.doubts);
        }
        Some(batch)
    }

    pub fn finish(self) -> Result<(), Error> {
        self.reader
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

fn open(path: Option<&Path>) -> io::Result<impl BufRead> {
    let source: Box<dyn Read> = match path {
        Some(path) => Box::new(File::open(path)?),
        None => Box::new(io::stdin()),
    };
    let mut source = BufReader::with_capacity(READ_BYTES, source);
    if source.fill_buf()?.starts_with(b"\x1f\x8b") {
        source = BufReader::with_capacity(READ_BYTES, Box::new(MultiGzDecoder::new(source)));
    }
    let start = source.fill_buf()?;
    match OTHER_FORMATS
        .iter()
        .find(|(magic, _)| start.starts_with(magic))
    {
        Some((_, what)) => Err(io::Error::other(format!("it is {what}"))),
        None => {
            // Convert UTF-16 to UTF-8. All other bytes pass unchanged, including UTF-8's byte order
            // mark, which a spreadsheet program needs to open the output correctly.
            let text = DecodeReaderBytesBuilder::new()
                .utf8_passthru(true)
                .build(source);
            Ok(BufReader::with_capacity(READ_BYTES, text))
        }
    }
}

fn read(path: Option<&Path>, mut parser: Parser, chunks: &Sender<Batch>) -> Result<(), Error> {
    let unreadable = |source| match path {
        Some(path) => Error::Unreadable {
            path: path.to_owned(),
            source,
        },
        None => Error::Input(source),
    };
    let mut source = open(path).map_err(unreadable)?;
    let mut pending = Vec::new();
    loop {
        let fresh = source.fill_buf().map_err(unreadable)?;
        let length = fresh.len();
        pending.extend_from_slice(fresh);
        source.consume(length);
        parser.calendar.now = Timestamp::now();
        loop {
            let chunk = take_chunk(&mut parser, &mut pending, length == 0)?;
            if chunk.records.is_empty() {
                break;
            }
            if chunks.blocking_send(chunk).is_err() {
                return Ok(());
            }
        }
        if length == 0 {
            return Ok(());
        }
    }
}

/// Removes up to `CHUNK_RECORDS_MAX` complete records from the start of `pending`, and returns them
/// parsed. An incomplete record stays in `pending`.
pub fn take_chunk(
    parser: &mut Parser,
    pending: &mut Vec<u8>,
    is_last: bool,
) -> Result<Batch, Error> {
    let refused = |why| Error::with_remedy(why, "give a column's name, or its number from 1");
    let mut chunk = Batch::default();
    let mut taken = 0;
    while chunk.records.len() < CHUNK_RECORDS_MAX {
        let known = parser.calendar.doubts.len();
        let Some(record) = parser.record(&pending[taken..], is_last).map_err(refused)? else {
            break;
        };
        let doubts = parser.calendar.doubts[known..].iter();
        chunk
            .doubts
            .extend(doubts.map(|doubt| (record.line, doubt.clone())));
        taken += record.length;
        chunk.records.push(record);
    }
    chunk.bytes = pending[..taken].to_vec();
    pending.drain(..taken);
    Ok(chunk)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    fn opened(bytes: &[u8]) -> Vec<u8> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, bytes).expect("written");
        let mut read = Vec::new();
        let mut log = super::open(Some(file.path())).expect("a log");
        log.read_to_end(&mut read).expect("read");
        read
    }

    /// Promise: UTF-16 with a byte order mark is read as UTF-8. Control: other bytes stay.
    #[test]
    fn only_utf16_is_converted() {
        let line = "1769868131 10.0.3.7 Köln\r\n";
        let marked = format!("\u{feff}{line}");
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let saved = Vec::from_iter(marked.encode_utf16().flat_map(bytes));
            assert_eq!(opened(&saved), line.as_bytes());
        }
        for other in [marked.as_bytes(), b"K\xf6ln \xff\x00", b"a", b""] {
            assert_eq!(opened(other), other);
        }
    }
}
