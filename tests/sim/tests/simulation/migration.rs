//! Live migrations, moment by moment: the shipped replicas, ledger and actors, and a KubeVirt that does what the script says. Each
//! safeguard is taken out once, and the oracle must notice.

use crate::judge::{GROUND, finds, holds};
use crate::plans::{quiet, with_sessions};
use berth_domain::Ledger;
use berth_domain::planted::Planted as OfLedger;
use berth_proto::v1::VmMigrationState;
use berth_sim::plan::Plan;
use berth_sim::planted::Bug;
use berth_sim::script::{Script, Went};
use berth_sim::world::Violation;
use berth_testkit_core::repetitions;
use berthd_replica::planted::Planted as OfServer;

/// Three members, and three machines whose agents fence.
fn plan() -> Plan {
    let mut plan = with_sessions(quiet(3));
    plan.fleet.nodes = 3;
    plan
}

/// KubeVirt makes a pod for the present instance.
fn launch(script: &mut Script, pod: usize, node: usize) {
    let vm = script.vm();
    vm.pods.insert(pod, Some(vm.instance));
    script.schedule(pod, node);
}

/// A new instance, whose pod is not waited for.
fn boot(script: &mut Script, pod: usize, node: usize) {
    let vm = script.vm();
    (vm.instance, vm.node, vm.state, vm.is_migrating) = (vm.instance + 1, node, None, false);
    launch(script, pod, node);
}

/// Until both pods run. As in KubeVirt, the instance names its target only then.
fn begin(script: &mut Script, source: usize, target: usize, node: usize) -> Went {
    let (_, before) = script.live(source)?;
    script.vm().is_migrating = true;
    launch(script, target, node);
    let (_, now) = script.live(target)?;
    if now != before {
        return Err(Violation::new("A3", format!("{before:?} became {now:?}")));
    }
    script.vm().state = Some(VmMigrationState {
        source_pod: format!("pod-{source}"),
        target_pod: format!("pod-{target}"),
        ..VmMigrationState::default()
    });
    is_in(script, source, 2)
}

fn state(script: &mut Script) -> &mut VmMigrationState {
    script.vm().state.as_mut().expect("it has begun")
}

/// Until the address is bound to this pod, and the machine has so many sandboxes.
fn is_in(script: &mut Script, pod: usize, sandboxes: usize) -> Went {
    let name = format!("pod-{pod}");
    let is_so = |ledger: &Ledger| {
        let holder = ledger
            .claims()
            .next()
            .and_then(|claim| ledger.holder(claim.addresses[0]));
        holder.is_some_and(|row| row.pod.name.as_str() == name)
            && ledger.allocations_len() == sandboxes
    };
    script.until_ledger(
        &format!("the address in {name}, with {sandboxes} sandboxes,"),
        is_so,
    )
}

fn succeed(script: &mut Script, source: usize, target: usize, node: usize) -> Went {
    begin(script, source, target, node)?;
    state(script).arrived = true;
    is_in(script, target, 2)?;
    (script.vm().node, script.vm().is_migrating) = (node, false);
    script.delete(source);
    is_in(script, target, 1)
}

fn fail(script: &mut Script, source: usize, target: usize, node: usize, has_arrived: bool) -> Went {
    begin(script, source, target, node)?;
    if has_arrived {
        state(script).arrived = true;
        is_in(script, target, 2)?;
    }
    state(script).failed = true;
    script.vm().is_migrating = false;
    is_in(script, source, 2)?;
    script.delete(target);
    is_in(script, source, 1)
}

/// Success, cancellation, failure after the guest had arrived, a restart, and the machine's deletion.
fn whole_life(script: &mut Script) -> Went {
    boot(script, 0, 0);
    succeed(script, 0, 1, 1)?;
    fail(script, 1, 2, 2, false)?;
    fail(script, 1, 3, 0, true)?;
    succeed(script, 1, 4, 0)?;
    script.delete(4);
    boot(script, 5, 2);
    is_in(script, 5, 1)?;
    script.delete(5);
    script.vm().is_deleted = true;
    script.until_ledger("the claim's end", |ledger| ledger.claims().next().is_none())
}

/// Promise (A1, A3): the address follows the guest, each migration ends with one sandbox, and the claim ends only with the machine.
#[test]
fn the_address_follows_the_guest() {
    finds(
        plan(),
        Bug::Server(OfServer::GuestNotFollowed),
        "R11",
        whole_life,
    );
}

/// Promise: the same while servers crash, messages are lost, late and doubled, and the source of facts dies.
#[test]
fn it_does_so_under_faults() {
    let mut plan = plan();
    plan.sessions = None;
    (
        plan.replicas.crash_per_mille,
        plan.replicas.restart_per_mille,
    ) = (4, 40);
    (plan.replicas.loss_per_mille, plan.lag.facts_die_per_mille) = (30, 4);
    (
        plan.wire.loss_per_mille,
        plan.wire.duplicate_per_mille,
        plan.wire.late_per_mille,
    ) = (60, 100, 50);
    for seed in 1..=repetitions(1, 8) {
        Script::play(&GROUND, &plan, seed, whole_life)
            .unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    }
}

/// Promise (A2): the source's DEL takes nothing from the target, also if it overtakes the news of the guest's arrival.
#[test]
fn the_sources_del_comes_first() {
    finds(
        plan(),
        Bug::Ledger(OfLedger::SourceEndsTarget),
        "A2",
        |script| {
            boot(script, 0, 0);
            begin(script, 0, 1, 1)?;
            script.delete(0);
            is_in(script, 1, 1)
        },
    );
}

/// Promise (A1): a pod that only says that it is the machine's gets nothing, even while a migration is open.
#[test]
fn a_forged_pod_gets_nothing() {
    finds(
        plan(),
        Bug::Server(OfServer::MigrationUnproven),
        "A1",
        |script| {
            boot(script, 0, 0);
            script.live(0)?;
            script.vm().is_migrating = true;
            script.vm().pods.insert(9, None);
            script.schedule(9, 2);
            script.wait(300)?;
            script.delete(9);
            succeed(script, 0, 1, 1)
        },
    );
}

/// Promise: when the node of either sandbox goes down, the other sandbox is left.
#[test]
fn a_lost_node_leaves_one_sandbox() {
    for (lost, left) in [(0, 1), (1, 0)] {
        holds(&plan(), |script| {
            boot(script, 0, 0);
            begin(script, 0, 1, 1)?;
            script.reboot(lost);
            script.delete(lost);
            is_in(script, left, 1)
        });
    }
}

/// Promise (A1): the source's node falls silent, and the machine restarts. The new instance waits for the old target too.
#[test]
fn the_next_instance_waits_for_both_sandboxes() {
    finds(
        plan(),
        Bug::Ledger(OfLedger::StandbyIgnored),
        "A1",
        |script| {
            boot(script, 0, 0);
            begin(script, 0, 1, 1)?;
            script.reaches_only(0, None);
            boot(script, 2, 2);
            script.wait(400)?;
            script.delete(0);
            script.delete(1);
            is_in(script, 2, 1)
        },
    );
}
