//! Creates and fills gaps in the history.
//!
//! A snapshot contains the history's latest revision number and hash, but no records. A replica
//! that catches up from a snapshot therefore has a gap, and must import the missing records from
//! other replicas.

use super::writer::normalize_keys;
use super::{Gap, HistoryWriter, Record, Through, Void};
use crate::Error;

impl HistoryWriter {
    /// Advances the history to the position `to`, because the replica has installed a snapshot. The
    /// skipped revisions are recorded as a gap. Durable on return.
    ///
    /// # Errors
    /// Returns `Misuse` if `to` is before the current position or there are uncommitted records.
    /// Returns `Damaged` if the revision is the same but the hash differs.
    pub fn jump_to_snapshot(&mut self, to: Through) -> Result<(), Error> {
        self.guarded(|writer| writer.jump_to(to))
    }

    fn jump_to(&mut self, to: Through) -> Result<(), Error> {
        let through = self.through();
        if self.buffered() > 0 || to.revision < through.revision || to.index < through.index {
            return Err(Error::misuse(format!(
                "cannot advance the history from revision {} to a snapshot at revision {}: the snapshot is older, or writes are still pending",
                through.revision, to.revision
            )));
        }
        let head = &mut self.head;
        head.through.revision = to.revision;
        head.through.chain = to.chain;
        if to.revision > through.revision {
            head.gaps.push(Gap {
                first: (through.revision + 1).max(head.floor),
                last: to.revision,
                chain: to.chain,
            });
        } else if to.chain != through.chain {
            return Err(self.shared.files.damaged(format!(
                "the snapshot and the history have different hashes at revision {}",
                to.revision
            )));
        }
        self.complete_through_index(to.index);
        self.store()
    }

    /// Skips revision numbers, so that the next record has revision `next`. The skipped numbers are
    /// recorded as never used. Durable on return.
    ///
    /// # Errors
    /// Returns `Misuse` if no revision would be skipped, or if there are uncommitted records.
    pub fn skip_to(&mut self, next: u64) -> Result<(), Error> {
        self.guarded(|writer| writer.skip(next))
    }

    fn skip(&mut self, next: u64) -> Result<(), Error> {
        let newest = self.head.through.revision;
        if self.buffered() > 0 || next <= newest + 1 {
            return Err(Error::misuse(format!(
                "skipping the history ahead from revision {newest} to {next} failed: there are no revisions in between, or writes are still pending"
            )));
        }
        let head = &mut self.head;
        head.through.revision = next - 1;
        head.voids.push(Void {
            first: (newest + 1).max(head.floor),
            last: next - 1,
        });
        self.store()
    }

    /// Records that the first revisions of a gap were never used, so that there are no records to
    /// import for them. This applies from `first` up to but not including `next`. The change is
    /// durable on return.
    ///
    /// # Errors
    /// Returns `Misuse` if no gap starts at `first`, or if `next` is not inside that gap.
    pub fn import_void(&mut self, first: u64, next: u64) -> Result<(), Error> {
        self.guarded(|writer| writer.void(first, next))
    }

    fn void(&mut self, first: u64, next: u64) -> Result<(), Error> {
        let head = &mut self.head;
        let mut gaps = head.gaps.iter_mut();
        let gap = gaps.find(|gap| gap.first == first && first < next && next <= gap.last);
        let Some(gap) = gap else {
            return Err(Error::misuse(format!(
                "cannot record that the revisions from {first} until {next} were never used: this server's history has no such gap to fill"
            )));
        };
        gap.first = next;
        head.voids.push(Void {
            first,
            last: next - 1,
        });
        head.voids.sort_by_key(|void| void.first);
        self.store()
    }

    /// Stores records that another replica has sent to fill a gap in this history. They must be
    /// consecutive, and begin at [`Gap::first`]. They are durable on return. The gap shrinks
    /// accordingly, so an interrupted transfer can resume.
    ///
    /// If the sending replica has already deleted the gap's first revisions, call
    /// [`HistoryWriter::drop_before`] first.
    ///
    /// # Errors
    /// Returns `Misuse` if the records are not consecutive, do not begin at the start of a gap, or
    /// extend past its end. Returns `Damaged` if the last record of the gap has the wrong hash.
    pub fn import(&mut self, records: Vec<Record>) -> Result<(), Error> {
        self.guarded(|writer| writer.fill(records))
    }

    fn fill(&mut self, mut records: Vec<Record>) -> Result<(), Error> {
        let (Some(first_record), Some(last_record)) = (records.first(), records.last()) else {
            return Ok(());
        };
        let first = first_record.revision;
        let last = last_record.revision;
        let chain = last_record.chain;
        let head = &mut self.head;
        let gap = head.gaps.iter_mut().find(|gap| gap.first == first);
        let Some(gap) = gap.filter(|gap| gap.last >= last) else {
            return Err(Error::misuse(format!(
                "cannot store revisions {first} to {last}, fetched from another server to fill a gap in this server's history: the history \
                 has no such gap"
            )));
        };
        let consecutive = records
            .iter()
            .zip(first..)
            .all(|(record, revision)| record.revision == revision);
        if !consecutive {
            return Err(Error::misuse(format!(
                "cannot store the history fetched from another server: its revisions after {first} are not consecutive"
            )));
        }
        let closes = gap.last == last;
        if closes && gap.chain != chain {
            let what = format!(
                "the history fetched from another server does not match the local hash at revision {last}"
            );
            return Err(self.shared.files.damaged(what));
        }
        gap.first = last + 1;
        head.gaps.retain(|gap| gap.first <= gap.last);
        records.iter_mut().try_for_each(normalize_keys)?;
        records.iter().for_each(|record| self.volume.push(record));
        self.store()
    }
}
