//! Signals when the store has been closed. Several threads share the store, so a caller that shuts
//! the replica down must wait until the last thread has dropped it.

use crate::log_store::{Batch, Error, Loaded, LogStore};
use bytes::Bytes;
use std::convert::Infallible;
use std::sync::mpsc::{Receiver, Sender, channel};

/// Wraps a log store, and notifies the matching [`Closed`] when the store is dropped.
pub(crate) struct Closing<S> {
    // Fields are dropped in declaration order. The store is therefore already closed when dropping
    // `_open` wakes the waiting caller.
    store: S,
    _open: Sender<Infallible>,
}

/// Lets the caller wait until the store wrapped in the matching [`Closing`] has been dropped.
#[derive(Debug)]
pub(crate) struct Closed(Receiver<Infallible>);

// === impl Closing ===

impl<S> Closing<S> {
    pub(crate) fn new(store: S) -> (Self, Closed) {
        let (open, closed) = channel();
        (Self { store, _open: open }, Closed(closed))
    }
}

impl<S: LogStore> LogStore for Closing<S> {
    fn load(&mut self) -> Result<Loaded, Error> {
        self.store.load()
    }

    fn write(&mut self, batch: &Batch) -> Result<(), Error> {
        self.store.write(batch)
    }

    fn stage_chunk(&mut self, index: u64, number: u32, chunk: &[u8]) -> Result<(), Error> {
        self.store.stage_chunk(index, number, chunk)
    }

    fn tidy(&mut self) -> Result<bool, Error> {
        self.store.tidy()
    }

    fn read_chunk(&self, index: u64, number: u32) -> Result<Bytes, Error> {
        self.store.read_chunk(index, number)
    }
}

// === impl Closed ===

impl Closed {
    /// Waits until the store is dropped.
    pub(crate) fn wait(self) {
        match self.0.recv() {
            Err(_) => {}
            Ok(never) => match never {},
        }
    }
}
