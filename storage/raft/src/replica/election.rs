//! Advances raft's clock, and chooses the election timeouts. The timeouts are derived from the
//! replica's seed instead of the thread-local random generator of raft-rs, so that runs are
//! reproducible.

use super::Replica;
use crate::options::broken;
use crate::state_machine::StateMachine;
use raft::StateRole;

/// Tracks when a new election timeout must be chosen.
#[derive(Default)]
pub(crate) struct Elections {
    /// A counter that is mixed into the election timeout. It increases with each election attempt
    /// and each change of term, role or leader. Without a new timeout each time, two candidates
    /// could tie forever.
    epoch: u64,
    seen: Option<(u64, StateRole, u64)>,
}

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    pub(super) fn tick_election(&mut self) {
        if !self.is_raft_leader() && !self.may_campaign() {
            return;
        }
        self.node.tick();
        if !self.is_raft_leader() && self.node.raft.election_elapsed == 0 {
            self.elections.epoch += 1;
        }
    }

    /// Returns true if it is safe to start an election. raft-rs would panic in two cases:
    /// - A snapshot from the leader is still being written. raft-rs would then search for
    ///   membership changes in entries that are no longer in the log.
    /// - This is the only voter, and writes are pending. It would become the leader at once, and
    ///   raft-rs asserts that a new leader's whole log is durable.
    pub(super) fn may_campaign(&self) -> bool {
        if broken!(self.options, CampaignWhileInstalling) {
            return true;
        }
        let is_alone =
            self.membership.voters.len() == 1 && !broken!(self.options, CampaignUnsynced);
        !self.writes.is_installing() && (!is_alone || self.writes.in_flight() == 0)
    }

    /// Sets the election timeout that is derived from the seed, and fails pending reads and
    /// membership changes if the leadership was just lost. Call this after anything that may change
    /// the role, because raft-rs then picks a random timeout of its own.
    pub(super) fn settle_election_timeout(&mut self) {
        let raft = &self.node.raft;
        let now = (raft.term, raft.state, raft.leader_id);
        if let Some((term, state, _)) = self.elections.seen
            && state == StateRole::Leader
            && (now.0, now.1) != (term, state)
        {
            self.lose_reads();
            self.lose_change();
        }
        if self.elections.seen != Some(now) {
            self.elections.seen = Some(now);
            self.elections.epoch += 1;
        }
        if broken!(self.options, UnseededElections) {
            return;
        }
        let ticks = self.options.election_ticks as u64;
        let draw = mix(&[
            self.options.seed,
            self.options.member,
            now.0,
            self.elections.epoch,
        ]);
        self.node
            .raft
            .set_randomized_election_timeout((ticks + draw % ticks) as usize);
    }
}

/// Hashes a few numbers with SplitMix64. The results are evenly distributed, and the same on every
/// platform.
fn mix(numbers: &[u64]) -> u64 {
    numbers.iter().fold(0x9e37_79b9_7f4a_7c15, |state, number| {
        let mut mixed = (state ^ number).wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    })
}
