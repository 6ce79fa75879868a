//! Processes that are killed, stopped, or must end by themselves.

use crate::ground::{Cut, Disturbed};
use crate::run::Run;
use berth_testkit::polling::PATIENCE;
use berth_testkit::random::Random;
use rustix::process::Signal;
use std::thread;
use std::time::Duration;

pub(super) fn kill(run: &mut Run, victims: &[usize]) -> Duration {
    for victim in victims {
        run.ground.member(*victim).signal(Signal::KILL);
    }
    // Of fewer than half of the members nobody waits for the restart.
    let served = (victims.len() == 1).then(|| run.await_service());
    for victim in victims {
        let member = run.ground.member(*victim);
        member.kill();
        member.start(&[]);
    }
    served.unwrap_or_else(|| run.await_service())
}

/// A deaf member is stopped as a whole machine is: what its peers sent meanwhile is lost, and reaches it only when they
/// send it again, after its own clients' questions.
pub(super) fn pause(run: &mut Run, victim: usize, is_deaf: bool, random: &mut Random) -> Duration {
    let member = run.ground.member(victim);
    let deaf = is_deaf.then(|| Disturbed::cut(member, &Cut::Peers));
    member.signal(Signal::STOP);
    let served = run.await_service();
    thread::sleep(Duration::from_millis(random.below(1_000)));
    run.ground.member(victim).signal(Signal::CONT);
    if deaf.is_some() {
        thread::sleep(SENT_AGAIN_AFTER);
    }
    served
}

/// TCP's own pause before it sends again, about.
const SENT_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Nothing retries a sync: the process ends, and what it had acknowledged is there when it comes back.
pub(super) fn fail_syncs(run: &mut Run, victim: usize) -> Duration {
    let failing = Disturbed::syncs(run.ground.member(victim), "error=EIO");
    let ended = run.ground.member(victim).ended_within(PATIENCE);
    drop(failing);
    let ended = ended.unwrap_or_else(|| panic!("member {victim} goes on with a disk that fails"));
    assert!(!ended.success(), "it says nothing of its disk: {ended}");
    let served = run.await_service();
    run.ground.member(victim).start(&[]);
    served
}
