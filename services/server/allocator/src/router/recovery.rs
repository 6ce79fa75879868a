//! What the leader's actors do about a recovery.

use super::actors::TermActors;
use berth_actors::{Reply, Unanswered};
use berth_domain::command::{Command, ConfirmNode, Word};
use berth_domain::row::{Node, UNKNOWN_NODES};
use berthd_replica::journal::Committed;
use berthd_replica::machine::Effect;

impl TermActors {
    /// Whether these entries begin a recovery that the actors have not started from.
    pub(super) fn is_recovered_by(&self, effects: &[Effect]) -> bool {
        let seen = self.term.view.borrow().revision();
        let mut groups = effects.iter().flat_map(|effect| effect.groups.iter());
        groups.any(|group| group.revision > seen && group.skipped_after().is_some())
    }

    /// Answers for a node that will never report.
    pub(super) fn confirm_deleted(&self, node: &Node) {
        let confirm = Command::ConfirmNode(ConfirmNode {
            node: node.id,
            word: Word::Admin,
            live: Vec::new(),
        });
        let reason = format!("node {} no longer exists", node.name);
        // A later look repeats it if it fails.
        let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
        self.say(confirm, None, &reason, reply);
    }

    /// Closes a recovery that has waited long enough for silent nodes.
    pub(super) fn time_recovery_out(&self, now_ms: u64) {
        let ledger_ms = self.term.clock.ledger_ms(now_ms);
        if !self.term.view.borrow().is_recovery_overdue(ledger_ms) {
            return;
        }
        let timeout = Command::ConfirmNode(ConfirmNode {
            node: UNKNOWN_NODES,
            word: Word::Timeout,
            live: Vec::new(),
        });
        // The next round repeats it if it fails.
        let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
        self.say(
            timeout,
            None,
            "not all nodes reported their pods in time",
            reply,
        );
    }
}
