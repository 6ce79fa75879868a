//! Test helpers. They expose a replica's internal state, and work out what must be on the sender's
//! disk before a given raft message may be sent.

use super::Replica;
use crate::state_machine::StateMachine;
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};

/// The state that must be durable on the sender's disk before it may send a given message. The
/// simulation checks this for outgoing messages, and calls that check R7.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PromisedState {
    /// The term that the sender must have stored. It is 0 for pre-vote messages, which promise
    /// nothing.
    pub term: u64,
    /// The member that the sender voted for in this term. That vote must be on the sender's disk.
    /// It is 0 if the message contains no vote.
    pub vote: u64,
    /// The index up to which the sender must have stored the log, or 0 if the message acknowledges
    /// no entries.
    pub index: u64,
}

// === impl Vouched ===

impl PromisedState {
    /// Returns the state that must be durable on the sender's disk before it sends this encoded
    /// message. Returns `None` if the message cannot be decoded.
    pub fn from_message(bytes: &[u8]) -> Option<PromisedState> {
        let mut message = Message::default();
        message.merge_from_bytes(bytes).ok()?;
        let nothing = PromisedState {
            term: message.term,
            vote: 0,
            index: 0,
        };
        Some(match message.get_msg_type() {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse => {
                PromisedState { term: 0, ..nothing }
            }
            MessageType::MsgRequestVote => PromisedState {
                vote: message.from,
                ..nothing
            },
            MessageType::MsgRequestVoteResponse if !message.reject => PromisedState {
                vote: message.to,
                ..nothing
            },
            MessageType::MsgAppendResponse if !message.reject => PromisedState {
                index: message.index,
                ..nothing
            },
            _ => nothing,
        })
    }

    /// Returns the kind of an encoded message, so that a test can delay all messages of one kind.
    /// Returns `None` if it cannot be decoded.
    pub fn kind(bytes: &[u8]) -> Option<MessageKind> {
        let mut message = Message::default();
        message.merge_from_bytes(bytes).ok()?;
        Some(match message.get_msg_type() {
            MessageType::MsgHeartbeat => MessageKind::Heartbeat,
            MessageType::MsgHeartbeatResponse if !message.context.is_empty() => {
                MessageKind::ReadAnswer
            }
            MessageType::MsgAppend => MessageKind::Append,
            MessageType::MsgAppendResponse => MessageKind::AppendAnswer,
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                MessageKind::VoteRequest
            }
            _ => MessageKind::Other,
        })
    }
}

/// A log entry's index, term and checksum. Tests use it to compare the logs of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryMark {
    pub index: u64,
    pub term: u64,
    /// The CRC-32C checksum of the entry's data.
    pub crc: u32,
}

// === impl EntryMark ===

impl EntryMark {
    /// Creates the `EntryMark` for an entry, computing the checksum of its data.
    pub fn new(index: u64, term: u64, data: &[u8]) -> Self {
        EntryMark {
            index,
            term,
            crc: crc32c::crc32c(data),
        }
    }
}

/// The kinds of raft message that tests need to distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// A heartbeat from the leader.
    Heartbeat,
    /// A heartbeat response that helps to confirm a linearizable read. It carries the id (context)
    /// of that read.
    ReadAnswer,
    /// A request from the leader to append log entries.
    Append,
    /// A follower's acknowledgement or rejection of an append request.
    AppendAnswer,
    /// A request for a vote or a pre-vote.
    VoteRequest,
    /// Any other kind of message.
    Other,
}

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    /// Returns the index just before the first log entry whose data is still in memory.
    pub fn log_floor(&self) -> u64 {
        self.node.store().floor()
    }

    /// Returns the index, term and checksum of each log entry whose data is in memory, including
    /// entries that are not durable yet.
    pub fn log_marks(&self) -> Vec<EntryMark> {
        self.node
            .store()
            .all()
            .map(|entry| EntryMark::new(entry.index, entry.term, &entry.data))
            .collect()
    }

    /// Returns the highest log index that this replica knows to be committed.
    pub fn commit(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Returns the replica's current raft term.
    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// Proposes the removal of `member` directly to raft-rs, bypassing this crate's checks. Tests
    /// use it to show how raft-rs behaves without them. Returns true if raft-rs accepted the
    /// proposal.
    pub fn propose_unchecked_removal(&mut self, member: u64) -> bool {
        let mut single = raft::eraftpb::ConfChangeSingle::default();
        single.set_change_type(raft::eraftpb::ConfChangeType::RemoveNode);
        single.node_id = member;
        let mut change = raft::eraftpb::ConfChangeV2::default();
        change.mut_changes().push(single);
        self.node.propose_conf_change(Vec::new(), change).is_ok()
    }
}
