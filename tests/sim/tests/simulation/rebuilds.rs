//! The cluster is rebuilt from Kubernetes' copy of the claims and settings, while its pods run on.

use crate::judge::{finds, holds};
use crate::plans::{ADDRESSES, small, start_all};
use crate::restores::{recover, with_a_static_pod};
use berth_domain::command::{Command, ConfirmNode, Word};
use berth_domain::planted::Planted as Ledger;
use berth_sim::plan::{Comeback, Plan};
use berth_sim::planted::Bug;
use berth_sim::script::{Script, Went};
use berthd_replica::planted::Planted as Server;

const SOURCES: [Comeback; 2] = [Comeback::Rebuilt, Comeback::RebuiltFromNothing];

fn plan() -> Plan {
    Plan {
        moment_ms: 200,
        ..small()
    }
}

/// The rebuilt cluster gives its addresses to machine 0. Then only machine 1 meets the old majority, in whose ledger they are free.
fn meet_the_old_majority(script: &mut Script, rebuilds: &[Comeback]) -> Went {
    let backup = script.backup()?;
    script.start(0, 0)?;
    let old = script.backup()?;
    for source in rebuilds {
        script.lose_servers(backup.clone(), *source)?;
        script.until_ledger("the reports", |ledger| !ledger.is_recovering())?;
    }
    start_all(script, 1..ADDRESSES - 1, 0)?;
    let rebuilt = script.backup()?;
    script.reaches_only(0, None);
    script.lose_servers(old, Comeback::OldMajority)?;
    script.schedule(ADDRESSES, 1);
    script.wait(40)?;
    // A cluster that takes itself for rolled back serves once an administrator has given up on
    // machine 0.
    if script.ledger().is_recovering() {
        let waiting = script.ledger().recovery().map(|row| row.waiting.clone());
        for node in waiting.unwrap_or_default() {
            script.propose(Command::ConfirmNode(ConfirmNode {
                node,
                word: Word::Admin,
                live: Vec::new(),
            }));
        }
        script.live(ADDRESSES)?;
    }
    assert!(
        !script.is_live(ADDRESSES),
        "the old cluster has served a machine"
    );
    script.reconnect();
    script.restore(rebuilt)
}

/// Promise (A1): an old majority that has survived a rebuild gives no machine an address.
#[test]
fn a_surviving_majority_is_refused() {
    for source in SOURCES {
        let bug = Bug::Server(Server::PositionIgnored);
        finds(plan(), bug, "A1", |script| {
            meet_the_old_majority(script, &[source])
        });
    }
}

/// Promise (A1): the first cluster is still refused after a second rebuild, when only the copy remembers it.
#[test]
fn the_copy_keeps_the_lineage() {
    let bug = Bug::Ledger(Ledger::LineageForgotten);
    // Once the old cluster serves, machine 1 also loses its routes to the pods of machine 0.
    finds(plan(), bug, "A1 or N1", |script| {
        meet_the_old_majority(script, &[Comeback::RebuiltFromNothing; 2])
    });
}

/// Promise (A1): a cluster that knows no pod assigns nothing before every node has reported.
#[test]
fn a_rebuilt_cluster_waits_for_its_nodes() {
    let bug = Bug::Ledger(Ledger::GrantsAfterRestore);
    finds(small(), bug, "A1", |script| {
        let backup = script.backup()?;
        script.start(0, 0)?;
        script.reaches_only(0, None);
        script.lose_servers(backup, Comeback::RebuiltFromNothing)?;
        script.schedule(1, 1);
        script.wait(80)?;
        assert!(!script.is_live(1), "machine 0 has not reported");
        recover(script)
    });
}

/// Promise (A3, E5, E7): a claim without a pod keeps its address, and the ordinary pod on its ENI keeps its own.
/// The negative control is `restores::a_younger_eni_is_adopted`.
#[test]
fn a_claim_shares_its_eni_with_a_pod_that_the_copy_lacks() {
    holds(&with_a_static_pod(), |script| {
        let backup = script.backup()?;
        start_all(script, 0..2, 0)?;
        let (_, addresses) = script.live(0)?;
        script.remove(0)?;
        script.lose_servers(backup, Comeback::RebuiltFromNothing)?;
        assert_eq!(script.start(0, 1)?.1, addresses);
        Ok(())
    });
}
