//! Remembers this node's position in the ledger, the servers' replicated database. The position
//! names the ledger that the node follows, and the newest revision that the node has acted on.
//!
//! The position is sent with every call. The servers use it to detect that their ledger has lost
//! changes.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use berth_client::ledger::LedgerTracker;
use berth_proto::v1::{LedgerPosition, NodeRegistration};
use prost::Message;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::journal;
use parking_lot::Mutex;

/// The name of the file in the state folder that stores the newest revision of the servers'
/// database (the ledger) that this node has seen.
pub const FILE: &str = "ledger";

/// Updates the node's ledger position from a server's response, unless the node already has a newer
/// position.
pub fn advance(own: &mut LedgerPosition, answer: LedgerPosition) {
    let is_same = own.revision == 0 || answer.cluster_id == own.cluster_id;
    if answer.switches > own.switches {
        *own = answer;
    } else if answer.switches == own.switches && is_same && answer.revision >= own.revision {
        *own = LedgerPosition {
            streamed_revision: own.streamed_revision,
            ..answer
        };
    }
}

#[derive(Clone, PartialEq, Message)]
struct Saved {
    #[prost(message, required, tag = "1")]
    position: LedgerPosition,
    #[prost(message, optional, tag = "2")]
    registration: Option<NodeRegistration>,
}

/// The node's position in the ledger (the servers' database), and the file that stores it. The file
/// has a single record, which is overwritten in place.
pub struct LedgerFile {
    node: String,
    file: File,
    saved: Mutex<Saved>,
    /// True if the node has no running Berth sandboxes. See [`LedgerPosition::is_empty`].
    is_empty: AtomicBool,
    /// Counts how often the node has switched to a ledger with a different history, as after a
    /// restore. See [`LedgerPosition::switches`].
    pub switches: watch::Sender<u64>,
    /// The errors and server endpoints that have already been logged, so that each warning appears
    /// once.
    logged: Mutex<BTreeSet<String>>,
}

impl LedgerFile {
    /// Loads the saved ledger position. A damaged file, or one that was copied from another
    /// machine, is treated as empty.
    pub fn open(path: &Path, node: &str, is_copy: bool) -> io::Result<Self> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(is_copy)
            .open(path)?;
        let records = journal::read(&fs::read(path)?).records;
        let saved = records
            .first()
            .and_then(|record| Saved::decode(&record[..]).ok())
            .unwrap_or_default();
        Ok(Self {
            node: node.to_owned(),
            file,
            switches: watch::Sender::new(saved.position.switches),
            saved: Mutex::new(saved),
            is_empty: AtomicBool::new(false),
            logged: Mutex::default(),
        })
    }

    pub fn registration(&self) -> Option<NodeRegistration> {
        self.saved.lock().registration.clone()
    }

    pub fn set_registration(&self, registration: Option<NodeRegistration>) {
        self.update(|saved| saved.registration = registration);
    }

    pub fn set_empty(&self, is_empty: bool) {
        self.is_empty.store(is_empty, Ordering::Relaxed);
    }

    /// Records that a stream from the current ledger has delivered this revision.
    pub fn streamed(&self, revision: u64) {
        self.update(|saved| {
            if saved.position.revision > 0 {
                saved.position.streamed_revision = revision.max(saved.position.streamed_revision);
            }
        });
    }

    /// Clears the ledger position, so that the node accepts whichever ledger responds next.
    pub fn forget(&self) {
        self.update(|saved| {
            saved.position = LedgerPosition {
                switches: saved.position.switches,
                ..LedgerPosition::default()
            };
        });
    }

    /// Changes the saved position in the ledger (the servers' database), and writes it to the file.
    ///
    /// The file is synced only when the node switches to another ledger. A machine crash may
    /// therefore lose the newest revision. That is harmless: the revision is saved to protect
    /// running pods, and the crash ends those too.
    fn update(&self, change: impl FnOnce(&mut Saved)) {
        let mut saved = self.saved.lock();
        let before = saved.clone();
        change(&mut saved);
        if *saved == before {
            return;
        }
        let mut written = journal::frame(&saved.encode_to_vec())
            .and_then(|bytes| self.file.write_all_at(&bytes, 0));
        let position = &saved.position;
        if position.switches != before.position.switches {
            info!(
                cluster = position.cluster_id,
                former = before.position.cluster_id,
                "this node now follows a ledger that lacked its latest changes"
            );
            written = written.and_then(|()| self.file.sync_data());
            self.switches.send_replace(position.switches);
            self.logged.lock().clear();
        }
        if let Err(reason) = written
            && self.logged.lock().insert(reason.to_string())
        {
            warn!(%reason, "cannot save which ledger this node serves, so after a restart the agent may accept an outdated one; check \
                the disk that holds --state-dir");
        }
    }
}

impl LedgerTracker for LedgerFile {
    fn position(&self) -> LedgerPosition {
        LedgerPosition {
            node: self.node.clone(),
            is_empty: self.is_empty.load(Ordering::Relaxed),
            ..self.saved.lock().position.clone()
        }
    }

    fn answered(&self, position: Option<LedgerPosition>) {
        if let Some(answer) = position {
            self.update(|saved| advance(&mut saved.position, answer));
        }
    }

    fn met_replaced(&self, endpoint: &str, message: &str) {
        if self.logged.lock().insert(endpoint.to_owned()) {
            warn!(
                endpoint,
                reason = message,
                "refusing a server of a cluster that a recovery has replaced"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(switches: u64, revision: u64) -> Option<LedgerPosition> {
        Some(LedgerPosition {
            switches,
            revision,
            ..LedgerPosition::default()
        })
    }

    /// Promise: the position goes back only with a switch, whatever order answers come in. It outlives a restart, but not a copy.
    #[test]
    fn late_answers_change_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        let open =
            |is_copy| LedgerFile::open(&folder.path().join(FILE), "", is_copy).expect("it opens");
        let file = open(false);
        file.answered(at(0, 900));
        file.streamed(950);
        file.answered(at(0, 800));
        let kept = open(false).position();
        assert_eq!([kept.revision, kept.streamed_revision], [900, 950]);
        file.answered(at(1, 7));
        file.answered(at(0, 990));
        assert_eq!(Some(open(false).position()), at(1, 7));
        assert_eq!(Some(open(true).position()), at(0, 0));
    }
}
