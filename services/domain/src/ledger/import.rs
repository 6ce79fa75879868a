//! Applies an import atomically. Each step sees the result of the previous ones, and gets its own
//! event group. All steps are rolled back if one is refused.

use super::Ledger;
use crate::command::{Command, Import, Proposal};
use crate::event::EventGroup;
use crate::id::RequestId;
use crate::outcome::{Answer, Outcome};

impl Ledger {
    /// Applies a [`Command::Import`], and appends its event groups to `groups`.
    pub(super) fn import(
        &mut self,
        mut proposal: Proposal,
        groups: &mut Vec<EventGroup>,
    ) -> Answer {
        let empty = Command::Import(Import { steps: Vec::new() });
        let command = std::mem::replace(&mut proposal.command, empty);
        // A request ID can belong to only one command, so only the first step gets it.
        let no_id = RequestId::new("").expect("the empty id is valid");
        let mut request_id = Some(std::mem::replace(&mut proposal.request_id, no_id));
        // Apply an empty import first, which only checks the cluster version.
        let (version_check, _) = self.apply_one(proposal.clone());
        let (Command::Import(import), Ok(_)) = (command, &version_check.result) else {
            return version_check;
        };
        let before = self.clone();
        let made = groups.len();
        for step in import.steps {
            let (answer, group) = self.apply_one(Proposal {
                command: step.command(self),
                request_id: request_id
                    .take()
                    .unwrap_or_else(|| proposal.request_id.clone()),
                ..proposal.clone()
            });
            groups.extend(group);
            if answer.result.is_err() {
                *self = before;
                groups.truncate(made);
                return self.answer(answer.result);
            }
        }
        self.answer(Ok(Outcome::Done))
    }
}

#[cfg(test)]
mod tests;
