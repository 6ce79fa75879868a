//! When an address may go to a pod, and when it must.

use crate::judge::finds;
use crate::plans::{ADDRESSES, ALONE, quiet, small, start_all, with_sessions};
use berth_cloud_sim::FaultPlan;
use berth_domain::planted::Planted as Ledger;
use berth_domain::row::AddressState;
use berth_sim::plan::{Cloud, Plan, ROOM};
use berth_sim::planted::Bug;
use berthd_replica::planted::Planted as Server;

/// One machine, whose ENIs hold six addresses each.
pub fn in_cloud() -> Plan {
    let mut plan = quiet(1);
    plan.moment_ms = 100;
    plan.fleet.nodes = 1;
    plan.cloud = Some(Cloud {
        room: ROOM,
        answer_moments: 0,
        delay_moments_max: 0,
        late_per_mille: 0,
        late_moments_max: 0,
        attach_ms: 3_000,
        stale_ms: 0,
        faults: FaultPlan::default(),
    });
    plan
}

/// Promise (A11): a released address cools, even if a pod waits for it.
#[test]
fn the_last_address_cools() {
    let bug = Bug::Ledger(Ledger::CoolingIgnored);
    finds(small(), bug, "A11", |script| {
        start_all(script, 0..ADDRESSES, 0)?;
        script.remove(0)?;
        script.start(ADDRESSES, 0).map(drop)
    });
}

/// Promise (A13): a `delete` claim ends if an agent's DEL comes before the pod's deletion.
#[test]
fn a_claim_ends_with_its_pod() {
    let mut plan = with_sessions(quiet(1));
    // The third has the policy `delete`.
    plan.fleet.static_pods = 3;
    // The wait for a leak to end is counted in elections.
    plan.replicas.options.election_ticks = 4;
    finds(plan, Bug::Ledger(Ledger::HolderInferred), "A13", |script| {
        let (sandbox, _) = script.start(2, 0)?;
        script.terminate(sandbox);
        Ok(())
    });
}

/// Promise (A8): an ADD that its DEL has overtaken binds nothing.
#[test]
fn an_add_after_its_del_binds_nothing() {
    let mut plan = quiet(1);
    // Otherwise the facts would stop the ADD of a deleted pod first.
    plan.lag.has_facts = false;
    let bug = Bug::Ledger(Ledger::TombstonesIgnored);
    finds(plan, bug, "A8", |script| {
        script.hold_add(0, 0)?;
        script.delete(0);
        script.wait(20)?;
        script.deliver_held();
        script.wait(20)
    });
}

/// Promise (A1): an ADD of an earlier boot has no effect once a newer boot has spoken.
#[test]
fn an_add_of_an_earlier_boot_ends_nothing() {
    let mut plan = quiet(1);
    plan.fleet.static_pods = 1;
    let bug = Bug::Server(Server::OldBootsHeard);
    finds(plan, bug, "A1", |script| {
        script.start(1, 0)?;
        script.hold_add(0, 0)?;
        script.reboot(0);
        script.live(0)?;
        script.deliver_held();
        script.wait(200)
    });
}

/// Promise (H3): addresses that expire together do so in the same order on every member.
#[test]
fn expiry_has_one_order() {
    let bug = Bug::Ledger(Ledger::ExpiryUnordered);
    finds(quiet(3), bug, "H3", |script| {
        // So many that three hash maps do not agree by chance.
        let pods = 0..16;
        start_all(script, pods.clone(), 0)?;
        pods.for_each(|pod| script.delete(pod));
        script.wait(200)
    });
}

/// Promise (R11): an address whose bind the journal refused goes to a later ADD.
#[test]
fn a_full_journal_loses_no_address() {
    let mut plan = small();
    plan.limits.journal.entries = 1;
    plan.limits.journal.queue = 1;
    let bug = Bug::Server(Server::PromiseKept);
    finds(plan, bug, "R11", |script| {
        start_all(script, 0..ADDRESSES, 0)
    });
}

/// Promise (E4): a pod gets an address of a new ENI only when that is attached.
#[test]
fn a_new_eni_is_attached_first() {
    let bug = Bug::Ledger(Ledger::GrantedBeforeAttached);
    // If the pod runs before the next comparison with the cloud, E9 sees the same fault first.
    finds(in_cloud(), bug, "E4 or E9", |script| {
        script.start(0, 0).map(drop)
    });
}

/// Promise (R11): a node whose ENI is full of cooling addresses gets another one.
#[test]
fn cooling_addresses_take_room_on_their_eni() {
    let mut plan = in_cloud();
    plan.fleet.cooling_ms = 3_600_000;
    let bug = Bug::Server(Server::RestsUnheard);
    finds(plan, bug, "R11", |script| {
        start_all(script, 0..6, 0)?;
        (1..6).try_for_each(|pod| script.remove(pod))?;
        start_all(script, 6..16, 0)
    });
}

/// Promise (N2): a released address loses its rights, also under a leader that has never heard an operator.
#[test]
fn a_released_address_loses_its_rights() {
    let mut plan = small();
    // Makes the runtimes pass annotations, so that ADDs need no operator.
    plan.fleet.operator_outage = Some(0..0);
    let bug = Bug::Server(Server::ReleasedKeepsRights);
    finds(plan, bug, "N2", |script| {
        // Pod 0 is a database, pod 1 its client, and pod 6 a stranger.
        start_all(script, 0..ADDRESSES, 0)?;
        script.wait(40)?;
        script.stop_operator();
        script.restart(ALONE)?;
        script.remove(1)?;
        script.start(6, 1)?;
        script.wait(40)
    });
}

/// Promise (N4): a new leader keeps a foreign container's address withheld until it has heard that node.
#[test]
fn a_new_leader_keeps_an_address_withheld() {
    let mut plan = with_sessions(small());
    plan.has_foreign_container = true;
    let bug = Bug::Server(Server::WithheldForgotten);
    finds(plan, bug, "N4", |script| {
        let foreign = [198, 51, 100, 6].into();
        script.until_ledger("a withheld address", |ledger| {
            ledger.address_state(foreign) == Some(AddressState::Foreign)
        })?;
        start_all(script, 1..ADDRESSES, 1)?;
        script.reaches_only(0, None);
        script.restart(ALONE)?;
        // Each wait covers two rounds of the audit.
        script.wait(100)?;
        script.schedule(0, 1);
        script.wait(100)?;
        script.delete(0);
        Ok(())
    });
}
