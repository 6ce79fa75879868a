//! Opens a data directory's history. A directory created by release 0.1.0 has its history in an
//! older format, or in both formats.

use super::{Directory, FORMAT, HISTORY, Identity, LEGACY, remove_part};
use crate::Error;
use crate::database::sync_directory;
use crate::history::{self, HistoryReader, HistorySource, HistoryWriter};
use std::fs;

impl Directory {
    /// Opens the history for writing and reading. It must be open only once at a time. A history in
    /// the format of release 0.1.0 is first copied to the current format, and then deleted.
    ///
    /// # Errors
    /// Returns `Damaged` if the history is corrupt or was copied from another data directory, or an
    /// IO error.
    pub fn history(&self) -> Result<(HistoryWriter, HistoryReader), Error> {
        let store = self.identity.store;
        let options = self.options.database;
        let path = self.path.join(HISTORY);
        let has_legacy = self.has_legacy()?;
        if has_legacy && !path.exists() {
            self.add_history()?;
        }
        let (mut writer, reader) = history::open_for(store, &path, options)?;
        if has_legacy {
            writer.copy_legacy(store, &self.path.join(LEGACY), options)?;
            // This raises the directory's format number, so the old history is never read again.
            self.identity.write(&self.path)?;
        }
        // Do this at every start, because a crash may have interrupted the removal.
        remove_part(&self.path, LEGACY)?;
        Ok((writer.with_lock(self.lock.clone()), reader))
    }

    /// Creates an empty history atomically, by building it in a temporary folder and renaming that
    /// folder. The witness file next to the folder, which records the last write, already has its
    /// final name and is not renamed.
    fn add_history(&self) -> Result<(), Error> {
        let path = self.path.join(HISTORY);
        let draft = path.with_extension("new");
        history::create_for(self.identity.store, &draft)?;
        sync_directory(&self.path)?;
        fs::rename(&draft, path).map_err(Error::io("rename", &draft))?;
        sync_directory(&self.path)
    }

    /// Opens the history for reading, in whichever format it has, without converting it. Keep this
    /// `Directory` alive while reading, because it holds the lock.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::history`].
    pub fn history_source(&self) -> Result<HistorySource, Error> {
        let store = self.identity.store;
        let options = self.options.database;
        let path = self.path.join(HISTORY);
        let files = || HistorySource::files(store, &path, options);
        if !self.has_legacy()? {
            return files();
        }
        let legacy = HistorySource::legacy(store, &self.path.join(LEGACY), options)?;
        // The directory has a history in the old format, and may also have one in the current
        // format. Use the one that has the newer revisions, because we do not know which release
        // ran last.
        let files = path.exists().then(files).transpose()?;
        Ok(files
            .filter(|files| files.through().revision >= legacy.through().revision)
            .unwrap_or(legacy))
    }

    fn has_legacy(&self) -> Result<bool, Error> {
        Ok(Identity::read(&self.path)?.is_some_and(|(form, _)| form < FORMAT))
    }
}
