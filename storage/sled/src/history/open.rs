//! Creates a history, or opens an existing one and verifies that it is intact.

use super::files::{Files, INDEX};
use super::head::Head;
use super::index::Index;
use super::state::{HistoryState, Shared};
use super::volume::Volume;
use super::{HistoryReader, HistoryWriter};
use crate::Error;
use crate::database::{DatabaseOptions, Witness, sync_directory};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// Creates an empty history for the data directory with the id `store`. The caller must sync the
/// parent folder.
pub(crate) fn create_for(store: Uuid, path: &Path) -> Result<(), Error> {
    std::fs::create_dir_all(path).map_err(Error::io("create", path))?;
    Witness::create(path)?;
    let files = Files {
        path: path.to_owned(),
        store,
    };
    Volume::create(&files, 1, &Head::default()).map(drop)
}

pub(crate) fn open_for(
    store: Uuid,
    path: &Path,
    options: DatabaseOptions,
) -> Result<(HistoryWriter, HistoryReader), Error> {
    let files = Files {
        path: path.to_owned(),
        store,
    };
    let witness = Witness::open(path)?;
    let mut full = files.volumes()?;
    let newest = full
        .pop()
        .ok_or_else(|| files.damaged("all history files are missing"))?;
    let (mut volume, head) = Volume::open(&files, newest)?;
    witness.check(head.sequence, path)?;
    let (indexed, half_removed): (Vec<_>, Vec<_>) = full
        .iter()
        .partition(|number| files.name(**number, INDEX).exists());
    let mut state = read_indexes(&files, &indexed)?;
    state.publish(&head, &mut volume);
    let stored = state.blocks.values().map(|block| (block.first, block.last));
    head.check_coverage(stored)
        .map_err(|what| files.damaged(what))?;
    // Clean up after a crash only now that the history has passed all checks, so that a damaged
    // history is never modified.
    volume.truncate_and_sync()?;
    half_removed
        .into_iter()
        .try_for_each(|number| files.remove(number))?;
    sync_directory(path)?;
    let shared = Arc::new(Shared::new(files, state));
    let reader = HistoryReader::new(shared.clone());
    Ok((HistoryWriter::new(shared, volume, witness, options), reader))
}

fn read_indexes(files: &Files, volumes: &[u64]) -> Result<HistoryState, Error> {
    let mut state = HistoryState::default();
    for volume in volumes {
        let (index, blocks) = Index::open(files, *volume)?;
        state.indexes.push(Arc::new(index));
        state
            .blocks
            .extend(blocks.into_iter().map(|block| (block.first, block)));
    }
    Ok(state)
}
