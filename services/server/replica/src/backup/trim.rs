//! Takes the history out of an older backup, because a newer one has it too.

use super::Error;
use super::frame::{HEAD_BYTES, Kind, MAGIC, Reading, Writing};
use berth_proto::log::v1;
use prost::Message;

/// Collects the beginning of a backup, up to where its history begins.
#[derive(Debug, Default)]
pub struct LedgerPart {
    bytes: Vec<u8>,
    /// The length of the frames that were passed.
    passed: usize,
}

impl LedgerPart {
    /// Takes the file's next bytes. Returns whether it needs more.
    pub fn push(&mut self, bytes: &[u8]) -> bool {
        self.bytes.extend_from_slice(bytes);
        while let Some(head) = self.next_head() {
            if !matches!(Kind::of(head[0]), Some(Kind::Header | Kind::Ledger)) {
                return false;
            }
            let length = u32::from_le_bytes([head[1], head[2], head[3], head[4]]);
            self.passed += HEAD_BYTES + length as usize;
        }
        true
    }

    fn next_head(&self) -> Option<[u8; HEAD_BYTES]> {
        let rest = self.bytes.get(MAGIC.len() + self.passed..)?;
        rest.first_chunk().copied()
    }

    /// A whole backup with only the ledger. None if this one has no history either, or if its hash is not of our history.
    ///
    /// # Errors
    /// Whatever is wrong with this part of the file.
    pub fn without_history(
        &self,
        is_ours: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Vec<u8>>, Error> {
        let mut reading = Reading::new(&self.bytes[..])?;
        let first = reading.next()?;
        let header = v1::BackupHeader::decode(&first.payload[..]);
        let mut header = header.map_err(|error| Error::frame(first.at, error))?;
        if !has_history(&header) || !is_ours(&header.chain) {
            return Ok(None);
        }
        header.history_first_revision = header.revision + 1;
        let mut writing = Writing::new(true);
        writing.frame(Kind::Header, &header.encode_to_vec());
        while reading.position() < (MAGIC.len() + self.passed) as u64 {
            writing.frame(Kind::Ledger, &reading.next()?.payload);
        }
        if self
            .next_head()
            .and_then(|head| Kind::of(head[0]))
            .is_none()
        {
            // Nothing shows that the ledger ends here.
            reading.next()?;
        }
        writing.end();
        Ok(Some(writing.waiting))
    }
}

pub(super) fn has_history(header: &v1::BackupHeader) -> bool {
    header.history_first_revision <= header.revision
}
