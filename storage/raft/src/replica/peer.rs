//! Validates every message from another replica before raft-rs sees it. This is needed because
//! raft-rs panics on malformed messages, and trusts the sender id that a message claims.

use super::{Fatal, Replica, convert, wire};
use crate::options::{ENTRY_BYTES_MAX, MESSAGE_BYTES_MAX, broken};
use crate::state_machine::StateMachine;
use crate::status::{Sender, StoreId};
use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeMap;

/// Tracks the other members: which data directory each is registered with, and when each last sent
/// a message.
#[derive(Default)]
pub(crate) struct Peers {
    known_stores: BTreeMap<u64, StoreId>,
    /// Maps each member to the tick at which its last valid message arrived.
    last_message_ticks: BTreeMap<u64, u64>,
    pub(crate) refused: u64,
}

/// The reason why a message from a peer was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    TooLarge,
    Malformed,
    /// The message has a type that these replicas never send to each other, such as a read request,
    /// a forwarded proposal or a local raft-rs signal.
    ForbiddenType,
    WrongReceiver,
    WrongSender,
    /// The sender uses a different data directory (store) from the one that its member id is
    /// registered with. It therefore lacks the votes and log entries that this member had promised
    /// to keep.
    WrongStore,
    /// The sender is not allowed to send this message. Only a member may send a response, and only
    /// the leader may ask this replica to start an election.
    UnauthorizedSender,
    BadEntries,
    BadIndex,
    BadSnapshot,
    /// The message asks for a vote, but this replica has not received its first snapshot yet and
    /// must not vote.
    NoVoteYet,
    /// The message would make this replica start an election at a time when that is unsafe (see
    /// `may_campaign`).
    CannotCampaign,
}

/// The largest term or log index accepted from a peer. raft-rs adds to these numbers without
/// checking for overflow. No real cluster ever comes near this value.
const NUMBER_MAX: u64 = 1 << 60;

// === impl Peers ===

impl Peers {
    pub(crate) fn set_known_stores(&mut self, stores: BTreeMap<u64, StoreId>) {
        self.known_stores = stores;
    }

    pub(crate) fn last_message_tick(&self, member: u64) -> Option<u64> {
        self.last_message_ticks.get(&member).copied()
    }

    fn is_wrong_store(&self, from: Sender) -> bool {
        self.known_stores
            .get(&from.member)
            .is_some_and(|store| *store != from.store)
    }
}

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    pub(super) fn receive(&mut self, from: Sender, messages: Vec<Bytes>) -> Result<(), Fatal> {
        for bytes in messages {
            match self.decode_and_validate(from, &bytes) {
                Ok(message) => {
                    self.peers
                        .last_message_ticks
                        .insert(from.member, self.ticks);
                    self.step_peer(message)?;
                    self.refresh_election_timeout();
                }
                Err(refusal) => {
                    self.peers.refused += 1;
                    tracing::debug!(from = from.member, ?refusal, "peer message refused");
                }
            }
        }
        Ok(())
    }

    fn decode_and_validate(&self, from: Sender, bytes: &Bytes) -> Result<Message, Refusal> {
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(Refusal::TooLarge);
        }
        if !broken!(self.options, TrustAnyStore) && self.peers.is_wrong_store(from) {
            return Err(Refusal::WrongStore);
        }
        if !wire::is_well_formed(bytes) {
            return Err(Refusal::Malformed);
        }
        let mut message = Message::default();
        // Decode from `Bytes`, so that the entries share the message's buffer instead of being
        // copied.
        let mut input = protobuf::CodedInputStream::from_carllerche_bytes(bytes);
        message
            .merge_from(&mut input)
            .map_err(|_| Refusal::Malformed)?;
        if message.from != from.member || from.member == self.options.member {
            return Err(Refusal::WrongSender);
        }
        if message.to != self.options.member {
            return Err(Refusal::WrongReceiver);
        }
        // This crate never sets these fields. Reject a message that does, because they could
        // influence elections or force a snapshot.
        if message.priority != 0
            || message.deprecated_priority != 0
            || message.request_snapshot != 0
        {
            return Err(Refusal::Malformed);
        }
        let numbers = [
            message.term,
            message.index,
            message.log_term,
            message.commit,
            message.reject_hint,
        ];
        if numbers.iter().any(|number| *number > NUMBER_MAX) {
            return Err(Refusal::Malformed);
        }
        self.validate_by_type(&message)?;
        Ok(message)
    }

    fn validate_by_type(&self, message: &Message) -> Result<(), Refusal> {
        let is_stranger = !convert::is_member(&self.membership, message.from);
        let raft = &self.node.raft;
        match message.get_msg_type() {
            MessageType::MsgAppend => check_entries(message),
            MessageType::MsgSnapshot => self.check_snapshot(message),
            MessageType::MsgHeartbeat if message.term == 0 => Err(Refusal::Malformed),
            MessageType::MsgHeartbeat => Ok(()),
            // A replica with no state yet must not vote. It could be a voter whose disk was wiped,
            // and which has forgotten its earlier vote.
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                if self.membership.voters.is_empty() {
                    Err(Refusal::NoVoteYet)
                } else {
                    check_term(message)
                }
            }
            MessageType::MsgTimeoutNow if message.from != raft.leader_id => {
                Err(Refusal::UnauthorizedSender)
            }
            MessageType::MsgTimeoutNow if !self.may_campaign() => Err(Refusal::CannotCampaign),
            MessageType::MsgTimeoutNow => check_term(message),
            // The remaining valid types are responses. They count towards quorums, so accept them
            // only from members.
            _ if is_stranger => Err(Refusal::UnauthorizedSender),
            MessageType::MsgAppendResponse => {
                let beyond =
                    message.index > raft.raft_log.last_index() && message.term == raft.term;
                if beyond && !message.reject {
                    Err(Refusal::BadIndex)
                } else {
                    check_term(message)
                }
            }
            MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse => check_term(message),
            _ => Err(Refusal::ForbiddenType),
        }
    }

    fn check_snapshot(&self, message: &Message) -> Result<(), Refusal> {
        check_term(message)?;
        let meta =
            convert::snapshot_from_raft(message.get_snapshot()).ok_or(Refusal::BadSnapshot)?;
        let membership = &meta.membership;
        let mut voters = membership.voters.clone();
        voters.extend(&membership.learners);
        voters.sort_unstable();
        let is_unique =
            voters.windows(2).all(|pair| pair[0] != pair[1]) && voters.first() != Some(&0);
        if meta.index == 0
            || meta.index > NUMBER_MAX
            || meta.term == 0
            || meta.term > message.term
            || membership.voters.is_empty()
            || !is_unique
        {
            return Err(Refusal::BadSnapshot);
        }
        Ok(())
    }

    /// Passes a validated message to raft-rs. A snapshot message is held back until the snapshot's
    /// chunks have been downloaded.
    fn step_peer(&mut self, mut message: Message) -> Result<(), Fatal> {
        if broken!(self.options, IgnoreRollback) {
            message.commit = message.commit.min(self.node.raft.raft_log.last_index());
        }
        match message.get_msg_type() {
            MessageType::MsgSnapshot => return self.snapshot_offered(message),
            MessageType::MsgHeartbeat if message.term >= self.node.raft.term => {
                // The commit index in a heartbeat never exceeds the last entry that this member has
                // acknowledged in this term. So if that index is past the end of our log, our disk
                // has lost entries. Stop with a clear error, because raft-rs would panic.
                let last_index = self.node.raft.raft_log.last_index();
                if message.commit > last_index {
                    return Err(Fatal::RolledBack {
                        acknowledged: message.commit,
                        last_index,
                    });
                }
            }
            _ => {}
        }
        self.step(message);
        Ok(())
    }

    /// Passes a message to raft-rs. Errors are only logged at debug level, because it is normal to
    /// get messages from a member that has just been removed.
    pub(super) fn step(&mut self, message: Message) {
        if let Err(error) = self.node.step(message) {
            tracing::debug!(%error, "raft dropped a message");
        }
    }

    pub(super) fn unreachable(&mut self, member: u64) {
        self.node.report_unreachable(member);
        self.report_snapshot_failure(member);
    }
}

fn check_term(message: &Message) -> Result<(), Refusal> {
    // Reject term 0, because raft-rs treats such a message as a local one and trusts it.
    if message.term == 0 {
        Err(Refusal::Malformed)
    } else {
        Ok(())
    }
}

fn check_entries(message: &Message) -> Result<(), Refusal> {
    check_term(message)?;
    // Reject the message if it gives 0 as the term of the preceding entry. raft-rs also reports
    // term 0 for a missing entry. The message would therefore seem to match our log at any index
    // past its end.
    if message.log_term == 0 {
        return Err(Refusal::BadEntries);
    }
    let mut term = message.log_term;
    for (expected, entry) in (message.index.saturating_add(1)..).zip(message.get_entries()) {
        if entry.index != expected || entry.term < term || entry.term > message.term {
            return Err(Refusal::BadEntries);
        }
        if entry.data.len() > ENTRY_BYTES_MAX {
            return Err(Refusal::TooLarge);
        }
        term = entry.term;
    }
    Ok(())
}
