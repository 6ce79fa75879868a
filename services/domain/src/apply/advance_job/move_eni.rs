//! An ENI changes its node with a claim's addresses on it. Forward only: what leaves its node comes to the next one, or stays on nothing and is its
//! claim's there. Whoever wants it next asks for it again.

use super::work::Working;
use crate::apply::begin_job::origin;
use crate::command::Report;
use crate::row::{Cause, EniState, NO_NODE, Step};

pub(super) fn advance<'a>(mut working: Working<'a>, report: &Report) -> Option<Working<'a>> {
    match (working.job.step, report) {
        (Step::Detach, Report::Accepted) => working.go(Step::AwaitDetached),
        (Step::Detach | Step::AwaitDetached, Report::Detached) => detached(&mut working),
        (Step::Detach | Step::AwaitDetached, Report::Refused { cause, .. }) => {
            working.again(Step::Detach, *cause);
        }
        (Step::Attach, Report::Accepted) => working.go(Step::AwaitAttached),
        (Step::Attach | Step::AwaitAttached, Report::Attached | Report::AttachedToTrunk { .. }) => {
            working.eni.vlan = report.vlan();
            rest(&mut working, EniState::InUse);
        }
        (Step::Attach | Step::AwaitAttached, Report::Refused { cause, .. }) => {
            give_up(&mut working, *cause);
        }
        _ => return None,
    }
    Some(working)
}

/// The proof that nobody answers at its addresses any more.
fn detached(working: &mut Working) {
    working.remember_late_detach();
    working.job.from = None;
    if working.is_threatened() {
        working.eni.node = NO_NODE;
    }
    match working.eni.node == NO_NODE {
        true => stay(working),
        false => working.go(Step::Attach),
    }
}

/// The cloud does not let it onto that node. What may be there, or half there, leaves it again.
fn give_up(working: &mut Working, cause: Cause) {
    let (step, node) = (working.job.step, working.eni.node);
    working.eni.node = NO_NODE;
    if step == Step::Attach && cause != Cause::WrongState {
        return stay(working);
    }
    working.withdraw();
    working.job.node = NO_NODE;
    working.job.from = match step {
        Step::AwaitAttached => working.node(node).map(|node| origin(node)),
        // It is on something, and not by this call: a look says on what.
        _ => None,
    };
    working.go(Step::Detach);
    working.trouble(cause);
}

/// On nothing, as long as there is a claim to keep it for.
fn stay(working: &mut Working) {
    if working.is_for_a_claim() || working.job.only_detaches() {
        return rest(working, EniState::Kept);
    }
    working.eni.state = EniState::Leaving;
    working.job.node = NO_NODE;
    working.withdraw();
    working.go(Step::Delete);
}

/// It is where it stays for now.
fn rest(working: &mut Working, state: EniState) {
    working.eni.state = state;
    let addresses = working.job.addresses.clone();
    working.idle(&addresses);
    working.end();
}
