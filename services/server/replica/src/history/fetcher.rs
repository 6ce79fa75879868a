//! The thread that fills gaps in the history. It fetches the missing events from other replicas,
//! and decodes them. While the writer stores one batch, this thread already fetches the next.

use super::feeder::Feeder;
use super::writer::{lower_priority, record_without_body};
use super::{Error, posting};
use crate::codec::decode_group;
use berth_domain::id::Revision;
use berth_store::history::{Gap, Record};
use bytes::Bytes;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

/// How long to wait before retrying after missing history could not be fetched.
const FETCH_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A run of consecutive encoded event groups, received from another replica.
#[derive(Clone, Debug, Default)]
pub struct Fetched {
    /// Pairs of revision and encoded event group, starting at the requested revision. Empty if the
    /// sender lacks those revisions too.
    pub groups: Vec<(u64, Bytes)>,
    /// If the first requested revisions have been deleted for their age, the oldest revision that
    /// any replica still has. Otherwise 0.
    pub oldest: u64,
}

/// Fetches missing history from other replicas. It is called on a dedicated thread and may block,
/// but must enforce its own timeouts.
pub trait Source: Send + 'static {
    /// Fetches a run of event groups that starts at revision `first`, and ends at or before
    /// revision `last`.
    fn fetch(
        &mut self,
        first: u64,
        last: u64,
    ) -> Result<Fetched, Box<dyn std::error::Error + Send + Sync>>;
}

/// The verified records that fill the start of a gap in the history.
#[derive(Debug)]
pub struct Batch {
    /// The first revision of the gap.
    pub(super) first: u64,
    /// If the first requested revisions have been deleted for their age, the oldest revision that
    /// any replica still has. Otherwise 0.
    pub(super) oldest: u64,
    /// The fetched records. An error here is fatal to the history.
    pub(super) records: Result<Vec<Record>, Error>,
}

/// Starts the thread that fetches missing history. Send it a gap through the returned channel, and
/// it passes one batch of that gap's records to the writer. The thread exits when the sender is
/// dropped.
pub(super) fn start(mut source: Box<dyn Source>, feeder: Feeder) -> std::io::Result<Sender<Gap>> {
    let (sender, gaps) = mpsc::channel();
    std::thread::Builder::new()
        .name("history-fetch".into())
        .spawn(move || {
            lower_priority();
            run(&mut *source, &gaps, &feeder);
        })?;
    Ok(sender)
}

fn run(source: &mut dyn Source, gaps: &Receiver<Gap>, feeder: &Feeder) {
    let mut ahead: Option<Batch> = None;
    for gap in gaps {
        let ready = ahead.take().filter(|batch| batch.first == gap.first);
        let batch = ready.unwrap_or_else(|| fetch_with_retries(source, &gap));
        let newest = batch
            .records
            .iter()
            .flatten()
            .next_back()
            .map_or(gap.last, |record| record.revision);
        if !feeder.fetched(batch) {
            return;
        }
        if newest < gap.last {
            // Fetch the next batch in advance. Errors can be ignored here: when the writer asks for
            // that batch, the fetch is repeated and any error is logged.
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

/// Fetches and decodes one batch of the revisions `first` to `last`. Returns `None` if the source
/// does not have them either.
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
            // Use raft index 0. The index only matters for entries that this replica applied
            // itself.
            ..record_without_body(0, &group)
        });
    }
    Ok(Some(batch(Ok(records))))
}
