//! Which ledger this node serves, and the newest revision that it has acted on. Every call says both.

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
use crate::mutex::Mutex;

/// In the state folder.
pub const FILE: &str = "ledger";

/// Takes the position of an answer, unless a later answer has overtaken it. Pure.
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

/// One record, which is overwritten in place.
pub struct LedgerFile {
    node: String,
    file: File,
    saved: Mutex<Saved>,
    /// See [`LedgerPosition::is_empty`].
    is_empty: AtomicBool,
    /// See [`LedgerPosition::switches`].
    pub switches: watch::Sender<u64>,
    /// What the log has said already.
    logged: Mutex<BTreeSet<String>>,
}

impl LedgerFile {
    /// A damaged file, or one that was copied from another machine, counts as empty.
    pub fn open(path: &Path, node: &str, is_copy: bool) -> io::Result<Self> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(is_copy)
            .open(path)?;
        let records = journal::read(&fs::read(path)?).records;
        let saved = records
            .first()
            .and_then(|record| Saved::decode(&record[..]).ok());
        let saved = saved.unwrap_or_default();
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

    /// A stream of the present history has brought this revision.
    pub fn streamed(&self, revision: u64) {
        self.update(|saved| {
            if saved.position.revision > 0 {
                saved.position.streamed_revision = revision.max(saved.position.streamed_revision);
            }
        });
    }

    /// The node takes whichever ledger answers next.
    pub fn forget(&self) {
        self.update(|saved| {
            saved.position = LedgerPosition {
                switches: saved.position.switches,
                ..LedgerPosition::default()
            };
        });
    }

    /// Only a switch waits for the disk: a crash of the machine ends the pods that a newer revision would protect.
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
        match position {
            Some(answer) => self.update(|saved| advance(&mut saved.position, answer)),
            // Older servers may be restored unnoticed, and the position would then look like a loss.
            None => self.forget(),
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
