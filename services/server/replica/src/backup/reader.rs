//! Reads a backup file. Verifies every checksum and the history's hash chain, and lists the
//! consistency rules that the ledger violates. If the history is complete from the first revision,
//! replaying it must also reproduce the ledger.

use super::trim::has_history;
use super::{Contents, Error};
use crate::codec::decode_group;
use crate::history::Walk;
use crate::machine::ledger_from_chunks;
use berth_disks::backup_frames::{self, Frame, FrameReader, Kind};
use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::id::{ClusterId, ClusterName, Revision};
use berth_domain::invariant;
use berth_proto::log::v1;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

/// A backup that has been read and has passed verification.
#[derive(Debug)]
pub struct Backup {
    pub header: v1::BackupHeader,
    pub ledger: Ledger,
    /// Descriptions of the consistency rules that the ledger violates. Such a backup can still be
    /// restored, and the ledger repaired afterwards.
    pub violations: Vec<String>,
    /// The Kubernetes clusters whose operator reports their state, such as their pods and nodes.
    /// Address assignment in these clusters depends on those reports.
    pub with_facts: BTreeSet<ClusterName>,
    /// The number of event groups (one per revision) in the backup's history.
    pub groups: u64,
    /// True if the history is complete from the first revision, and was therefore checked by
    /// replaying it.
    pub replayed: bool,
    /// The size of the backup file.
    pub bytes: u64,
}

/// A page of a backup's history, in order. Each event group is paired with its encoded bytes.
pub type History = Vec<(EventGroup, Bytes)>;

/// Reads and verifies a whole backup, discarding its history. `watch` is called with the number of
/// bytes read so far.
///
/// # Errors
/// Fails if the file cannot be read or is not a valid backup.
pub fn verify(path: &Path, watch: &dyn Fn(u64)) -> Result<Backup, Error> {
    read(path, watch, &mut |_| Ok::<(), Error>(()))
}

/// Reads and verifies a whole backup, and passes its history to `take` page by page. If this
/// function then fails, the caller must discard the pages that it has received. `watch` is called
/// with the number of bytes read so far.
///
/// # Errors
/// Fails if the file cannot be read or is not a valid backup, or with the error of `take`.
pub fn read<E: From<Error>>(
    path: &Path,
    watch: &dyn Fn(u64),
    take: &mut dyn FnMut(History) -> Result<(), E>,
) -> Result<Backup, E> {
    let mut reading = FrameReader::new(open(path)?).map_err(Error::from)?;
    let (header, ledger, with_facts, mut next) = read_header_and_ledger(&mut reading)?;
    let mut checking = HistoryCheck::new(&header)?;
    loop {
        match next.kind {
            Kind::History => {
                let groups = checking.page(&next)?;
                take(groups)?;
            }
            Kind::End => break,
            Kind::Header | Kind::Ledger => return Err(out_of_order(&next).into()),
        }
        watch(next.at);
        next = reading.next_frame().map_err(Error::from)?;
    }
    let bytes = reading.finish(&next).map_err(Error::from)?;
    let (groups, replayed) = checking.ended(&header, &ledger)?;
    Ok(Backup {
        violations: invariant::describe_all(&ledger),
        header,
        ledger,
        with_facts,
        groups,
        replayed,
        bytes,
    })
}

/// Verifies only the checksums of a backup, and returns true if the backup contains a history.
///
/// Use this to confirm that a file has not changed since it was fully verified. It is much faster
/// than `verify`, because it does not build the ledger.
///
/// # Errors
/// Fails if the file cannot be read or is damaged.
pub fn verify_checksums(path: &Path) -> Result<bool, Error> {
    Ok(backup_frames::verify_checksums(open(path)?)?.has_history)
}

fn open(path: &Path) -> Result<BufReader<File>, Error> {
    let file = File::open(path).map_err(|source| Error::Open {
        path: path.into(),
        source,
    })?;
    Ok(BufReader::with_capacity(1 << 20, file))
}

type Beginning = (v1::BackupHeader, Ledger, BTreeSet<ClusterName>, Frame);

/// Reads the backup's header and ledger, and checks that they match. Also returns the first frame
/// after the ledger.
fn read_header_and_ledger(reading: &mut FrameReader<BufReader<File>>) -> Result<Beginning, Error> {
    let first = reading.next_frame()?;
    if first.kind != Kind::Header {
        return Err(out_of_order(&first));
    }
    let header = v1::BackupHeader::decode(&first.payload[..])
        .map_err(|error| Error::frame(first.at, error))?;
    let mut following = None;
    let chunks = std::iter::from_fn(|| match reading.next_frame() {
        Ok(frame) if frame.kind == Kind::Ledger => Some(frame.payload),
        other => {
            following = Some(other);
            None
        }
    });
    let ledger = ledger_from_chunks(&mut chunks.fuse());
    // Check for a frame error before the ledger's error. A damaged frame also makes the ledger look
    // incomplete, and the frame error is the real cause.
    let behind = match following {
        Some(behind) => behind?,
        None => reading.next_frame()?,
    };
    let (ledger, with_facts) = ledger?;
    let of_header = (&header.cluster_id[..], header.revision, &header.chain[..]);
    let own = (
        ledger.cluster().as_str(),
        ledger.revision().0,
        &ledger.chain().0[..],
    );
    if of_header != own {
        return Err(Error::Contradiction(
            "its ledger's cluster id, revision or hash does not match its header",
        ));
    }
    Ok((header, ledger, with_facts, behind))
}

fn out_of_order(frame: &Frame) -> Error {
    Error::File(backup_frames::Error::Damaged {
        at: frame.at,
        what: "the record is out of order",
    })
}

/// Verifies a backup's history page by page while it is being read.
struct HistoryCheck {
    walk: Walk,
}

// === impl Checking ===

impl HistoryCheck {
    fn new(header: &v1::BackupHeader) -> Result<Self, Error> {
        let cluster = ClusterId::new(&header.cluster_id)
            .map_err(|_| Error::Contradiction("its header has no valid cluster id"))?;
        let first = Revision(header.history_first_revision);
        Ok(Self {
            walk: Walk::new(first, Some(cluster)),
        })
    }

    fn page(&mut self, frame: &Frame) -> Result<History, Error> {
        let page = v1::BackupHistory::decode(&frame.payload[..])
            .map_err(|error| Error::frame(frame.at, error))?;
        let decoded = page.groups.into_iter().map(|part| {
            let group = decode_group(&part.group).map_err(|source| Error::Frame {
                at: frame.at,
                source,
            })?;
            Ok((group, part.group))
        });
        let groups = decoded.collect::<Result<History, Error>>()?;
        let mut walked = groups.iter().map(|(group, _)| self.walk.verify_next(group));
        walked.try_for_each(|followed| followed.map_err(Error::History))?;
        Ok(groups)
    }

    fn ended(self, header: &v1::BackupHeader, ledger: &Ledger) -> Result<(u64, bool), Error> {
        if !has_history(header) && self.walk.groups() == 0 {
            return Ok((0, false));
        }
        let (last, chain) = self.walk.last_checked();
        let first = self.walk.first();
        let first = first.map_or(header.history_first_revision, |first| first.0);
        if (first, last.0) != (header.history_first_revision, header.revision) {
            return Err(Error::HistoryBounds {
                first,
                last: last.0,
                expected_first: header.history_first_revision,
                expected_last: header.revision,
            });
        }
        if chain.0[..] != header.chain[..] {
            return Err(Error::Contradiction(
                "its history's hash does not match its header",
            ));
        }
        let replayed = self.walk.reproduces(ledger).map_err(Error::History)?;
        Ok((self.walk.groups(), replayed))
    }
}

// === impl Backup ===

impl Backup {
    /// Returns true if the backup contains an event history. To save space, the history is removed
    /// from older scheduled backups, which then hold only the ledger.
    pub fn has_history(&self) -> bool {
        has_history(&self.header)
    }

    /// Returns a summary of the backup for display.
    pub fn contents(&self) -> Contents {
        Contents::from_backup(self)
    }
}
