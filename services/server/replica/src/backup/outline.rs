//! Reads a backup's header and a summary of its ledger, without building the ledger or
//! reading the history.

use super::{Error, LedgerPart};
use crate::codec::decode_chunk;
use berth_disks::backup_frames::FrameReader;
use berth_domain::ledger::Record;
use berth_domain::row::Cluster;
use berth_proto::log::v1;
use prost::Message;

/// A summary of a backup. It is used to decide whether the backup may be deleted, and whether it
/// is worth restoring.
#[derive(Clone, Debug)]
pub struct Outline {
    pub header: v1::BackupHeader,
    /// The ledger's cluster-wide row, which has the cluster version and the time of installation.
    pub cluster: Cluster,
    /// The number of claims. A claim reserves a static address for a workload.
    pub claims: u64,
}

impl LedgerPart {
    /// Returns the outline of the backup.
    ///
    /// # Errors
    /// Fails if the collected part of the file is damaged or truncated.
    pub fn outline(&self) -> Result<Outline, Error> {
        let mut reading = FrameReader::new(self.bytes())?;
        let first = reading.next_frame()?;
        let mut outline = Outline {
            header: v1::BackupHeader::decode(&first.payload[..])
                .map_err(|error| Error::frame(first.at, error))?,
            cluster: Cluster::default(),
            claims: 0,
        };
        while reading.position() < self.ledger_end() {
            let frame = reading.next_frame()?;
            let at = frame.at;
            let records =
                decode_chunk(&frame.payload).map_err(|source| Error::Frame { at, source })?;
            for record in records {
                match record {
                    Record::Cluster(row) => outline.cluster = row,
                    Record::Claim(_) => outline.claims += 1,
                    // The allocations follow the claims, and make up most of a large ledger.
                    Record::Allocation(_) | Record::Bound(_) => return Ok(outline),
                    _ => {}
                }
            }
        }
        Ok(outline)
    }
}
