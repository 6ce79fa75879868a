//! A directory's history, which one of release 0.1.0 has in an older format, or in both.

use super::{Directory, FORMAT, HISTORY, Identity, LEGACY, remove_part};
use crate::Error;
use crate::database::sync_directory;
use crate::history::{self, HistoryReader, HistorySource, HistoryWriter};
use std::fs;

impl Directory {
    /// Opens the history. Once per directory at a time.
    ///
    /// # Errors
    /// `Damaged`, also if another store's was copied here, or the disk's own.
    pub fn history(&self) -> Result<(HistoryWriter, HistoryReader), Error> {
        let (store, options) = (self.identity.store, self.options.database);
        let path = self.path.join(HISTORY);
        let has_legacy = self.has_legacy()?;
        if has_legacy && !path.exists() {
            self.add_history()?;
        }
        let (mut writer, reader) = history::open_for(store, &path, options)?;
        match has_legacy {
            true => writer.adopt(store, &self.path.join(LEGACY), options)?,
            // A crash may have cut its removal short.
            false => remove_part(&self.path, LEGACY)?,
        }
        Ok((writer.keeping(self.lock.clone()), reader))
    }

    /// Makes an empty history appear at once. The draft's witness has its final name already.
    fn add_history(&self) -> Result<(), Error> {
        let path = self.path.join(HISTORY);
        let draft = path.with_extension("new");
        history::create_for(self.identity.store, &draft)?;
        sync_directory(&self.path)?;
        fs::rename(&draft, path).map_err(Error::io("rename", &draft))?;
        sync_directory(&self.path)
    }

    /// Opens the history without converting it. Keep this directory while you read.
    ///
    /// # Errors
    /// As [`Self::history`].
    pub fn history_source(&self) -> Result<HistorySource, Error> {
        let (store, options) = (self.identity.store, self.options.database);
        let path = self.path.join(HISTORY);
        let files = || HistorySource::files(store, &path, options);
        if !self.has_legacy()? {
            return files();
        }
        let legacy = HistorySource::legacy(store, &self.path.join(LEGACY), options)?;
        // Either release may have run last.
        let files = path.exists().then(files).transpose()?;
        Ok(files
            .filter(|files| files.through().revision >= legacy.through().revision)
            .unwrap_or(legacy))
    }

    fn has_legacy(&self) -> Result<bool, Error> {
        Ok(Identity::read(&self.path)?.is_some_and(|(form, _)| form < FORMAT))
    }
}
