//! Data directories that are emptied, or set back to an old copy.

use crate::ground::Member;
use crate::run::Run;
use berth_testkit::polling::{PATIENCE, wait_for};
use berth_testkit::process::Signal;
use berth_testkit::shell::run as shell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

/// So many allocations are made between the copy and its return.
const MISSED: usize = 10;

/// Kills a member and removes all its data.
pub fn wipe(member: &mut Member) {
    member.kill();
    fs::remove_dir_all(member.data()).expect("its data is ours");
}

/// Starts a member that the cluster refuses as it is, as a new one.
pub fn rejoin(member: &mut Member) {
    member.start(&["--rejoin"]);
}

/// Copies the data of a running member at one moment, as a snapshot of its volume would.
pub fn copy_data(member: &Member) -> PathBuf {
    let copy = member.data().with_extension("copy");
    member.signal(Signal::STOP);
    shell(
        "cp",
        &[
            "-a",
            &member.data().to_string_lossy(),
            &copy.to_string_lossy(),
        ],
    );
    member.signal(Signal::CONT);
    copy
}

/// Kills a member, and starts it on the copy.
pub fn roll_back(member: &mut Member, copy: &Path) {
    wipe(member);
    fs::rename(copy, member.data()).expect("the copy is ours");
    member.start(&[]);
}

/// The member must have ended with an error, and its log must have these words.
#[track_caller]
pub fn assert_refused(member: &Member, ended: Option<ExitStatus>, words: &str) {
    let said = member.said();
    assert!(
        ended.is_some_and(|status| !status.success()),
        "the member was not refused:\n{said}"
    );
    assert!(said.contains(words), "it does not say {words:?}:\n{said}");
}

pub(super) fn wipe_and_rejoin(run: &mut Run, victim: usize) -> Duration {
    wipe(run.ground.member(victim));
    let served = run.await_service();
    // As if it were to be begun once more: the others know its id with another store.
    let member = run.ground.member(victim);
    member.start(&["--bootstrap"]);
    let ended = member.ended_within(PATIENCE);
    assert_refused(member, ended, "--rejoin");
    rejoin(member);
    served
}

/// Only the leader of the term knows what the member has acknowledged. After an election, it need not be refused.
pub(super) fn roll_back_and_rejoin(run: &mut Run, victim: usize) -> Duration {
    let copy = copy_data(run.ground.member(victim));
    let served = run.await_service();
    let term = run.ground.until("a leader", || run.ground.leader()).1.term;
    run.await_allocations(MISSED);
    run.ground.await_whole();
    roll_back(run.ground.member(victim), &copy);
    let mut ended = None;
    wait_for("the end of the rolled-back member, or an election", || {
        ended = run.ground.member(victim).ended_within(Duration::ZERO);
        ended.is_some()
            || run
                .ground
                .leader()
                .is_some_and(|(_, view)| view.term > term)
    });
    let member = run.ground.member(victim);
    if ended.is_some() {
        assert_refused(member, ended, "rolled back");
    }
    member.kill();
    rejoin(member);
    served
}
