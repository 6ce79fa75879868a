//! Reboots, namesakes and replacements of a node without an agent.

use super::world::*;
use berth_domain::id::{BootId, MachineId, NodeId};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, Release};
use berthd_replica::samples::{add, boot, del};

const HOUR_MS: u64 = 3_600_000;

fn call(container: &str, machine: &str, boot: &str, uptime_ms: u64) -> Allocate {
    Allocate {
        machine: MachineId::new(machine).ok(),
        boot: BootId::new(boot).expect("a name"),
        invoked_at_ms: uptime_ms,
        ..add(container, "n1")
    }
}

fn bind(play: &mut Play, request: Allocate, address: &str) -> Result<NodeId, Failure> {
    let mut waiting = play.add(request);
    for (number, ..) in play.asks() {
        play.grant(number, &[address]);
    }
    play.settle();
    Ok(told(&mut waiting).expect("told")?.allocation.node)
}

/// Machine m1 has bound c1 a minute ago, after an hour in boot-1.
fn running(has_new_leader: bool) -> (Play, NodeId) {
    let mut play = Play::new();
    let node = bind(&mut play, call("c1", "m1", "boot-1", HOUR_MS), "10.0.0.1");
    play.clock.advance(60_000);
    if has_new_leader {
        play.elect();
        play.sessions.lead();
    }
    (play, node.expect("bound"))
}

fn has_rebooted(play: &Play, node: NodeId) -> bool {
    let node = play.ledger.node(node).expect("registered");
    play.sessions.rebooted_ms_ago(node, &boot()).is_some()
}

/// Promise: another machine that has just booted is refused and reported, and passes for no reboot, also under a new leader.
/// Negative control: the node's own machine id, or none, is a reboot.
#[test]
fn a_namesake_is_no_reboot() {
    for has_new_leader in [false, true] {
        for (machine, is_reboot) in [("m2", false), ("m1", true), ("", true)] {
            let (mut play, node) = running(has_new_leader);
            for uptime_ms in [10_000, 20_000] {
                let request = call("c2", machine, "boot-2", uptime_ms);
                assert_eq!(bind(&mut play, request, "10.0.0.2").is_ok(), is_reboot);
                play.clock.advance(10_000);
            }
            assert_eq!(has_rebooted(&play, node), is_reboot);
            assert_eq!(play.sessions.namesake(node).is_none(), is_reboot);
        }
    }
}

/// Promise: a replacement gets the name when the old machine has no address left.
#[test]
fn a_replacement_gets_an_empty_node() {
    let (mut play, _) = running(false);
    let request = call("c2", "m2", "boot-2", 10_000);
    bind(&mut play, request.clone(), "10.0.0.2").expect_err("c1 is bound");
    let _waiting = play.del(Release {
        invoked_at_ms: HOUR_MS + 1,
        ..del("c1", "n1")
    });
    play.settle();
    bind(&mut play, request, "10.0.0.2").expect("the node is empty");
}

/// Promise: a boot that speaks again after its clone is heard and reported, also under a new leader.
/// Negative control: a call that it had made before is refused, and reports nothing.
#[test]
fn a_boot_that_speaks_again_is_heard() {
    for has_new_leader in [false, true] {
        let (mut play, node) = running(has_new_leader);
        bind(&mut play, call("c2", "m1", "boot-2", 10_000), "10.0.0.2").expect("like a reboot");
        play.clock.advance(1_000);
        let late = call("c3", "m1", "boot-1", HOUR_MS + 40_000);
        bind(&mut play, late, "10.0.0.3").expect_err("it is late");
        assert_eq!(play.sessions.namesake(node), None);
        let new = call("c4", "m1", "boot-1", HOUR_MS + 61_000);
        bind(&mut play, new, "10.0.0.3").expect("it is heard");
        assert!(play.sessions.namesake(node).is_some());
        assert!(!has_rebooted(&play, node));
        play.clock.advance(HOUR_MS);
        assert_eq!(play.sessions.namesake(node), None);
    }
}

/// Promise: a machine whose clock has stood still is locked out for two minutes at most.
#[test]
fn a_paused_machine_returns() {
    let (mut play, _) = running(false);
    bind(&mut play, call("c2", "m1", "boot-2", 10_000), "10.0.0.2").expect("like a reboot");
    play.clock.advance(120_001);
    bind(
        &mut play,
        call("c3", "m1", "boot-1", HOUR_MS + 1),
        "10.0.0.3",
    )
    .expect("it is heard");
}
