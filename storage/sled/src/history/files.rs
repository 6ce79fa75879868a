//! Reads and writes the history's files, which consist of checksummed frames.
//!
//! The history is split into numbered volumes. Each volume has a file of records. A volume that is
//! full also has an index file.

use crate::Error;
use crate::checksum::{frame, unframe};
use crate::encoding::{Input, put_sized};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use uuid::Uuid;

/// The file extension for the records of a volume (one numbered part of the history).
pub(super) const BLOCKS: &str = "blocks";
/// The file extension for the index of a volume. The index is written when the volume is full.
pub(super) const INDEX: &str = "index";

/// The folder that holds a history's files, and the id of the data directory that they belong to.
#[derive(Clone, Debug)]
pub(super) struct Files {
    pub(super) path: PathBuf,
    pub(super) store: Uuid,
}

/// A position in the history's files: a volume number, and a byte offset in that volume's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) volume: u64,
    pub(super) offset: u64,
}

/// A frame that was read from a history file and has a valid checksum.
pub(super) struct Frame<'a> {
    pub(super) kind: u8,
    pub(super) payload: &'a [u8],
    pub(super) start: Position,
    pub(super) end: u64,
}

impl Position {
    pub(super) fn start_of(volume: u64) -> Self {
        Self { volume, offset: 0 }
    }

    pub(super) fn after(self, bytes: usize) -> Self {
        Self {
            offset: self.offset + bytes as u64,
            ..self
        }
    }
}

impl Files {
    pub(super) fn name(&self, volume: u64, extension: &str) -> PathBuf {
        self.path.join(format!("{volume:08}.{extension}"))
    }

    /// Lists the history's volumes (its numbered data files), and returns their numbers in
    /// ascending order.
    pub(super) fn volumes(&self) -> Result<Vec<u64>, Error> {
        let mut volumes = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(Error::io("list", &self.path))? {
            let name = entry.map_err(Error::io("list", &self.path))?.file_name();
            if let Some((number, BLOCKS)) = name.to_string_lossy().split_once('.') {
                volumes.extend(number.parse::<u64>());
            }
        }
        volumes.sort_unstable();
        Ok(volumes)
    }

    /// Creates a file with the given content atomically, through a temporary file and a rename. It
    /// is durable on return.
    pub(super) fn create(&self, volume: u64, extension: &str, bytes: &[u8]) -> Result<File, Error> {
        // Open the folder first, so that running out of file descriptors fails before anything has
        // changed, and with the errno that lets the caller postpone the work. `atomic_file`
        // guarantees neither.
        let folder = File::open(&self.path).map_err(Error::io("open", &self.path))?;
        let draft = self.path.join("draft");
        let mut file = File::create(&draft).map_err(Error::io("create", &draft))?;
        file.write_all(bytes).map_err(Error::io("write", &draft))?;
        file.sync_all().map_err(Error::io("sync", &draft))?;
        fs::rename(&draft, self.name(volume, extension)).map_err(Error::io("rename", &draft))?;
        folder.sync_all().map_err(Error::io("sync", &self.path))?;
        Ok(file)
    }

    /// Deletes a volume's index file and its data file, in that order. The order matters if the
    /// process crashes in between. The next start finds volumes by their data files, so it can
    /// finish the removal.
    pub(super) fn remove(&self, volume: u64) -> Result<(), Error> {
        for path in [INDEX, BLOCKS].map(|extension| self.name(volume, extension)) {
            match fs::remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(Error::io("remove", &path))?,
            }
        }
        Ok(())
    }

    /// Reads the bytes from `start` to offset `end` of a volume's file. The file is opened for each
    /// read, so that the number of open descriptors does not grow with the history.
    pub(super) fn read(
        &self,
        extension: &str,
        start: Position,
        end: u64,
    ) -> Result<Vec<u8>, Error> {
        let path = self.name(start.volume, extension);
        let mut bytes = vec![0; end.saturating_sub(start.offset) as usize];
        match File::open(&path).and_then(|file| file.read_exact_at(&mut bytes, start.offset)) {
            Ok(()) => Ok(bytes),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(self.unreadable(start.volume, extension))
            }
            Err(error) => Err(Error::io("read", &path)(error)),
        }
    }

    pub(super) fn length(&self, volume: u64, extension: &str) -> Result<u64, Error> {
        let path = self.name(volume, extension);
        let metadata = fs::metadata(&path).map_err(Error::io("inspect", &path))?;
        Ok(metadata.len())
    }

    /// Appends a checksummed frame to the buffer `out`. `start` is the file position at which the
    /// buffer will be written.
    pub(super) fn put(&self, out: &mut Vec<u8>, start: Position, kind: u8, payload: &[u8]) {
        let key = self.key(start.after(out.len()));
        put_sized(out, &frame(kind, &key, payload));
    }

    /// Iterates over the frames in `bytes`, which were read from file position `start`. Stops at
    /// the first frame that is truncated or has a wrong checksum.
    pub(super) fn frames<'a>(
        &self,
        bytes: &'a [u8],
        start: Position,
    ) -> impl Iterator<Item = Frame<'a>> {
        let mut input = Input::new(bytes);
        let position = move |input: &Input<'_>| start.after(bytes.len() - input.len());
        std::iter::from_fn(move || {
            let start = position(&input);
            let framed = input.sized()?;
            let kind = *framed.get(size_of::<u32>())?;
            let payload = unframe(kind, &self.key(start), framed).ok()?;
            Some(Frame {
                kind,
                payload,
                start,
                end: position(&input).offset,
            })
        })
    }

    /// Returns the extra bytes that go into a frame's checksum: the data directory's id, the volume
    /// number and the offset. A frame is therefore only valid at the place where it was written.
    fn key(&self, position: Position) -> [u8; 32] {
        let mut key = [0; 32];
        key[..16].copy_from_slice(self.store.as_bytes());
        key[16..24].copy_from_slice(&position.volume.to_le_bytes());
        key[24..].copy_from_slice(&position.offset.to_le_bytes());
        key
    }

    pub(super) fn unreadable(&self, volume: u64, extension: &str) -> Error {
        self.damaged(format!(
            "the history file {volume:08}.{extension} is unreadable, or comes from another data directory"
        ))
    }

    pub(super) fn damaged(&self, what: impl Into<String>) -> Error {
        Error::damaged(&self.path, what)
    }
}
