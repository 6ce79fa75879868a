//! Removes the history from an older backup to save space, since a newer backup contains that
//! history too.

use super::Error;
use berth_disks::backup_frames::{FrameReader, FrameWriter, HEAD_BYTES, Kind, MAGIC};
use berth_proto::log::v1;
use prost::Message;

/// Collects the first part of a backup file: its header and ledger, up to where the history begins.
#[derive(Debug, Default)]
pub struct LedgerPart {
    bytes: Vec<u8>,
    /// The total size of the header and ledger frames found so far.
    scanned_bytes: usize,
}

impl LedgerPart {
    /// Adds the next bytes of the file. Returns true if more are needed, because the end of the
    /// ledger has not been reached.
    pub fn push(&mut self, bytes: &[u8]) -> bool {
        self.bytes.extend_from_slice(bytes);
        while let Some(head) = self.next_head() {
            if !matches!(
                Kind::from_number(head[0]),
                Some(Kind::Header | Kind::Ledger)
            ) {
                return false;
            }
            let length = u32::from_le_bytes([head[1], head[2], head[3], head[4]]);
            self.scanned_bytes += HEAD_BYTES + length as usize;
        }
        true
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the byte offset at which the last frame of the ledger ends.
    pub(super) fn ledger_end(&self) -> u64 {
        (MAGIC.len() + self.scanned_bytes) as u64
    }

    fn next_head(&self) -> Option<[u8; HEAD_BYTES]> {
        let rest = self.bytes.get(MAGIC.len() + self.scanned_bytes..)?;
        rest.first_chunk().copied()
    }

    /// Builds a complete backup file that contains the ledger but no history.
    ///
    /// Returns `None` if the backup already has no history.
    ///
    /// # Errors
    /// Fails if the collected part of the file is damaged or truncated.
    pub fn without_history(&self) -> Result<Option<Vec<u8>>, Error> {
        let mut reading = FrameReader::new(&self.bytes[..])?;
        let first = reading.next_frame()?;
        let mut header = v1::BackupHeader::decode(&first.payload[..])
            .map_err(|error| Error::frame(first.at, error))?;
        if !has_history(&header) {
            return Ok(None);
        }
        header.history_first_revision = header.revision + 1;
        let mut writing = FrameWriter::default();
        writing.frame(Kind::Header, &header.encode_to_vec());
        while reading.position() < self.ledger_end() {
            writing.frame(Kind::Ledger, &reading.next_frame()?.payload);
        }
        if self
            .next_head()
            .and_then(|head| Kind::from_number(head[0]))
            .is_none()
        {
            // No valid frame header follows the ledger, so the ledger may be incomplete. Try to
            // read the next frame, which reports the damage.
            reading.next_frame()?;
        }
        writing.end();
        Ok(Some(writing.waiting))
    }
}

pub(super) fn has_history(header: &v1::BackupHeader) -> bool {
    header.history_first_revision <= header.revision
}
