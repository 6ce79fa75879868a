//! Transfers the leadership to another voter. Every requested transfer ends with a result within
//! two election timeouts.

use super::Replica;
use super::convert;
use super::output::{Output, TransferRefused};
use crate::state_machine::StateMachine;

/// A leadership transfer that is in progress.
pub(crate) struct Transfer {
    /// The id of the request. It is `None` if the leader started the transfer itself, because it is
    /// about to be removed.
    id: Option<u64>,
    to: u64,
    /// The tick at which the transfer counts as failed. It is set when the transfer is first
    /// checked.
    deadline_tick: Option<u64>,
}

/// The time limit of a leadership transfer, in election timeouts. raft-rs gets one timeout to
/// finish the transfer, and this replica gets another to learn who the new leader is.
const LIMIT_ELECTION_TIMEOUTS: u64 = 2;

// === impl Transfer ===

impl Transfer {
    pub(crate) fn without_request(to: u64) -> Self {
        Transfer {
            id: None,
            to,
            deadline_tick: None,
        }
    }
}

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    pub(super) fn begin_transfer(&mut self, id: u64, to: Option<u64>) {
        match self.choose_target(to) {
            Ok(to) => {
                self.node.transfer_leader(to);
                self.transfer = Some(Transfer {
                    id: Some(id),
                    to,
                    deadline_tick: None,
                });
            }
            Err(reason) => self.outbox.push(Output::Transferred {
                id,
                result: Err(reason),
            }),
        }
    }

    fn choose_target(&self, to: Option<u64>) -> Result<u64, TransferRefused> {
        if !self.current_role().leads() {
            return Err(TransferRefused::NotLeader);
        }
        if self.transfer.is_some() {
            return Err(TransferRefused::Pending);
        }
        let Some(to) = to else {
            return self.best_successor().ok_or(TransferRefused::NoTarget);
        };
        // The target must be a voter in the new configuration, not just in the outgoing one.
        // Otherwise raft-rs silently ignores the transfer.
        if to == self.options.member || !self.membership.voters.contains(&to) {
            return Err(TransferRefused::NotVoter(to));
        }
        Ok(to)
    }

    /// Returns the responsive voter with the most up-to-date log, other than this replica. Ties go
    /// to the smallest id.
    pub(super) fn best_successor(&self) -> Option<u64> {
        let others = self
            .membership
            .voters
            .iter()
            .copied()
            .filter(|voter| *voter != self.options.member);
        others
            .filter(|voter| self.is_alive(*voter) && convert::is_voter(&self.membership, *voter))
            .max_by_key(|voter| {
                let matched = self
                    .node
                    .raft
                    .prs()
                    .get(*voter)
                    .map_or(0, |progress| progress.matched);
                (matched, std::cmp::Reverse(*voter))
            })
    }

    /// Checks whether the leadership transfer has succeeded or timed out, and reports the result if
    /// so.
    pub(super) fn check_transfer(&mut self) {
        let Some(mut transfer) = self.transfer.take() else {
            return;
        };
        let ticks = self.ticks;
        let patience = LIMIT_ELECTION_TIMEOUTS * self.options.election_ticks as u64;
        let deadline = *transfer.deadline_tick.get_or_insert(ticks + patience);
        let role = self.current_role();
        let result = match role.leader {
            Some(leader) if !role.leads() => Ok(leader),
            // raft-rs has aborted the transfer, as it does after one election timeout.
            _ if role.leads() && self.node.raft.lead_transferee.is_none() => {
                Err(TransferRefused::TimedOut(transfer.to))
            }
            _ if ticks >= deadline => Err(TransferRefused::TimedOut(transfer.to)),
            _ => {
                self.transfer = Some(transfer);
                return;
            }
        };
        if let Some(id) = transfer.id {
            self.outbox.push(Output::Transferred { id, result });
        }
    }
}
