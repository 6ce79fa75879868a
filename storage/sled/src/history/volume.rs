//! Writes the history's newest volume. A volume is one of the history's numbered data files, and
//! commits only ever append to the newest one.

use super::Record;
use super::block::{BLOCK_BYTES, Block, Decoder, KIND_FIRST, KIND_MORE, Previous};
use super::files::{BLOCKS, Files, Frame, Position};
use super::head::{Head, KIND_HEAD};
use super::index::Posting;
use crate::{DatabaseOptions, Error};
use lz4_flex::block::compress_prepend_size_with_dict;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;

/// The history's newest data file, together with the records that wait for the next commit.
#[derive(Debug)]
pub(super) struct Volume {
    files: Files,
    file: File,
    /// The file position at which the last commit ends.
    pub(super) end: Position,
    pub(super) blocks: Vec<Block>,
    /// The index entries that have not been published to readers yet.
    pub(super) postings: Vec<Posting>,
    /// The encoded frames that the next commit will write.
    unwritten: Vec<u8>,
    /// The uncompressed records of the current block. Empty if no block is being filled.
    plain: Vec<u8>,
    /// How many bytes of `plain` have already been compressed into frames.
    framed_bytes: usize,
    previous: Previous,
    /// The history's running hash as of the last record that was added. It is `None` if no record
    /// was added since the previous commit.
    chain: Option<[u8; 32]>,
}

impl Volume {
    /// Creates the file for a new volume. The file is durable on return. It starts with a copy of
    /// the history's metadata (the head frame), so that startup always finds the metadata in the
    /// newest volume.
    pub(super) fn create(files: &Files, number: u64, head: &Head) -> Result<Self, Error> {
        let start = Position::start_of(number);
        let mut bytes = Vec::new();
        files.put(&mut bytes, start, KIND_HEAD, &head.encode(None));
        let file = files.create(number, BLOCKS, &bytes)?;
        Ok(Self::new(files, file, start.after(bytes.len())))
    }

    /// Opens a volume, and reads it up to its last complete commit. Does not modify the file.
    pub(super) fn open(files: &Files, number: u64) -> Result<(Self, Head), Error> {
        let start = Position::start_of(number);
        let path = files.name(number, BLOCKS);
        let bytes = files.read(BLOCKS, start, files.length(number, BLOCKS)?)?;
        let file = OpenOptions::new().write(true).open(&path);
        let mut volume = Self::new(files, file.map_err(Error::io("open", &path))?, start);
        let frames: Vec<_> = files.frames(&bytes, start).collect();
        let head = volume
            .replay(&frames)
            .ok_or_else(|| files.unreadable(number, BLOCKS))?;
        Ok((volume, head))
    }

    fn new(files: &Files, file: File, end: Position) -> Self {
        Self {
            files: files.clone(),
            file,
            end,
            blocks: Vec::new(),
            postings: Vec::new(),
            unwritten: Vec::new(),
            plain: Vec::new(),
            framed_bytes: 0,
            previous: Previous::default(),
            chain: None,
        }
    }

    fn replay(&mut self, frames: &[Frame<'_>]) -> Option<Head> {
        let last = frames.iter().rposition(|frame| frame.kind == KIND_HEAD)?;
        let mut decoder = Decoder::default();
        for frame in frames[..last]
            .iter()
            .filter(|frame| frame.kind != KIND_HEAD)
        {
            if frame.kind == KIND_FIRST {
                decoder = Decoder::default();
            }
            let records = decoder.decode(frame.payload, None)?;
            if frame.kind == KIND_FIRST {
                self.blocks.push(Block::new(records.first()?, frame.start));
            }
            self.blocks.last_mut()?.end = frame.end;
            records.iter().for_each(|record| self.index_record(record));
        }
        self.end.offset = frames[last].end;
        Head::decode(frames[last].payload, self.chain.take())
    }

    /// Truncates any incomplete commit from the end of the file. Then syncs the file, because a
    /// killed process may have written data without syncing it.
    pub(super) fn truncate_and_sync(&self) -> Result<(), Error> {
        let settled = self
            .file
            .set_len(self.end.offset)
            .and_then(|()| self.file.sync_all());
        settled.map_err(Error::io("sync", &self.files.path))
    }

    pub(super) fn push(&mut self, record: &Record) {
        let follows = self
            .blocks
            .last()
            .is_some_and(|block| block.last + 1 == record.revision);
        if !follows || !(1..BLOCK_BYTES).contains(&self.plain.len()) {
            self.frame();
            self.plain.clear();
            self.framed_bytes = 0;
            self.previous = Previous::default();
            self.blocks
                .push(Block::new(record, self.end.after(self.unwritten.len())));
        }
        self.previous.encode(record, &mut self.plain);
        self.index_record(record);
    }

    /// Adds a record to the metadata of the last block, and creates its index entries.
    fn index_record(&mut self, record: &Record) {
        let number = self.blocks.len() - 1;
        self.blocks[number].add(record);
        self.postings
            .extend(record.keys.iter().map(|key| Posting::new(key, number)));
        self.chain = Some(record.chain);
    }

    /// Compresses the records that were added to the current block since the last frame, and queues
    /// them as a new frame.
    fn frame(&mut self) {
        let (earlier, new) = self.plain.split_at(self.framed_bytes);
        let Some(block) = self.blocks.last_mut().filter(|_| !new.is_empty()) else {
            return;
        };
        let (kind, payload) = match earlier {
            [] => (KIND_FIRST, lz4_flex::block::compress_prepend_size(new)),
            _ => (KIND_MORE, compress_prepend_size_with_dict(new, earlier)),
        };
        self.files
            .put(&mut self.unwritten, self.end, kind, &payload);
        block.end = self.end.after(self.unwritten.len()).offset;
        self.framed_bytes = self.plain.len();
    }

    /// Appends the pending records and the new head frame to the file, with one write and one sync.
    pub(super) fn commit(&mut self, head: &Head, options: DatabaseOptions) -> Result<(), Error> {
        self.frame();
        let mut bytes = std::mem::take(&mut self.unwritten);
        self.files.put(
            &mut bytes,
            self.end,
            KIND_HEAD,
            &head.encode(self.chain.take()),
        );
        let written = self.file.write_all_at(&bytes, self.end.offset);
        written.map_err(Error::io("write", &self.files.path))?;
        self.end = self.end.after(bytes.len());
        options.sync(&self.file, &self.files.path)
    }
}
