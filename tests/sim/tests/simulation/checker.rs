//! Tests the checker of the consensus rules, without a simulation.

use berth_raft::replica::EntryMark;
use berth_sim::world::checker::Checker;
use std::collections::BTreeMap;

/// Promise: a leader that lacks what was committed before its term is found (the control); one that is told late of its
/// votes may lack what a later leader has committed meanwhile.
#[test]
fn a_leader_has_what_was_committed_before_it() {
    let old = EntryMark {
        index: 7,
        term: 3,
        crc: 0,
    };
    let mut checker = Checker::default();
    let quorum_is_unknown = checker.committed((old, 5), &BTreeMap::new());
    assert!(quorum_is_unknown.is_err());
    assert!(checker.leader_complete(4, 0, &[]).is_ok());
    assert!(checker.leader_complete(6, 0, &[]).is_err());
    assert!(checker.leader_complete(6, 0, &[old]).is_ok());
    assert!(checker.leader_complete(6, 7, &[]).is_ok());
}
