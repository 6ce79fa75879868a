//! Saves the table of attachments in a journal file. Appends are not synced: they must survive a
//! restart of the agent, but a crash of the machine ends every sandbox anyway.

mod format;
mod migrate;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use berth_datapath::{Attachment as Link, Owner};
use parking_lot::MutexGuard;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::attachments::Attachments;
use super::record::Record;
use super::sandbox::Sandbox;
use crate::journal::Journal;
use format::{Contents, Header};
use parking_lot::Mutex;

/// The journal's file name.
const JOURNAL: &str = "sandboxes";
/// The name of an empty folder that serves as a marker. If it exists, the agent has created a pod
/// interface on this node.
const LINKS: &str = "links";
/// The journal is compacted after this many entries have been appended, which is about a megabyte.
const ENTRIES_MAX: usize = 2_048;

/// The table of attachments, and the journal that saves it. Always lock `file` before
/// `attachments`. The thread that serves CNI calls locks only `attachments`, so it never waits for
/// a disk write.
#[derive(Debug)]
pub struct Store {
    file: Mutex<File>,
    attachments: Mutex<Attachments>,
    /// True if a background flush has been requested, and no flush has locked `file` since.
    is_flush_queued: AtomicBool,
    boot_id: String,
    links_folder: PathBuf,
}

#[derive(Debug)]
struct File {
    journal: Journal,
    /// The number of entries appended since the last rewrite, including those found when the file
    /// was opened.
    appended: usize,
    /// True if the next flush must rewrite the whole file, because the header has changed or a
    /// write has failed.
    needs_rewrite: bool,
}

/// Lets the data path save its interface records in the agent's store.
#[derive(Debug)]
pub struct LinkRecords(pub Arc<Store>);

impl Store {
    /// Opens the store in the state folder, and migrates an older agent's files. If `is_copy` is
    /// true, the folder came from another machine, and its allocations are dropped.
    pub fn open(state_dir: &Path, boot_id: &str, is_copy: bool) -> io::Result<Self> {
        let (journal, entries) = Journal::open(&state_dir.join(JOURNAL))?;
        let mut contents = Contents::decode(&entries);
        let stored_header = contents.header.clone();
        if !stored_header.boot_id.is_empty() && stored_header.boot_id != boot_id {
            contents.forget_boot();
        }
        let is_old = migrate::is_needed(state_dir, &contents);
        if is_old {
            contents = migrate::read(state_dir, boot_id, contents)?;
        }
        if is_copy {
            contents.records.values_mut().for_each(Record::release);
            contents.records.retain(|_, record| !record.is_empty());
        }
        let is_exhaustive = contents.header.is_exhaustive && !is_copy;
        let store = Self {
            file: Mutex::new(File {
                journal,
                appended: entries.len(),
                needs_rewrite: is_old || is_copy || stored_header.boot_id != boot_id,
            }),
            attachments: Mutex::new(Attachments::restored(contents.records, is_exhaustive)),
            is_flush_queued: AtomicBool::new(false),
            boot_id: boot_id.to_owned(),
            links_folder: state_dir.join(LINKS),
        };
        store.flush()?;
        migrate::remove_old_files(state_dir)?;
        Ok(store)
    }

    pub fn attachments(&self) -> MutexGuard<'_, Attachments> {
        self.attachments.lock()
    }

    pub fn has_made_links(&self) -> bool {
        self.links_folder.exists()
    }

    /// Makes the next flush rewrite the whole file, including its header.
    pub fn compact_next(&self) {
        self.file.lock().needs_rewrite = true;
    }

    /// Writes all unsaved changes to the journal. After a failure, the next call rewrites the whole
    /// file.
    pub fn flush(&self) -> io::Result<()> {
        let mut file = self.file.lock();
        self.is_flush_queued.store(false, Ordering::SeqCst);
        let written = if file.needs_rewrite || file.appended >= ENTRIES_MAX {
            self.rewrite(&mut file)
        } else {
            self.append(&mut file)
        };
        file.needs_rewrite = written.is_err();
        written
    }

    pub fn flush_or_warn(&self) {
        if let Err(reason) = self.flush() {
            warn!(%reason, "cannot save the records of this node's pods; free up space on the disk that holds --state-dir before the agent \
                restarts");
        }
    }

    /// Flushes on another thread, unless such a flush is already waiting for the file. The waiting
    /// flush will write the new changes too, so a stalled disk does not cost a thread for each pod.
    pub fn flush_in_background(self: &Arc<Self>) {
        if !self.is_flush_queued.swap(true, Ordering::SeqCst) {
            let store = Arc::clone(self);
            spawn_blocking(move || store.flush_or_warn());
        }
    }

    fn append(&self, file: &mut File) -> io::Result<()> {
        let entries: io::Result<Vec<Vec<u8>>> = {
            let mut attachments = self.attachments();
            let keys = attachments.take_unsaved();
            let removed = Record::default();
            let record = |key| attachments.records().get(key).unwrap_or(&removed);
            keys.iter()
                .map(|key| format::record(key, record(key)))
                .collect()
        };
        for entry in entries? {
            file.journal.append_unsynced(&entry)?;
            file.appended += 1;
        }
        Ok(())
    }

    fn rewrite(&self, file: &mut File) -> io::Result<()> {
        let attachments = {
            let mut attachments = self.attachments();
            attachments.prune(Sandbox::is_at_its_path);
            attachments.take_unsaved();
            attachments.clone()
        };
        let mut entries = vec![format::header(Header {
            boot_id: self.boot_id.clone(),
            is_exhaustive: attachments.is_exhaustive(),
        })];
        for (key, record) in attachments.records() {
            entries.push(format::record(key, record)?);
        }
        file.appended = 0;
        file.journal.replace(entries)
    }
}

impl berth_datapath::Records for LinkRecords {
    fn write(&self, link: &Link) -> io::Result<()> {
        let store = &self.0;
        let owner = &link.request.owner;
        fs::create_dir_all(&store.links_folder)?;
        let before = store.attachments().set_link(owner, Some(link.clone()));
        store.flush().inspect_err(|_| {
            store.attachments().set_link(owner, before);
        })
    }

    /// Removes an interface record. This never fails, so that a full disk cannot stop pods from
    /// terminating. If the record stays on disk, the data path later drops it because its sandbox
    /// is gone.
    fn remove(&self, owner: &Owner) -> io::Result<()> {
        self.0.attachments().set_link(owner, None);
        self.0.flush_or_warn();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
