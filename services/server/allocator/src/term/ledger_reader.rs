//! Lets the actors read this server's ledger. Every read happens between two applied entries, so it
//! shows exactly one revision.

use berth_actors::Reply;
use berth_domain::Ledger;
use berth_domain::id::ClusterName;
use berthd_replica::machine::LedgerMachine;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// A closure that reads the ledger's state machine, and is run on the raft thread.
pub type LedgerRead = Box<dyn FnOnce(&LedgerMachine) + Send>;

/// A handle for reading the ledger. If the raft thread is too busy, the read and its reply are
/// dropped, and the caller should try again later.
#[derive(Clone)]
pub struct LedgerReader {
    submit: Arc<dyn Fn(LedgerRead) + Send + Sync>,
    aside: SpawnBlocking,
}

/// A function that runs a task on another thread. It is used for reads that may take longer than a
/// raft heartbeat.
pub type SpawnBlocking = Arc<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

// === impl LedgerReader ===

impl LedgerReader {
    /// Creates a reader. `submit` must pass a read to the raft thread, or drop it. `aside` runs
    /// slow reads on another thread.
    pub fn new(aside: SpawnBlocking, submit: impl Fn(LedgerRead) + Send + Sync + 'static) -> Self {
        Self {
            submit: Arc::new(submit),
            aside,
        }
    }

    /// Runs `read` directly on the raft thread. Use this only for reads that take microseconds,
    /// because that thread must not miss a heartbeat.
    pub fn read<T: Send + 'static>(
        &self,
        reply: Reply<T>,
        read: impl FnOnce(&Ledger) -> T + Send + 'static,
    ) {
        (self.submit)(Box::new(move |machine| {
            reply.answer(read(machine.ledger()))
        }));
    }

    /// Clones the ledger on the raft thread, and then runs `read` with the clone on another thread.
    /// The second argument of `read` lists the Kubernetes clusters whose most recent allocation
    /// relied on a report from the operator.
    pub(crate) fn read_frozen<T: Send + 'static>(
        &self,
        reply: Reply<T>,
        read: impl FnOnce(&Ledger, BTreeSet<ClusterName>) -> T + Send + 'static,
    ) {
        let aside = Arc::clone(&self.aside);
        (self.submit)(Box::new(move |machine| {
            let frozen = machine.ledger().clone();
            let with_facts = machine.with_facts().clone();
            aside(Box::new(move || reply.answer(read(&frozen, with_facts))));
        }));
    }
}

impl fmt::Debug for LedgerReader {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("LedgerReader")
    }
}
