//! The router's work during a recovery of the ledger: detecting its start, and ending the wait for
//! nodes that do not report.

use super::actors::TermActors;
use berth_actors::{Reply, Unanswered};
use berth_domain::command::{Command, ConfirmNode, Word};
use berth_domain::row::{Node, UNKNOWN_NODES};
use berthd_replica::journal::Committed;
use berthd_replica::machine::Effect;

impl TermActors {
    /// Returns true if these applied entries start a recovery that is newer than the snapshot from
    /// which the actors started.
    pub(super) fn is_recovered_by(&self, effects: &[Effect]) -> bool {
        let seen = self.term.view.borrow().revision();
        let mut groups = effects.iter().flat_map(|effect| effect.groups.iter());
        groups.any(|group| group.revision > seen && group.skipped_after().is_some())
    }

    /// Confirms, on behalf of a deleted node that will never report, that it runs no pods.
    pub(super) fn confirm_deleted(&self, node: &Node) {
        let confirm = Command::ConfirmNode(ConfirmNode {
            node: node.id,
            word: Word::Admin,
            live: Vec::new(),
        });
        let reason = format!("node {} no longer exists", node.name);
        // Ignore the result. If the proposal fails, a later scan repeats it.
        let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
        self.propose_with_reason(confirm, None, &reason, reply);
    }

    /// Returns true if the open recovery may end although some nodes have not reported.
    fn may_recovery_time_out(&self, ledger_ms: u64) -> bool {
        let view = self.term.view.borrow();
        let facts = &self.term.facts;
        view.open_recovery().is_some_and(|recovery| {
            let waiting = recovery.waiting.iter();
            let silent = waiting.filter_map(|id| Some(&view.node_by_id(*id)?.name));
            recovery.is_overdue(ledger_ms)
                && facts.may_end_recovery(recovery, view.version(), silent)
        })
    }

    /// Proposes to end a recovery that has waited long enough for nodes that have not reported.
    pub(super) fn time_recovery_out(&self, now_ms: u64) {
        let ledger_ms = self.term.clock.ledger_ms(now_ms);
        if !self.may_recovery_time_out(ledger_ms) {
            return;
        }
        let timeout = Command::ConfirmNode(ConfirmNode {
            node: UNKNOWN_NODES,
            word: Word::Timeout,
            live: Vec::new(),
        });
        // Ignore the result. If the proposal fails, it is repeated a second later.
        let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
        self.propose_with_reason(
            timeout,
            None,
            "not all nodes reported their pods in time",
            reply,
        );
    }
}
