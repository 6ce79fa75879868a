//! Every saga, with trouble at every point of it.

use super::world::{Crash, World};
use berth_cloud_sim::{Fault, Scripted, Setup};
use berth_domain::command::Plan;
use berth_domain::row::CALL_LIFE_MS;

/// More changing calls than any saga makes, its way back included.
const CALLS_MAX: u32 = 8;
const FAULTS: [Fault; 7] = [
    Fault::ErrorBefore,
    Fault::ErrorAfter,
    Fault::LostBefore,
    Fault::LostAfter,
    Fault::Throttled,
    Fault::Conflict,
    Fault::Partial,
];
const CHANGING: [&str; 8] = [
    "CreateNetworkInterface",
    "AttachNetworkInterface",
    "AssignPrivateIpAddresses",
    "AssignIpv6Addresses",
    "UnassignPrivateIpAddresses",
    "UnassignIpv6Addresses",
    "DetachNetworkInterface",
    "DeleteNetworkInterface",
];

/// A world in which the saga is about to begin, and the saga's plans: each begins as soon as the ledger lets it.
type Saga = (&'static str, fn(&mut World) -> Vec<Plan>);

const SAGAS: [Saga; 10] = [
    ("create an ENI", |world| vec![world.create(3)]),
    ("assign", |world| {
        with_an_eni(world);
        let eni = world.in_use().expect("attached");
        let addresses = world.free(700, 4);
        vec![Plan::Assign { eni, addresses }]
    }),
    ("unassign", |world| {
        with_an_eni(world);
        let eni = world.in_use().expect("attached");
        assert!(world.bind(eni), "a pod beside it");
        let idle = world.idle(eni);
        let ipv4 = idle.iter().find(|at| at.is_ipv4()).expect("one is left");
        let ipv6 = idle.iter().find(|at| at.is_ipv6()).expect("one is left");
        let addresses = vec![*ipv4, *ipv6];
        vec![Plan::Unassign { eni, addresses }]
    }),
    ("delete an ENI", |world| {
        with_an_eni(world);
        let eni = world.in_use().expect("attached");
        vec![Plan::DeleteEni {
            eni,
            trunk_too: false,
        }]
    }),
    ("move an ENI", |world| {
        let (eni, holder) = world.of_a_static_pod(false);
        vec![Plan::MoveEni { eni, holder }]
    }),
    ("take an ENI from a deleted pod", |world| {
        let (eni, holder) = world.of_a_static_pod(true);
        vec![Plan::MoveEni { eni, holder }]
    }),
    ("keep an ENI", |world| {
        let (eni, _) = world.of_a_static_pod(false);
        vec![Plan::KeepEni { eni }]
    }),
    ("move a member to another trunk", |world| {
        let eni = world.member();
        vec![Plan::MoveEni { eni, holder: None }]
    }),
    ("move a static address to another node's ENI", |world| {
        let shared = world.on_a_shared_eni(false);
        vec![shared.leave(shared.here), shared.come(shared.there)]
    }),
    ("take a static address from a deleted pod", |world| {
        let shared = world.on_a_shared_eni(true);
        let take_over = Plan::TakeOver {
            claim: shared.claim,
            generation: shared.holder.expect("it lives"),
        };
        vec![take_over, shared.come(shared.there)]
    }),
];

fn with_an_eni(world: &mut World) {
    let plan = world.create(4);
    world.begin(plan).expect("begun");
    world.settle();
}

/// The saga in a world that this makes troublesome first; its world at the end.
fn run((name, plans): Saga, trouble: impl FnOnce(&mut World)) -> World {
    let mut setup = Setup::built_in();
    setup.faults.foreign_hold_ms = 60_000;
    let mut world = World::new(setup, 7);
    let plans = plans(&mut world);
    (world.calls, world.reports) = (0, 0);
    trouble(&mut world);
    plans.iter().for_each(|plan| world.begin_in_time(plan));
    world.settle();
    world
        .agrees()
        .unwrap_or_else(|said| panic!("{name}: {said}"));
    // What a pod waits for has come, whatever went wrong.
    if let [_, Plan::Assign { eni, addresses }] = &plans[..] {
        assert!(world.has(*eni, addresses), "{name}: it has not come");
    }
    world
}

/// Makes the action's n-th call from now on fail so.
fn script(world: &mut World, action: &str, number: u32, fault: Fault) {
    let before = world.cloud.ledger().calls_of(action);
    let script = &mut world.cloud.setup().faults.script;
    let (action, call) = (action.to_owned(), before + u64::from(number));
    script.push(Scripted {
        action,
        call,
        fault,
    });
}

/// The calls that a saga makes if nothing goes wrong: each one's action, and its number among the calls of that action.
///
/// The world is deterministic, so trouble at a point that a run never reaches would only repeat that run.
fn calls(saga: Saga) -> Vec<(&'static str, u32)> {
    let count = |world: &World| CHANGING.map(|action| world.cloud.ledger().calls_of(action));
    let mut before = [0; CHANGING.len()];
    let after = count(&run(saga, |world| before = count(world)));
    let of_action = |place: usize| {
        let made = u32::try_from(after[place] - before[place]).expect("a few");
        (1..=made).map(move |number| (CHANGING[place], number))
    };
    let calls: Vec<_> = (0..CHANGING.len()).flat_map(of_action).collect();
    assert!(!calls.is_empty(), "{} makes no call", saga.0);
    calls
}

/// A crash at each point that this finished run reached; a call that is under way arrives after each of these delays.
fn crashes(reached: &World, late_ms: &[u64]) -> Vec<Crash> {
    let mut crashes = Vec::new();
    for at in 1..=reached.calls.min(CALLS_MAX) {
        crashes.extend([Crash::BeforeCall(at), Crash::AfterCall(at)]);
        crashes.extend(late_ms.iter().map(|ms| Crash::WithLateCall(at, *ms)));
    }
    for at in 1..=reached.reports.min(CALLS_MAX) {
        crashes.extend([Crash::BeforeReport(at), Crash::AfterReport(at)]);
    }
    crashes
}

/// Promise: without trouble each saga makes the fewest calls that it can.
#[test]
fn a_saga_makes_the_fewest_calls() {
    let calls: Vec<u32> = SAGAS.iter().map(|saga| run(*saga, |_| {}).calls).collect();
    // Create and attach; one assign, and one unassign, a family; detach and delete; detach and attach, twice; detach; detach and attach;
    // one unassign and one assign a family, twice.
    assert_eq!(calls, [2, 2, 2, 2, 2, 2, 1, 2, 4, 4]);
}

/// Promise: a fault at any call of any saga leaks no ENI, grants nothing early, and takes nothing that is owned.
#[test]
fn a_fault_at_any_call() {
    for saga in SAGAS {
        for (action, number) in calls(saga) {
            for fault in FAULTS {
                run(saga, |world| script(world, action, number, fault));
            }
        }
    }
}

/// Promise: the loss of the leader at any point of any saga, also one whose last call arrives minutes later, does no harm.
#[test]
fn a_crash_at_any_point() {
    let late_ms = [1, 15_000, CALL_LIFE_MS / 2, CALL_LIFE_MS - 30_000];
    let late_ms = berth_testkit_core::repetitions(&late_ms[3..], &late_ms[..]);
    for saga in SAGAS {
        for crash in crashes(&run(saga, |_| {}), late_ms) {
            run(saga, |world| world.crash = crash);
        }
    }
}

/// Promise: a fault and a crash together, at any two points, do no harm either.
#[test]
fn a_fault_and_a_crash() {
    // The short run takes samples. Five shares no factor with the number of faults, so every kind
    // of fault is still tried.
    let one_in = |every: u32| (0..every).map(|number| number == 0).cycle();
    let mut is_fault_tried = one_in(berth_testkit_core::repetitions(5, 1));
    let mut is_crash_tried = one_in(berth_testkit_core::repetitions(13, 1));
    for saga in SAGAS {
        for (action, _) in calls(saga).into_iter().filter(|(_, number)| *number == 1) {
            for fault in FAULTS {
                if is_fault_tried.next() == Some(false) {
                    continue;
                }
                let alone = run(saga, |world| script(world, action, 1, fault));
                for crash in crashes(&alone, &[20_000]) {
                    if is_crash_tried.next() == Some(false) {
                        continue;
                    }
                    run(saga, |world| {
                        script(world, action, 1, fault);
                        world.crash = crash;
                    });
                }
            }
        }
    }
}

/// The leader is lost with an unassign on its way; the next one ends the job, and gives the same addresses to the same ENI again.
fn given_out_again(next_leader_is_hasty: bool) {
    let mut world = World::new(Setup::built_in(), 7);
    let (_, plans) = SAGAS[2];
    let plan = plans(&mut world).remove(0);
    let Plan::Unassign { eni, addresses } = plan.clone() else {
        panic!("{plan:?}");
    };
    world.next_leader_is_hasty = next_leader_is_hasty;
    world.crash = Crash::WithLateCall(world.calls + 1, 60_000);
    for plan in [plan, Plan::Assign { eni, addresses }] {
        world.begin(plan).expect("begun");
        while world.ledger.jobs().next().is_some() {
            world.step();
        }
    }
    world.settle();
    world.agrees().expect("they agree");
}

/// Promise: an address is not given out again while a call that nobody heard of again could take it away.
#[test]
fn nothing_is_given_out_before_a_late_call() {
    given_out_again(false);
}

/// Negative control: a next leader that takes the jobs for its own gives it out too early, and is found out.
#[test]
fn a_hasty_next_leader_is_found() {
    let harm = std::panic::catch_unwind(|| given_out_again(true));
    let said = harm.expect_err("nothing is found");
    let said = said.downcast_ref::<String>().expect("a text");
    assert!(said.contains("not on its ENI"), "{said}");
}

/// The leader is lost with a detach on its way; the next one brings the ENI to the other node, and back as soon as that is allowed.
fn brought_back(next_leader_is_hasty: bool) {
    let mut world = World::new(Setup::built_in(), 7);
    let (eni, holder) = world.of_a_static_pod(false);
    world.next_leader_is_hasty = next_leader_is_hasty;
    world.crash = Crash::WithLateCall(world.calls + 1, 60_000);
    for _ in 0..2 {
        while world.begin(Plan::MoveEni { eni, holder }).is_err() {
            world.step();
        }
        while world.ledger.jobs().next().is_some() {
            world.step();
        }
    }
    world.settle();
    world.agrees().expect("they agree");
}

/// Promise: an ENI does not come back to a node while a call that nobody heard of again could take it off there.
#[test]
fn nothing_comes_back_before_a_late_detach() {
    brought_back(false);
}

/// Negative control: after a hasty next leader the late call cuts the ENI off, and that is found out.
#[test]
fn a_late_detach_is_found() {
    let harm = std::panic::catch_unwind(|| brought_back(true));
    let said = harm.expect_err("nothing is found");
    let said = said.downcast_ref::<String>().expect("a text");
    assert!(said.contains("is cut off"), "{said}");
}

/// The leader is lost with an unassign of a static address on its way; the next one brings the address to the other node, and back as soon as that
/// is allowed.
fn taken_back(next_leader_is_hasty: bool) {
    let mut world = World::new(Setup::built_in(), 7);
    let shared = world.on_a_shared_eni(false);
    let (here, there) = (shared.here, shared.there);
    world.next_leader_is_hasty = next_leader_is_hasty;
    world.crash = Crash::WithLateCall(world.calls + 1, 60_000);
    for plan in [
        shared.leave(here),
        shared.come(there),
        shared.leave(there),
        shared.come(here),
    ] {
        world.begin_in_time(&plan);
    }
    world.settle();
    world.agrees().expect("they agree");
}

/// Promise: a static address goes on at once, and does not come back onto its ENI while a call that nobody heard of again could take it off there.
#[test]
fn no_address_comes_back_before_a_late_unassign() {
    taken_back(false);
}

/// Negative control: after a hasty next leader the late call takes the address away, and that is found out.
#[test]
fn a_late_unassign_is_found() {
    let harm = std::panic::catch_unwind(|| taken_back(true));
    let said = harm.expect_err("nothing is found");
    let said = said.downcast_ref::<String>().expect("a text");
    assert!(said.contains("not on its ENI"), "{said}");
}
