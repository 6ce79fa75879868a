//! Processes the `Ready` values of raft-rs, using its asynchronous API.
//!
//! Safety depends on the order of steps here. A leader may send its messages before its own disk
//! has the entries. A follower may send acknowledgements and votes only after they are durable.

use super::output::Output;
use super::snapshot::DownloadedSnapshot;
use super::write::Work;
use super::{Fatal, Replica, convert};
use crate::log_store::Batch;
use crate::options::broken;
use crate::state_machine::StateMachine;
use raft::eraftpb::Message;
use raft::{Ready, StateRole};

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    /// Processes `Ready` values until raft-rs has no more, and applies the committed entries.
    ///
    /// If messages or disk writes are waiting in the outbox, returns without applying, so that the
    /// caller can start them first. Applying an entry can take a millisecond, and the other members
    /// and the disk can work during that time.
    pub(super) fn process_and_apply(&mut self) -> Result<(), Fatal> {
        loop {
            self.process_readies()?;
            if !self.has_unapplied_entries() || self.outbox.iter().any(Output::is_send_or_persist) {
                return Ok(());
            }
            self.apply_committed()?;
        }
    }

    pub(super) fn process_readies(&mut self) -> Result<(), Fatal> {
        while !self.is_removed && self.node.has_ready() {
            self.process_ready()?;
            self.refresh_election_timeout();
        }
        Ok(())
    }

    fn process_ready(&mut self) -> Result<(), Fatal> {
        let mut ready = self.node.ready();
        let number = ready.number();
        let mut messages = ready.take_messages();
        // Hold back a leader's messages until its term is durable. A cluster's only voter becomes
        // the leader before its own vote is written. If it crashed then, it could lead the same
        // term again and create different entries. A learner could not tell those apart from the
        // entries that it had already received.
        let mut early = Vec::new();
        if !self.term_is_durable() && !broken!(self.options, LeadBeforePersist) {
            std::mem::swap(&mut messages, &mut early);
        }
        self.send(messages);
        for state in ready.take_read_states() {
            self.read_confirmed(&state.request_ctx, state.index);
        }
        early.extend(ready.take_persisted_messages());
        let committed = ready.take_committed_entries();
        let (batch, installs) = self.take_batch(&mut ready)?;
        // From here on, raft-rs reads these entries from the in-memory log. They are written to
        // disk asynchronously.
        self.node.advance_append_async(ready);
        self.write(Work {
            ready: number,
            batch,
            installs,
            deferred_messages: early,
        });
        self.committed.extend(committed);
        Ok(())
    }

    /// Builds the disk batch for a `Ready`, and adds its entries to the in-memory log right away.
    /// Also returns the leader's snapshot if the `Ready` installs one.
    fn take_batch(
        &mut self,
        ready: &mut Ready,
    ) -> Result<(Batch, Option<DownloadedSnapshot>), Fatal> {
        let mut batch = Batch {
            must_sync: ready.must_sync(),
            ..Batch::default()
        };
        batch.hard_state = ready.hs().map(convert::hard_state_from_raft);
        let mut installs = None;
        if !ready.snapshot().is_empty() {
            let (install, arrived) = self.install_snapshot(ready.snapshot())?;
            batch.membership = Some(install.meta.membership.clone());
            batch.snapshot = Some(install);
            installs = Some(arrived);
        }
        let entries = ready.take_entries();
        batch.entries = entries.iter().map(convert::entry_from_raft).collect();
        self.node.mut_store().append(&entries);
        Ok((batch, installs))
    }

    /// Encodes the messages and queues one `Output::Send` per receiver, keeping their order.
    /// Encoding them here means that code outside this crate does not depend on raft-rs.
    pub(super) fn send(&mut self, messages: Vec<Message>) {
        let mut by_receiver: Vec<(u64, Vec<bytes::Bytes>)> = Vec::new();
        for message in messages {
            let Some(encoded) = encode(&message) else {
                continue;
            };
            match by_receiver.iter_mut().find(|(to, _)| *to == message.to) {
                Some((_, list)) => list.push(encoded),
                None => by_receiver.push((message.to, vec![encoded])),
            }
        }
        for (to, messages) in by_receiver {
            self.outbox.push(Output::Send { to, messages });
        }
    }

    pub(super) fn is_raft_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }
}

fn encode(message: &Message) -> Option<bytes::Bytes> {
    use protobuf::Message as _;
    match message.write_to_bytes() {
        Ok(bytes) => Some(bytes.into()),
        Err(error) => {
            // This only happens if a message exceeds protobuf's size limit, and our entries are far
            // smaller. Dropping the message is safe, because raft resends it.
            tracing::error!(%error, "cannot encode a raft message for another server, so it was dropped; this is a bug, please report it");
            None
        }
    }
}
