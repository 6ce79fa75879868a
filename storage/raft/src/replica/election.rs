//! Advances raft's clock, and chooses the election timeouts.
//!
//! raft-rs would choose the timeouts with its thread-local random generator. We derive them from
//! the replica's seed instead, so that runs are reproducible.

use super::Replica;
use crate::options::broken;
use crate::state_machine::StateMachine;
use raft::StateRole;

/// Tracks when a new election timeout must be chosen.
#[derive(Default)]
pub(crate) struct Elections {
    /// A counter that is hashed into the election timeout, so that the timeout changes whenever the
    /// counter does. It increases with each election attempt and each change of term, role or
    /// leader. If the timeouts never changed, two candidates could tie forever.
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

    /// Returns true if it is safe to start an election. It is unsafe in two cases, because raft-rs
    /// would panic:
    /// - A snapshot from the leader is still being written. raft-rs would search for membership
    ///   changes in entries that are no longer in the log.
    /// - This replica is the only voter, and writes are pending. It would become the leader at
    ///   once, but raft-rs asserts that a new leader's whole log is durable.
    pub(super) fn may_campaign(&self) -> bool {
        if broken!(self.options, CampaignWhileInstalling) {
            return true;
        }
        let is_alone =
            self.membership.voters.len() == 1 && !broken!(self.options, CampaignUnsynced);
        !self.writes.is_installing() && (!is_alone || self.writes.in_flight() == 0)
    }

    /// Sets the election timeout to a value derived from the seed. Call this after anything that
    /// may change the role, because raft-rs then picks a random timeout of its own.
    ///
    /// If this replica has just lost the leadership, also fails the pending reads and the pending
    /// membership change.
    pub(super) fn refresh_election_timeout(&mut self) {
        let raft = &self.node.raft;
        let now = (raft.term, raft.state, raft.leader_id);
        if let Some((term, state, _)) = self.elections.seen
            && state == StateRole::Leader
            && (now.0, now.1) != (term, state)
        {
            self.fail_pending_reads();
            self.fail_pending_change();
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
