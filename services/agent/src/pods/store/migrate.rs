//! Migrates the state folder of an older agent, which kept allocations in `living`, sandboxes in
//! `sandboxes`, and interfaces in `links/BOOT/*.json`.
//!
//! The migration first writes the new journal, then removes `living`, and then removes the
//! interface files. If the agent crashes before `living` is removed, the migration runs again with
//! the same result.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use berth_proto::v1::{AttachmentKey, LiveSandbox};
use prost::Message;

use super::LINKS;
use super::format::{self, Contents};
use crate::journal;
use crate::pods::record::{Allocation, Key, addresses};

const LIVING: &str = "living";

#[derive(Clone, PartialEq, Message)]
struct LivingEntry {
    /// If not empty, this entry starts the complete list of sandboxes for the boot with this ID.
    #[prost(string, tag = "1")]
    begins: String,
    #[prost(message, optional, tag = "2")]
    lives: Option<LiveSandbox>,
    #[prost(message, optional, tag = "3")]
    gone: Option<AttachmentKey>,
}

/// Returns true if the last agent that ran here wrote the older format.
pub fn is_needed(state_dir: &Path, journal: &Contents) -> bool {
    journal.has_old_entries || journal.header.boot_id.is_empty() || state_dir.join(LIVING).exists()
}

/// Merges the older agent's files into the journal's contents.
pub fn read(state_dir: &Path, boot_id: &str, mut contents: Contents) -> io::Result<Contents> {
    let living = living(state_dir, boot_id)?;
    contents.header.is_exhaustive = living.is_some();
    // Drop the allocations that are already in the journal, because they are outdated. They were
    // written before a rollback, and the older agent has served ADDs and DELs since.
    for (key, record) in &mut contents.records {
        record.release();
        record
            .link
            .take_if(|_| living.as_ref().is_some_and(|all| !all.contains_key(key)));
    }
    for (key, live) in living.unwrap_or_default() {
        let record = contents.records.entry(key).or_default();
        // The old format has no generation or claim. The servers' list fills them in later.
        record.allocate(Allocation {
            addresses: addresses(&live.addresses),
            pod: live.pod,
            eni: live.eni,
            sandbox: record.former_sandbox.clone(),
            invoked_at_ms: live.invoked_at_ms,
            ..Allocation::default()
        });
    }
    for path in entries(&state_dir.join(LINKS).join(boot_id))? {
        if path.extension() == Some("json".as_ref())
            && let Some(link) = format::link(&fs::read(path)?)
        {
            let same_owner = contents
                .records
                .iter_mut()
                .filter(|(key, _)| key.is_of(&link.request.owner));
            same_owner.for_each(|(_, record)| record.link = None);
            let key = Key::of_link(&link, contents.records.keys());
            contents.records.entry(key).or_default().link = Some(link);
        }
    }
    contents.records.retain(|_, record| !record.is_empty());
    Ok(contents)
}

/// Removes the older agent's files. Call this only after the new journal has been written.
///
/// The file `living` must not be left behind, because the next start would migrate it again.
pub fn remove_old_files(state_dir: &Path) -> io::Result<()> {
    let living = state_dir.join(LIVING);
    if living.exists() {
        fs::remove_file(living)?;
        File::open(state_dir)?.sync_all()?;
    }
    let boots = entries(&state_dir.join(LINKS))?;
    boots
        .iter()
        .filter(|boot| boot.is_dir())
        .try_for_each(fs::remove_dir_all)
}

/// Reads the current boot's sandboxes from the older agent's `living` file. Returns `None` if that
/// agent never received the servers' list.
fn living(state_dir: &Path, boot_id: &str) -> io::Result<Option<BTreeMap<Key, LiveSandbox>>> {
    let bytes = match fs::read(state_dir.join(LIVING)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes?,
    };
    let mut all = BTreeMap::new();
    let mut listed_in = None;
    let entries = journal::read(&bytes).records;
    for entry in entries
        .iter()
        .map_while(|entry| LivingEntry::decode(&entry[..]).ok())
    {
        if !entry.begins.is_empty() {
            all.clear();
            listed_in = Some(entry.begins);
        }
        if let Some(live) = entry.lives
            && let Some(key) = live.attachment.as_ref().map(Key::from)
        {
            all.insert(key, live);
        }
        if let Some(gone) = &entry.gone {
            all.remove(&Key::from(gone));
        }
    }
    Ok(listed_in.map(|boot| {
        if boot == boot_id {
            all
        } else {
            BTreeMap::new()
        }
    }))
}

/// Lists the paths in a folder. Returns an empty list if the folder does not exist.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed?.map(|entry| Ok(entry?.path())).collect(),
    }
}
