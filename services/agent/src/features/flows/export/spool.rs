//! The file that tracks the progress of the flow export, which prints flows one period of time
//! after another. The file holds:
//! - the end time of the latest period,
//! - the offset of the first line that has not been printed yet,
//! - that period's lines.
//!
//! A period's lines and its end time are saved atomically. So a restart loses no line, and repeats
//! at most the line that was being printed.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use berth_conventions::atomic_file;

/// The byte position of the header's second field, which holds the offset of the first line that
/// has not been printed yet.
const OFFSET_AT: u64 = 8;
/// The size of the file's header, which holds the period's end time and the offset as two `u64`
/// values.
const HEADER_BYTES: u64 = 16;

#[derive(Clone)]
pub struct Spool(PathBuf);

impl Spool {
    pub fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("flows-export"))
    }

    /// Returns the end time of the last exported period, or `None` if the node does not export
    /// flows.
    pub fn position_wall_ms(&self) -> Option<u64> {
        number(&File::open(&self.0).ok()?).ok()
    }

    /// Creates the file with `wall_ms` as the export position, unless an earlier run left a usable
    /// file.
    pub fn begin(&self, wall_ms: u64) -> io::Result<()> {
        if self.0.try_exists()? && self.0.metadata()?.len() >= HEADER_BYTES {
            return Ok(());
        }
        self.fill(wall_ms, [""; 0])
    }

    pub fn remove(&self) {
        drop(fs::remove_file(&self.0));
    }

    /// Atomically replaces the file with a new period's lines and end time. All lines of the
    /// previous period must have been printed.
    pub fn fill(
        &self,
        until_wall_ms: u64,
        lines: impl IntoIterator<Item = impl Display>,
    ) -> io::Result<()> {
        let written = atomic_file::write_with(&self.0, 0o600, |file| {
            let mut file = BufWriter::new(file);
            file.write_all(&until_wall_ms.to_le_bytes())?;
            file.write_all(&HEADER_BYTES.to_le_bytes())?;
            for line in lines {
                writeln!(file, "{line}")?;
            }
            file.flush()
        });
        written.map(drop)
    }

    /// Prints the lines that have not been printed yet, and returns the end time of their period.
    /// `print` returns false if the output is closed.
    pub fn drain(&self, mut print: impl FnMut(&str) -> io::Result<bool>) -> io::Result<u64> {
        let mut file = File::options().read(true).write(true).open(&self.0)?;
        let until_wall_ms = number(&file)?;
        let mut offset = number(&file)?;
        file.seek(SeekFrom::Start(offset))?;
        for line in BufReader::new(&file).lines() {
            let line = line?;
            if !print(&line)? {
                return Err(ErrorKind::BrokenPipe.into());
            }
            offset += line.len() as u64 + 1;
            file.write_all_at(&offset.to_le_bytes(), OFFSET_AT)?;
        }
        Ok(until_wall_ms)
    }
}

fn number(mut file: &File) -> io::Result<u64> {
    let mut bytes = [0; 8];
    file.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a run that ends in the middle of a period leaves exactly the other lines to the next run.
    #[test]
    fn each_line_is_printed_once() {
        let folder = tempfile::tempdir().unwrap();
        Spool::new(folder.path()).fill(7, ["a", "b", "c"]).unwrap();
        let mut printed = String::new();
        for (refused, position) in [("b", None), ("", Some(7)), ("", Some(7))] {
            let spool = Spool::new(folder.path());
            spool.begin(9).unwrap();
            let drained = spool.drain(|line| {
                printed.extend((line != refused).then_some(line));
                Ok(line != refused)
            });
            assert_eq!(drained.ok(), position);
        }
        assert_eq!(printed, "abc");
    }
}
