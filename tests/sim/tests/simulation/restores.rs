//! All members are lost, and the backup lacks pods that still run.

use crate::addresses::in_cloud;
use crate::judge::{finds, holds};
use crate::plans::{ADDRESSES, small, start_all, with_sessions};
use berth_domain::command::{Command, CreateClaim};
use berth_domain::planted::Planted as Ledger;
use berth_domain::row::{AddressState, Policy};
use berth_sim::plan::{Comeback, Plan};
use berth_sim::planted::Bug;
use berth_sim::script::{Script, Went};
use berthd_replica::planted::Planted as Server;

/// Until the recovery has closed, and the nodes' routes have been judged.
pub fn recover(script: &mut Script) -> Went {
    script.reconnect();
    script.until_ledger("the recovery's end", |ledger| !ledger.is_recovering())?;
    script.wait(40)
}

/// Promise (A1): a restored cluster assigns nothing before every node has reported.
#[test]
fn a_restored_cluster_waits_for_its_nodes() {
    let bug = Bug::Ledger(Ledger::GrantsAfterRestore);
    finds(small(), bug, "A1", |script| {
        let backup = script.backup()?;
        script.start(0, 0)?;
        script.reaches_only(0, None);
        script.restore(backup)?;
        script.wait(40)?;
        script.schedule(1, 1);
        script.wait(40)?;
        assert!(!script.is_live(1), "machine 0 has not reported");
        recover(script)
    });
}

/// Promise (N1): a pod whose address the backup has on another node is routed and adopted.
#[test]
fn an_address_that_changed_nodes_is_adopted() {
    let bug = Bug::Ledger(Ledger::StraysForgotten);
    finds(small(), bug, "N1", |script| {
        start_all(script, 0..ADDRESSES, 0)?;
        let backup = script.backup()?;
        script.remove(0)?;
        script.start(ADDRESSES, 1)?;
        script.reaches_only(0, None);
        script.restore(backup)?;
        script.until_ledger("a stray", |ledger| ledger.strays().next().is_some())?;
        recover(script)
    });
}

/// Promise (A1): an agent reports its pods although a foreign container runs beside them, as on machine 0.
#[test]
fn pods_beside_a_foreign_container_are_reported() {
    let bug = Bug::Report;
    finds(small(), bug, "A1", |script| {
        let backup = script.backup()?;
        script.start(0, 0)?;
        script.restore(backup)?;
        recover(script)?;
        start_all(script, 1..ADDRESSES, 1)
    });
}

/// Promise (A1, N1): servers whose disks were rolled back recover without a person, and keep the younger pod's address and routes.
#[test]
fn a_rolled_back_ledger_is_outvoted() {
    let bug = Bug::Server(Server::PositionIgnored);
    finds(with_sessions(small()), bug, "A1 or N1", |script| {
        let disks = script.backup()?;
        script.start(0, 0)?;
        script.lose_servers(disks, Comeback::RolledBack)?;
        start_all(script, 1..ADDRESSES, 1)
    });
}

/// Promise (A1, N1): so do servers that are installed anew under the same id.
#[test]
fn an_empty_ledger_is_outvoted() {
    let bug = Bug::Server(Server::PositionIgnored);
    finds(small(), bug, "A1 or N1", |script| {
        script.start(0, 0)?;
        let disks = script.backup()?;
        script.lose_servers(disks, Comeback::Empty)?;
        start_all(script, 1..ADDRESSES, 1)
    });
}

/// Promise (A1): a cluster that a recovery has replaced gives no machine an address, until it is reinstated and knows their pods.
#[test]
fn an_old_majority_is_refused() {
    let bug = Bug::Server(Server::PositionIgnored);
    finds(small(), bug, "A1", |script| {
        let old = script.backup()?;
        script.restore(old.clone())?;
        recover(script)?;
        script.start(0, 0)?;
        script.lose_servers(old, Comeback::OldMajority)?;
        script.schedule(1, 1);
        script.wait(80)?;
        assert!(!script.is_live(1), "the old cluster has served a machine");
        script.reinstate();
        script.live(1).map(drop)
    });
}

/// Two machines with agents, on ENIs. Pod 0 is static.
pub fn with_a_static_pod() -> Plan {
    let mut plan = in_cloud();
    plan.sessions = with_sessions(small()).sessions;
    plan.fleet.nodes = 2;
    plan.fleet.static_pods = 1;
    plan
}

/// The static pod starts after the backup. It ends before its ENI is adopted, and is to start on the other machine.
fn lose_its_eni(script: &mut Script, comeback: Comeback) -> Went {
    let backup = script.backup()?;
    let (_, addresses) = script.start(0, 0)?;
    script.lose_servers(backup, comeback)?;
    script.until_ledger("the claim", |ledger| {
        ledger.claim_with(addresses[0]).is_some()
    })?;
    recover(script)?;
    script.remove(0)?;
    script.schedule(0, 1);
    Ok(())
}

/// Promise (E6, E7): an ENI that is newer than the backup is adopted, so its static pod starts again.
#[test]
fn a_younger_eni_is_adopted() {
    let bug = Bug::Ledger(Ledger::EnisDisowned);
    finds(with_a_static_pod(), bug, "E6 or E7", |script| {
        lose_its_eni(script, Comeback::Restored)
    });
}

/// Promise (E7): so it is by a ledger that was rolled back or is empty. The test above is the negative control.
#[test]
fn a_younger_eni_is_adopted_without_a_restore() {
    for comeback in [Comeback::RolledBack, Comeback::Empty] {
        holds(&with_a_static_pod(), |script| {
            lose_its_eni(script, comeback)
        });
    }
}

/// Promise (E5, E7): so are addresses that came onto a known ENI after the backup.
#[test]
fn a_younger_address_is_adopted() {
    holds(&with_a_static_pod(), |script| {
        script.start(1, 0)?;
        let backup = script.backup()?;
        start_all(script, 2..4, 0)?;
        script.start(0, 0)?;
        script.restore(backup)?;
        recover(script)?;
        script.remove(0)?;
        script.schedule(0, 1);
        Ok(())
    });
}

/// Promise (E8): the cloud comes to hold a claim that has never had a pod, also after a restore.
#[test]
fn an_unused_claim_is_parked() {
    let bug = Bug::Server(Server::NeverParked);
    finds(with_a_static_pod(), bug, "E8", |script| {
        let vswitch = script.ledger().vswitches().next().expect("furnished").id;
        script.propose(Command::CreateClaim(CreateClaim {
            name: berth_sim::make::claim_name(0),
            vswitch,
            addresses: Vec::new(),
            policy: Policy::Never,
            security_groups: Vec::new(),
        }));
        script.until_ledger("the claim", |ledger| ledger.claims().next().is_some())?;
        let backup = script.backup()?;
        script.restore(backup)?;
        recover(script)
    });
}

/// Promise (E9): no pod gets an address that has left its ENI since the backup.
#[test]
fn an_old_row_waits_for_the_audit() {
    let bug = Bug::Ledger(Ledger::OldRowsTrusted);
    let mut plan = with_a_static_pod();
    // The ADD comes before the audit's answers.
    plan.cloud.as_mut().expect("a cloud").answer_moments = 30;
    finds(plan, bug, "E9", |script| {
        script.start(0, 0)?;
        script.remove(0)?;
        script.wait(30)?;
        let backup = script.backup()?;
        script.start(0, 1)?;
        script.remove(0)?;
        script.restore(backup)?;
        script.schedule(0, 0);
        recover(script)
    });
}

/// Promise (E10): the address of a claim that the backup lacks is withheld, also after a rebuild from the copy, until a claim names it.
/// The control is `a_rebuilt_ledger_adopts_what_is_left` of the allocator.
#[test]
fn a_lost_claim_can_be_made_again() {
    let park = |script: &mut Script, pod: u8| {
        let address = [10, 9, 0, 100 + pod].into();
        let vswitch = script.ledger().vswitches().next().expect("furnished").id;
        script.request(
            &format!("at-{}", script.ledger().revision()),
            Command::CreateClaim(CreateClaim {
                name: berth_sim::make::claim_name(pod.into()),
                vswitch,
                addresses: vec![address],
                policy: Policy::Never,
                security_groups: Vec::new(),
            }),
        );
        script.until_ledger("the parked claim", |ledger| {
            matches!(
                ledger.address_state(address),
                Some(AddressState::Held { on: Some(_), .. })
            )
        })
    };
    holds(&with_a_static_pod(), |script| {
        park(script, 0)?;
        let backup = script.backup()?;
        park(script, 1)?;
        park(script, 2)?;
        for comeback in [Comeback::Restored, Comeback::RebuiltFromNothing] {
            script.lose_servers(backup.clone(), comeback)?;
            script.until_ledger("the take-over", |ledger| {
                ledger.has_taken_over() && !ledger.is_recovering()
            })?;
            script.wait(40)?;
            let state = script.ledger().address_state([10, 9, 0, 101].into());
            assert_eq!(state, Some(AddressState::Foreign));
        }
        park(script, 1)
    });
}
