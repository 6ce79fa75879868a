use super::*;
use crate::guard::encode;
use berth_domain::command::{Command, Header, Proposal, Recover, SetClusterVersion};
use berth_domain::id::{ClusterId, Principal};
use berth_domain::version::V8;
use berthd_replica::samples::register_node;
use berthd_replica::versions::server_proposal;

fn after(ledger: &Ledger, command: Command, wall_time_ms: u64) -> Ledger {
    after_proposal(ledger, server_proposal("", command), wall_time_ms)
}

fn after_proposal(ledger: &Ledger, proposal: Proposal, wall_time_ms: u64) -> Ledger {
    let mut ledger = ledger.clone();
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms,
    };
    let applied = ledger.apply(&header, vec![proposal]);
    assert!(applied.answers[0].result.is_ok(), "{applied:?}");
    ledger
}

fn installed(id: &str, minute: u64) -> Ledger {
    let empty = Ledger::new(ClusterId::new(id).expect("an id"));
    let begin = Command::SetClusterVersion(SetClusterVersion { to: V8 });
    after(&empty, begin, minute * 60_000)
}

fn recovered(ledger: &Ledger, kind: RecoveryKind, id: &str, minute: u64) -> Ledger {
    let recover = Recover {
        cluster: ClusterId::new(id).expect("an id"),
        kind,
        revision_jump: JUMP_MIN,
        unknown_nodes: false,
    };
    after(ledger, Command::Recover(recover), minute * 60_000)
}

/// Promise: a restore replaces its source and earlier restores, also with a slow clock, until one of them is reinstated. It replaces
/// neither an unknown cluster nor a new installation under the old id.
#[test]
fn only_a_recovery_replaces_a_cluster() {
    let old = installed("old", 10);
    let first = recovered(&old, RecoveryKind::Forced, "first", 20);
    let second = recovered(&old, RecoveryKind::Restored, "second", 30);
    let reinstated = recovered(&old, RecoveryKind::Reinstated, "old", 40);
    let refuses = |served: &Ledger, met: &Ledger| {
        let node = NodeName::new("n1").expect("a name");
        is_replaced(met, &node, &encode(&served.position()))
    };
    assert!(refuses(&first, &old));
    assert!(refuses(&second, &first));
    assert!(refuses(&reinstated, &second));
    assert!(refuses(
        &recovered(&old, RecoveryKind::Restored, "slow", 1),
        &old
    ));
    assert!(refuses(
        &first,
        &recovered(&old, RecoveryKind::RolledBack, "old", 50)
    ));
    assert!(refuses(
        &recovered(&first, RecoveryKind::RolledBack, "first", 50),
        &old
    ));
    assert!(!refuses(&old, &first));
    assert!(!refuses(&second, &reinstated));
    assert!(!refuses(&first, &installed("unknown", 5)));
    assert!(!refuses(&first, &installed("old", 25)));
}

/// Promise: a disk that returns after a rebuild serves no node of the new cluster, whether it knows that node or not, and even if its own
/// rebuild was unfinished. Negative control: a person's unfinished restore does get the nodes.
#[test]
fn a_returning_disk_is_refused() {
    let old = after(&installed("old", 10), register_node("n1", 0).command, 0);
    let rebuilt = |id: &str, ordered_by: &str, minute: u64| {
        let recover = Recover {
            cluster: ClusterId::new(id).expect("an id"),
            kind: RecoveryKind::Restored,
            revision_jump: JUMP_MIN,
            unknown_nodes: true,
        };
        let mut order = server_proposal("", Command::Recover(recover));
        order.principal = Principal::new(ordered_by).expect("a name");
        after_proposal(&old, order, minute * 60_000)
    };
    let seen = encode(&rebuilt("second", OPERATOR, 30).position());
    for node in ["n1", "joined-later"] {
        let node = NodeName::new(node).expect("a name");
        assert!(is_replaced(&old, &node, &seen));
        assert!(is_replaced(&rebuilt("first", OPERATOR, 20), &node, &seen));
        assert!(!is_replaced(&rebuilt("first", "alice", 20), &node, &seen));
    }
}

/// Promise: a newer revision, another hash and another installation each show a loss, and one recovery accounts for it.
#[test]
fn a_loss_is_found_once() {
    let ledger = installed("one", 10);
    let own = encode(&ledger.position());
    assert_eq!(compare(&ledger, &own, false), Verdict::Current);
    assert_eq!(compare(&ledger, &own, true), Verdict::NewLoss);
    let streamed = LedgerPosition {
        streamed_revision: 2,
        ..own.clone()
    };
    assert_eq!(compare(&ledger, &streamed, false), Verdict::NewLoss);
    let later = recovered(&ledger, RecoveryKind::RolledBack, "one", 20);
    for seen in [
        LedgerPosition { revision: 2, ..own },
        encode(&installed("one", 5).position()),
    ] {
        assert_eq!(compare(&ledger, &seen, false), Verdict::NewLoss);
        assert_eq!(compare(&later, &seen, false), Verdict::KnownLoss);
    }
    assert!(jump(Revision(1), Revision(u64::MAX), 0) < 1 << 50);
}

/// Promise: an empty, foreign, rolled-back or restored ledger does not overwrite a newer copy. One that was rebuilt with it does.
#[test]
fn only_a_ledger_with_all_of_the_copy_replaces_it() {
    let older = installed("one", 10);
    let grown = |ledger: &Ledger| after(ledger, register_node("n1", 0).command, 0);
    let newer = grown(&older);
    let copy = encode(&newer.position());
    let restored = |ledger| recovered(ledger, RecoveryKind::Restored, "two", 20);
    assert!(includes(&newer, &copy, false));
    assert!(includes(&restored(&newer), &copy, false));

    assert!(!includes(
        &Ledger::new(older.cluster().clone()),
        &copy,
        false
    ));
    assert!(!includes(&grown(&installed("one", 11)), &copy, false));
    assert!(!includes(&grown(&installed("other", 10)), &copy, false));
    assert!(!includes(&older, &copy, false));
    assert!(!includes(&newer, &copy, true), "it has forked");
    assert!(!includes(&restored(&older), &copy, false));

    let mut rebuilt = Ledger::from_copy(newer.copy()).expect("a ledger");
    let recover = Command::Recover(Recover {
        cluster: ClusterId::new("two").expect("an id"),
        kind: RecoveryKind::Restored,
        revision_jump: JUMP_MIN,
        unknown_nodes: false,
    });
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms: 0,
    };
    let applied = rebuilt.apply(&header, vec![server_proposal("", recover)]);
    rebuilt.rebase(&older, &applied.groups[0]);
    assert!(includes(&rebuilt, &copy, true));
    assert!(
        !includes(&newer, &encode(&rebuilt.position()), false),
        "it was replaced"
    );
}
