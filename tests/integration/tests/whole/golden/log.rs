//! The golden log: one line per entry: its bytes, how many commands it does and how many are
//! refused, then the revision, the chain and the ledger's digest after it. An empty line begins another cluster's log.

use super::{hex, releases_with};
use berth_domain::id::{ClusterId, Revision};
use berth_raft::state_machine::StateMachine;
use berthd_replica::history::Progress;
use berthd_replica::machine::LedgerMachine;
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// The id of the cluster that wrote the logs.
const CLUSTER: &str = "golden";
const FILE: &str = "log.txt";

fn read(folder: &Path) -> String {
    fs::read_to_string(folder.join(FILE)).expect("the release has a log")
}

fn machine() -> LedgerMachine {
    let cluster = ClusterId::new(CLUSTER).expect("a cluster");
    LedgerMachine::new(cluster, Arc::new(Progress::new(Revision(0))))
}

/// Applies an entry, and says what came of it.
fn line(machine: &mut LedgerMachine, index: u64, entry: &[u8]) -> String {
    let effect = machine.apply(index, entry).expect("it is applied");
    let refused = effect
        .answers
        .iter()
        .filter(|answer| answer.result.is_err())
        .count();
    let (revision, chain) = (machine.ledger().revision(), machine.ledger().chain());
    let digest = hex(&machine.digest());
    let done = effect.answers.len() - refused;
    format!(
        "{} {done} {refused} {revision} {} {digest}",
        hex(entry),
        hex(&chain.0)
    )
}

pub fn bytes(hex: &str) -> Vec<u8> {
    let digits = |at: usize| hex.get(at..at + 2).expect("two digits");
    let byte = |at| u8::from_str_radix(digits(at), 16).expect("a hexadecimal number");
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// The first line that comes to something else, counted from 1.
fn differs(log: &str) -> Option<usize> {
    let mut machine = machine();
    let mut numbered = (1..).zip(log.lines());
    let differing = numbered.find(|(index, golden)| {
        if golden.is_empty() {
            machine = self::machine();
            return false;
        }
        let entry = bytes(golden.split(' ').next().expect("an entry"));
        line(&mut machine, *index, &entry) != *golden
    });
    differing.map(|(index, _)| index as usize)
}

/// Promise: every release's log is applied to the same revisions, chain and digests, entry by entry.
#[test]
fn the_log_of_every_release_comes_to_the_same() {
    for release in releases_with(FILE) {
        let log = read(&release);
        assert!(log.lines().count() > 8, "{}", release.display());
        assert_eq!(differs(&log), None, "{}", release.display());
    }
}

/// Promise: the control: one address that is another in one entry is noticed at that entry.
#[test]
fn another_entry_comes_to_something_else() {
    let log = read(&releases_with(FILE)[0]);
    // Addresses are bytes in it.
    let (was, is) = (hex(&[10, 1, 0, 5]), hex(&[10, 1, 0, 4]));
    let line = log.lines().position(|line| line.contains(&was));
    let line = line.expect("the address is in the log") + 1;
    assert_eq!(differs(&log.replacen(&was, &is, 1)), Some(line));
}
