//! Saves the node's Services on disk while the agent replaces kube-proxy. After a reboot, the agent
//! loads this file, so that Services work even before it has connected to Berth's servers.
//!
//! The file is a journal. It starts with a snapshot, followed by the later updates.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use berth_datapath::services::SharedCatalog;
use berth_proto::v1::ServiceUpdate;
use prost::Message;
use tracing::warn;

use crate::journal::{self, Journal};

/// The name of the file in the state folder.
const FILE: &str = "services";
/// Limits the journal's growth. The journal is replaced by a new snapshot once its size exceeds
/// `2 * snapshot_bytes + SLACK_BYTES`.
const SLACK_BYTES: u64 = 1 << 20;
/// A snapshot is split into journal records. A new record starts once the current one has reached
/// this size.
const RECORD_BYTES: usize = 1 << 16;

pub struct Saved {
    path: PathBuf,
    /// The open journal file. `None` means that a new snapshot must be written, as at the start or
    /// after an error.
    journal: Option<Journal>,
    snapshot_bytes: u64,
    has_warned: bool,
}

/// Encodes `update` without its transient fields, and appends it to `record`. One record can hold a
/// whole batch of updates, because Protobuf decodes concatenated messages as one message.
pub fn add_to_record(record: &mut Vec<u8>, update: &ServiceUpdate) {
    let lasting = ServiceUpdate {
        synced: false,
        age_ms: None,
        scheduled: None,
        ..update.clone()
    };
    record.extend(lasting.encode_to_vec());
}

impl Saved {
    pub fn new(state_dir: &Path) -> Self {
        Self {
            path: state_dir.join(FILE),
            journal: None,
            snapshot_bytes: 0,
            has_warned: false,
        }
    }

    /// Returns the saved updates, or `None` if there are none.
    pub fn load(&self) -> Option<impl Iterator<Item = ServiceUpdate> + use<>> {
        let bytes = fs::read(&self.path).ok()?;
        let records = journal::read(&bytes).records;
        let decode = |record: Vec<u8>| ServiceUpdate::decode(&record[..]).ok();
        (!records.is_empty()).then(|| records.into_iter().map_while(decode))
    }

    /// Appends a batch of updates to the file, without waiting for the disk. Does nothing if a
    /// snapshot is due, because the snapshot will include these updates.
    pub fn append(&mut self, record: &[u8]) {
        let Some(journal) = self.journal.as_mut().filter(|_| !record.is_empty()) else {
            return;
        };
        let is_appended = journal.append_unsynced(record).is_ok();
        if !is_appended || journal.bytes() > 2 * self.snapshot_bytes + SLACK_BYTES {
            self.request_snapshot();
        }
    }

    /// Makes the next call of `save_if_due` write a snapshot.
    pub fn request_snapshot(&mut self) {
        self.journal = None;
    }

    /// Replaces the file with a snapshot of all Services, if a snapshot is due.
    pub fn save_if_due(&mut self, catalog: &SharedCatalog) {
        if self.journal.is_some() {
            return;
        }
        let outcome = self.save(catalog);
        if let Err(reason) = &outcome
            && !self.has_warned
        {
            warn!(%reason, file = %self.path.display(), "cannot save the Services, so after a reboot this node has none \
                until it reaches the servers; check the disk that holds --state-dir");
        }
        if outcome.is_err() {
            // Delete the outdated file. Otherwise a restarted agent would load it, and replace the
            // kernel's newer Service rules with old ones.
            self.remove();
        }
        self.has_warned = outcome.is_err();
    }

    fn save(&mut self, catalog: &SharedCatalog) -> io::Result<()> {
        // Encode everything before writing, so that the catalog is not locked during disk I/O.
        let mut records = Vec::<Vec<u8>>::new();
        for update in catalog.lock().snapshot() {
            match records.last_mut() {
                Some(last) if last.len() < RECORD_BYTES => last.extend(update.encode_to_vec()),
                _ => records.push(update.encode_to_vec()),
            }
        }
        let journal = Journal::create(&self.path, records)?;
        self.snapshot_bytes = journal.bytes();
        self.journal = Some(journal);
        Ok(())
    }

    /// Deletes the file. An error is ignored, because the file usually does not exist.
    pub fn remove(&mut self) {
        self.journal = None;
        drop(fs::remove_file(&self.path));
    }
}
