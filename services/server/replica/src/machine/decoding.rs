//! Decodes a snapshot's chunks on worker threads, while the calling thread builds the ledger. This
//! is worthwhile because decoding takes half of the time that a restart needs.

use crate::codec::{Error, decode_chunk};
use berth_domain::ledger::Record;
use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

/// The most threads that decode chunks. More would only wait for the thread that builds the ledger.
const THREADS_MAX: usize = 3;
/// How many chunks each decoding thread may have in progress. That is a few hundred KiB, so the
/// snapshot is never in memory twice.
const CHUNKS_AHEAD: usize = 8;

/// A chunk's number, paired with its decoded records or the decoding error.
pub type Decoded = (usize, Result<Vec<Record>, Error>);

/// The channels to and from one decoding thread.
struct Thread {
    chunks: SyncSender<(usize, Vec<u8>)>,
    records: Receiver<Decoded>,
}

/// Decodes the chunks on worker threads, and calls `build` with an iterator over the results, in
/// the chunks' original order.
pub fn decode_in_parallel<T>(
    chunks: &mut dyn Iterator<Item = Vec<u8>>,
    build: impl FnOnce(&mut dyn Iterator<Item = Decoded>) -> T,
) -> T {
    let processors = thread::available_parallelism().map_or(1, usize::from);
    let threads = processors.saturating_sub(1).clamp(1, THREADS_MAX);
    thread::scope(|scope| {
        let start = || {
            let (chunks, for_thread) = sync_channel::<(usize, Vec<u8>)>(CHUNKS_AHEAD);
            let (from_thread, records) = sync_channel(CHUNKS_AHEAD);
            scope.spawn(move || {
                for (number, chunk) in for_thread {
                    // Stop if the receiver is gone, which happens after a chunk has failed to
                    // decode.
                    if from_thread.send((number, decode_chunk(&chunk))).is_err() {
                        return;
                    }
                }
            });
            Thread { chunks, records }
        };
        build(&mut InOrder {
            chunks,
            threads: (0..threads).map(|_| start()).collect(),
            under_way: VecDeque::new(),
            next: 0,
        })
    })
}

/// An iterator over decoded chunks in their original order. Chunks are sent to the threads in
/// rotation, and the results are collected in the same rotation.
struct InOrder<'a> {
    chunks: &'a mut dyn Iterator<Item = Vec<u8>>,
    threads: Vec<Thread>,
    under_way: VecDeque<usize>,
    next: usize,
}

// === impl InOrder ===

impl InOrder<'_> {
    /// Sends more chunks to the decoding threads to keep them busy. Never exceeds the capacity of
    /// their channels, so sending does not block.
    fn dispatch_chunks(&mut self) {
        while self.under_way.len() < CHUNKS_AHEAD * self.threads.len() {
            let Some(chunk) = self.chunks.next() else {
                return;
            };
            let thread = self.next % self.threads.len();
            if self.threads[thread]
                .chunks
                .send((self.next, chunk))
                .is_err()
            {
                return;
            }
            self.under_way.push_back(thread);
            self.next += 1;
        }
    }
}

impl Iterator for InOrder<'_> {
    type Item = Decoded;

    fn next(&mut self) -> Option<Decoded> {
        self.dispatch_chunks();
        let thread = self.under_way.pop_front()?;
        // Receiving only fails if the thread panicked. `thread::scope` then propagates the panic.
        self.threads[thread].records.recv().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::SnapshotChunks;
    use crate::samples::register_node;
    use berth_domain::Ledger;
    use berth_domain::command::Header;
    use berth_domain::id::ClusterId;

    /// Promise: records come in the order of their chunks, all of them, whatever the threads do; and the chunk that cannot
    /// be read is named, with nothing behind it taken.
    #[test]
    fn order_is_kept() {
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let header = Header {
            ledger_time_ms: 1,
            wall_time_ms: 1,
        };
        let nodes = (0..30_000).map(|number| register_node(&format!("node-{number:04}"), 0));
        ledger.apply(&header, nodes.collect());
        let chunks: Vec<Vec<u8>> = SnapshotChunks::new(ledger.records()).collect();
        assert!(chunks.len() > 30, "{} are too few to tell", chunks.len());
        let expected: Vec<Record> = ledger.records().collect();
        let seen = decode_in_parallel(&mut chunks.clone().into_iter(), |records| {
            let all = records.flat_map(|(_, records)| records.expect("good"));
            all.collect::<Vec<Record>>()
        });
        assert_eq!(format!("{seen:?}"), format!("{expected:?}"));

        let mut damaged = chunks;
        damaged[5] = vec![0xff; 9];
        let broken = decode_in_parallel(&mut damaged.into_iter(), |records| {
            let mut records = records;
            Iterator::find_map(&mut records, |(number, records)| {
                records.is_err().then_some(number)
            })
        });
        assert_eq!(broken, Some(5));
    }
}
