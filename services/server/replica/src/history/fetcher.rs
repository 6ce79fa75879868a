//! The thread that fetches and decodes the groups of a gap, one batch ahead of the writer.

use super::feeder::Feeder;
use super::writer::{bare, give_way};
use super::{Error, posting};
use crate::codec::decode_group;
use berth_domain::id::Revision;
use berth_store::history::{Gap, Record};
use bytes::Bytes;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

/// The pause after a failed fetch.
const FETCH_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Consecutive encoded groups of another replica.
#[derive(Clone, Debug, Default)]
pub struct Fetched {
    /// The stored groups with their revisions, from the wanted one on; empty = the sender lacks them too.
    pub groups: Vec<(u64, Bytes)>,
    /// The oldest revision that any replica keeps; 0 = all wanted groups are kept.
    pub oldest: u64,
}

/// Where missing groups come from: another replica. Called on a thread of its own; may block, within limits of its own.
pub trait Source: Send + 'static {
    /// Some groups from `first` on, at most up to `last`.
    fn fetch(
        &mut self,
        first: u64,
        last: u64,
    ) -> Result<Fetched, Box<dyn std::error::Error + Send + Sync>>;
}

/// The checked records at the beginning of a gap.
#[derive(Debug)]
pub struct Batch {
    /// The gap's first revision.
    pub(super) first: u64,
    /// See [`Fetched::oldest`].
    pub(super) oldest: u64,
    /// An error stops the history.
    pub(super) records: Result<Vec<Record>, Error>,
}

/// Starts the thread, which answers each gap with one batch. The thread ends with the returned sender.
pub(super) fn start(mut source: Box<dyn Source>, feeder: Feeder) -> std::io::Result<Sender<Gap>> {
    let (sender, gaps) = mpsc::channel();
    std::thread::Builder::new()
        .name("history-fetch".into())
        .spawn(move || {
            give_way();
            run(&mut *source, &gaps, &feeder);
        })?;
    Ok(sender)
}

fn run(source: &mut dyn Source, gaps: &Receiver<Gap>, feeder: &Feeder) {
    let mut ahead: Option<Batch> = None;
    for gap in gaps {
        let ready = ahead.take().filter(|batch| batch.first == gap.first);
        let batch = ready.unwrap_or_else(|| fetch_with_retries(source, &gap));
        let newest = batch.records.iter().flatten().next_back();
        let newest = newest.map_or(gap.last, |record| record.revision);
        if !feeder.fetched(batch) {
            return;
        }
        if newest < gap.last {
            // A failed fetch is repeated and reported when the writer asks for it.
            ahead = fetch(source, newest + 1, gap.last).ok().flatten();
        }
    }
}

fn fetch_with_retries(source: &mut dyn Source, gap: &Gap) -> Batch {
    loop {
        match fetch(source, gap.first, gap.last) {
            Ok(Some(batch)) => return batch,
            Ok(None) => tracing::warn!(
                first = gap.first,
                last = gap.last,
                "no other server has the events that are missing from this server's history; retrying every second. Pods are not \
                 affected; if this persists, check `berthctl raft status`"
            ),
            Err(error) => {
                tracing::warn!(%error, first = gap.first, "cannot fetch missing history events from the other servers; retrying every \
                    second. Pods are not affected; if this persists, check `berthctl raft status`")
            }
        }
        std::thread::sleep(FETCH_AGAIN_AFTER);
    }
}

/// Returns none if the source lacks the groups too.
fn fetch(
    source: &mut dyn Source,
    first: u64,
    last: u64,
) -> Result<Option<Batch>, Box<dyn std::error::Error + Send + Sync>> {
    let Fetched { groups, oldest } = source.fetch(first, last)?;
    if groups.is_empty() && oldest <= first {
        return Ok(None);
    }
    let batch = |records| Batch {
        first,
        oldest,
        records,
    };
    let mut records = Vec::with_capacity(groups.len());
    let mut before = Revision(first.max(oldest).saturating_sub(1));
    for (revision, body) in groups {
        let group = match decode_group(&body) {
            Ok(group) => group,
            Err(source) => return Ok(Some(batch(Err(Error::Group { revision, source })))),
        };
        let found = group.revision;
        if found.0 != revision || !group.follows(before) {
            return Err(format!(
                "the other server sent revision {found} out of order, after {before}"
            )
            .into());
        }
        before = found;
        records.push(Record {
            keys: posting::keys(&group),
            body,
            // The raft index is only of use for what this replica applied itself.
            ..bare(0, &group)
        });
    }
    Ok(Some(batch(Ok(records))))
}
