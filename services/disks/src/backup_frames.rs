//! Reads and writes the frames that a backup file consists of. Each frame has a kind, a length, a
//! checksum and a payload. `berth/log/v1/backup.proto` defines the payloads.

use berth_proto::log::v1;
use prost::Message;
use std::io::{self, Read};

/// The first bytes of a backup file in the original, uncompressed format, which is only read.
pub const MAGIC: &[u8; 8] = b"BERTHBK1";
/// The first bytes of a backup file that may have compressed frames or no history.
const COMPACT_MAGIC: &[u8; 8] = b"BERTHBK2";
/// The flag that is set in a frame's kind byte if its payload is compressed.
const COMPRESSED: u8 = 128;

/// The largest accepted frame payload. Real frames are far smaller, so a larger length means that
/// the file is damaged.
const PAYLOAD_BYTES_MAX: usize = 16 << 20;

/// The size of a frame's header: 1 byte for the kind, 4 for the length and 4 for the checksum.
pub const HEAD_BYTES: usize = 9;

/// The reason why the frames of a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An IO error occurred while reading the file.
    #[error("cannot read the backup file")]
    Read(#[source] io::Error),
    /// The file does not start with the magic bytes of a Berth backup.
    #[error(
        "the file is not a Berth backup; use a scheduled backup, or a file made by `berthctl snapshot save`"
    )]
    NotABackup,
    /// The file ends before the backup is complete.
    #[error(
        "the backup is truncated at byte {at}: it was not saved or copied completely; use another copy"
    )]
    Truncated {
        /// The byte offset of the first piece that could not be read completely.
        at: u64,
    },
    /// A frame (one checksummed record of the file) is corrupt or out of order.
    #[error("the backup is damaged at byte {at}: {what}; use another copy")]
    Damaged {
        /// The byte offset at which the damaged frame begins.
        at: u64,
        /// A description of the damage.
        what: &'static str,
    },
    /// The digest at the end of the file does not match the file's content.
    #[error(
        "the backup is damaged: its contents do not match its final checksum; use another copy"
    )]
    Digest,
}

/// The type of a backup frame's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The backup's header, as a `BackupHeader` message.
    Header,
    /// A part of the ledger, as a `SnapshotChunk` message.
    Ledger,
    /// A page of the history, as a `BackupHistory` message.
    History,
    /// The last frame, a `BackupEnd` message with the digest of everything before it.
    End,
}

/// Reads the frames of a backup file. It counts and hashes what it reads, so that the final digest
/// can be checked.
#[derive(Debug)]
pub struct FrameReader<R> {
    input: R,
    hasher: blake3::Hasher,
    bytes: u64,
    frames: u64,
}

/// A frame read from a backup file, with its position and the digest of the bytes before it.
#[derive(Debug)]
pub struct Frame {
    pub kind: Kind,
    pub payload: Vec<u8>,
    /// The byte offset at which the frame begins.
    pub at: u64,
    pub frames_before: u64,
    /// The BLAKE3 hash of all bytes of the file before this frame.
    pub digest_before: [u8; 32],
}

/// Encodes the frames of a backup file into a buffer. It counts and hashes them, because the last
/// frame records those totals.
#[derive(Debug)]
pub struct FrameWriter {
    hasher: blake3::Hasher,
    bytes: u64,
    frames: u64,
    /// The encoded bytes that the caller has not taken yet.
    pub waiting: Vec<u8>,
}

impl Default for FrameWriter {
    fn default() -> Self {
        let mut writing = Self {
            hasher: blake3::Hasher::new(),
            bytes: 0,
            frames: 0,
            waiting: Vec::new(),
        };
        writing.put(COMPACT_MAGIC);
        writing
    }
}

impl FrameWriter {
    fn put(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
        self.bytes += bytes.len() as u64;
        self.waiting.extend_from_slice(bytes);
    }

    pub fn frame(&mut self, kind: Kind, payload: &[u8]) {
        if matches!(kind, Kind::Ledger | Kind::History) {
            self.put(&compress(kind, payload));
        } else {
            self.put(&encode(kind, payload));
        }
        self.frames += 1;
    }

    /// Appends the final frame, and returns the BLAKE3 hash of the whole file.
    pub fn end(&mut self) -> [u8; 32] {
        let end = v1::BackupEnd {
            frames: self.frames,
            bytes: self.bytes,
            digest: self.hasher.finalize().as_bytes().to_vec().into(),
        };
        self.frame(Kind::End, &end.encode_to_vec());
        self.hasher.finalize().into()
    }
}

// === impl Kind ===

impl Kind {
    fn number(self) -> u8 {
        match self {
            Self::Header => 1,
            Self::Ledger => 2,
            Self::History => 3,
            Self::End => 4,
        }
    }

    pub fn from_number(number: u8) -> Option<Self> {
        [Self::Header, Self::Ledger, Self::History, Self::End]
            .into_iter()
            .find(|kind| kind.number() == number & !COMPRESSED)
    }
}

/// Encodes an uncompressed frame with the given kind and payload.
fn encode(kind: Kind, payload: &[u8]) -> Vec<u8> {
    encode_as(kind.number(), payload)
}

fn compress(kind: Kind, payload: &[u8]) -> Vec<u8> {
    let compressed = lz4_flex::block::compress_prepend_size(payload);
    encode_as(kind.number() | COMPRESSED, &compressed)
}

/// Decompresses a frame's payload. Returns `None` if it is not valid LZ4 data, or would exceed
/// `PAYLOAD_BYTES_MAX`.
fn decompress(payload: &[u8]) -> Option<Vec<u8>> {
    let (length, block) = lz4_flex::block::uncompressed_size(payload).ok()?;
    (length <= PAYLOAD_BYTES_MAX).then(|| lz4_flex::block::decompress(block, length).ok())?
}

fn encode_as(kind: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(HEAD_BYTES + payload.len());
    frame.push(kind);
    // The cast is safe: a payload is one ledger chunk or history page, which is far below 4 GiB.
    frame.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    let sum = crc32c::crc32c_append(crc32c::crc32c(&frame), payload);
    frame.extend_from_slice(&sum.to_le_bytes());
    frame.extend_from_slice(payload);
    frame
}

// === impl Reading ===

impl<R: Read> FrameReader<R> {
    /// Starts reading a backup, and checks the magic bytes at its beginning.
    pub fn new(input: R) -> Result<Self, Error> {
        let mut reading = Self {
            input,
            hasher: blake3::Hasher::new(),
            bytes: 0,
            frames: 0,
        };
        let mut magic = [0; MAGIC.len()];
        match reading.fill(&mut magic) {
            Ok(()) if [MAGIC, COMPACT_MAGIC].contains(&&magic) => Ok(reading),
            Ok(()) | Err(Error::Truncated { .. }) => Err(Error::NotABackup),
            Err(error) => Err(error),
        }
    }

    /// Reads and verifies the next frame. Reaching the end of the file is an error, because the
    /// caller must stop at the `End` frame.
    pub fn next_frame(&mut self) -> Result<Frame, Error> {
        let at = self.bytes;
        let frames_before = self.frames;
        let digest_before = *self.hasher.finalize().as_bytes();
        let mut head = [0; HEAD_BYTES];
        self.fill(&mut head)?;
        let damaged = |what: &'static str| Error::Damaged { at, what };
        let kind = Kind::from_number(head[0]).ok_or_else(|| damaged("unknown record type"))?;
        let length = u32::from_le_bytes([head[1], head[2], head[3], head[4]]) as usize;
        if length > PAYLOAD_BYTES_MAX {
            return Err(damaged("the record exceeds the maximum length"));
        }
        let mut payload = vec![0; length];
        self.fill(&mut payload)?;
        let sum = crc32c::crc32c_append(crc32c::crc32c(&head[..5]), &payload);
        if sum.to_le_bytes() != head[5..] {
            return Err(damaged("the record does not match its checksum"));
        }
        if head[0] & COMPRESSED != 0 {
            payload =
                decompress(&payload).ok_or_else(|| damaged("the record cannot be decompressed"))?;
        }
        self.frames += 1;
        Ok(Frame {
            kind,
            payload,
            at,
            frames_before,
            digest_before,
        })
    }

    /// Returns the byte offset at which the next frame begins.
    pub fn position(&self) -> u64 {
        self.bytes
    }

    /// Checks the file's last frame, `end`, against everything before it, and that no data follow.
    /// Returns the file's size.
    pub fn finish(mut self, end: &Frame) -> Result<u64, Error> {
        let recorded = v1::BackupEnd::decode(&end.payload[..]).map_err(|_| Error::Digest)?;
        let fits = recorded.digest[..] == end.digest_before[..]
            && recorded.frames == end.frames_before
            && recorded.bytes == end.at;
        if !fits {
            return Err(Error::Digest);
        }
        let at = self.bytes;
        match self.input.read(&mut [0]) {
            Ok(0) => Ok(at),
            Ok(_) => Err(Error::Damaged {
                at,
                what: "unexpected data after the end of the backup",
            }),
            Err(source) => Err(Error::Read(source)),
        }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), Error> {
        match self.input.read_exact(buffer) {
            Ok(()) => {
                self.hasher.update(buffer);
                self.bytes += buffer.len() as u64;
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(Error::Truncated { at: self.bytes })
            }
            Err(source) => Err(Error::Read(source)),
        }
    }
}

/// A backup file whose checksums are correct.
#[derive(Debug)]
pub struct Intact {
    pub header: v1::BackupHeader,
    /// True if the file has at least one page of history.
    pub has_history: bool,
    /// The file's size.
    pub bytes: u64,
}

/// Verifies all checksums of a backup, without decoding its ledger or its history. This shows that
/// the file is complete, and is exactly what the server wrote.
///
/// # Errors
/// Fails if the input cannot be read, is not a backup, or is damaged.
pub fn verify_checksums(input: impl Read) -> Result<Intact, Error> {
    let mut reading = FrameReader::new(input)?;
    let first = reading.next_frame()?;
    let header = v1::BackupHeader::decode(&first.payload[..]).ok();
    let header = header
        .filter(|_| first.kind == Kind::Header)
        .ok_or(Error::NotABackup)?;
    let mut has_history = false;
    loop {
        let frame = reading.next_frame()?;
        has_history |= frame.kind == Kind::History;
        if frame.kind == Kind::End {
            let bytes = reading.finish(&frame)?;
            return Ok(Intact {
                header,
                has_history,
                bytes,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// Promise: whatever stands in a backup, reading it ends with a frame that was written or with an error.
        #[test]
        fn fuzz_backups(at in any::<prop::sample::Index>(), noise in prop::collection::vec(any::<u8>(), 0..20)) {
            let frames = [(Kind::Header, &b"head"[..]), (Kind::Ledger, b"rows"), (Kind::End, b"")];
            let mut writing = FrameWriter::default();
            frames.iter().for_each(|(kind, payload)| writing.frame(*kind, payload));
            let mut file = writing.waiting;
            let at = at.index(file.len());
            let end = file.len().min(at + noise.len());
            file.splice(at..end, noise);
            let Ok(mut reading) = FrameReader::new(&file[..]) else { return Ok(()) };
            while let Ok(frame) = reading.next_frame() {
                prop_assert!(frames.contains(&(frame.kind, &frame.payload)));
            }
        }
    }
}
