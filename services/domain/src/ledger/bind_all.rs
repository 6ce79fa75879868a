//! Applies an ADD for several interfaces atomically.
//!
//! The interfaces are bound one after another, and all are rolled back if one is refused. Each bind
//! sees the result of the previous ones. So the normal checks already prevent two binds from taking
//! the same address, the same claim or the last free capacity.
//!
//! Each bind gets its own revision and event group. That is needed because generations and claim
//! IDs are revisions, and must be unique. Readers never see an intermediate state, because a log
//! entry is applied as a whole.

use super::Ledger;
use crate::command::{Command, Proposal};
use crate::event::EventGroup;
use crate::outcome::{Answer, Outcome, Refusal};

// === impl Ledger ===

impl Ledger {
    /// Applies a [`Command::BindAll`], and appends its event groups to `groups`.
    pub(super) fn bind_all(&mut self, proposal: Proposal, groups: &mut Vec<EventGroup>) -> Answer {
        let (validation, _) = self.apply_one(proposal.clone());
        let Proposal {
            principal,
            request_id,
            trace_id,
            reason,
            facts,
            command: Command::BindAll(all),
        } = proposal
        else {
            return validation;
        };
        if validation.result.is_err() {
            return validation;
        }
        // Save the ledger for a rollback. The clone is cheap, because it shares all data.
        let before = self.clone();
        let made = groups.len();
        let mut bound = Vec::with_capacity(all.binds.len());
        for bind in all.binds {
            let key = bind.key.clone();
            let (answer, group) = self.apply_one(Proposal {
                principal: principal.clone(),
                request_id: request_id.clone(),
                trace_id,
                reason: reason.clone(),
                facts,
                command: Command::Bind(bind),
            });
            groups.extend(group);
            match answer.result {
                Ok(Outcome::Bound {
                    allocation,
                    created,
                }) => bound.push((allocation, created)),
                // This cannot happen, because a successful bind always returns `Bound`.
                Ok(_) => {}
                Err(why) => {
                    *self = before;
                    groups.truncate(made);
                    let why = Box::new(why);
                    return self.answer(Err(Refusal::NotAll { key, why }));
                }
            }
        }
        self.answer(Ok(Outcome::AllBound(bound)))
    }

    pub(super) fn answer(&self, result: Result<Outcome, Refusal>) -> Answer {
        Answer {
            revision: self.revision,
            result,
        }
    }
}
