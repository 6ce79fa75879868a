use super::{EPOCH_WALL_MS, HANDOVER_MAX};
use crate::apply::testing::*;
use crate::apply::{JUMP_MIN, SETTLE_MS};
use crate::command::*;
use crate::id::*;
use crate::row::{Allocation, Announce, Policy, RecoveryKind, ReportedBind};
use std::sync::Arc;

const ADDRESS: &str = "10.0.0.7";
const DAY_MS: u64 = 86_400_000;

fn world() -> World {
    let mut world = World::new();
    world.wall_offset_ms = EPOCH_WALL_MS + 100 * DAY_MS;
    world
}

fn release(world: &mut World) {
    if let Some(old) = world.ledger.holder(ip(ADDRESS)).cloned() {
        world.release(Release {
            node: old.node,
            ..world.del(old.key.container.as_str())
        });
    }
    world.now_ms += SETTLE_MS;
}

fn move_to(world: &mut World, node: usize) -> Arc<Allocation> {
    release(world);
    world.bind(Bind {
        node: world.nodes[node],
        ..world.add_static(&format!("c{}", world.now_ms), ADDRESS)
    })
}

#[track_caller]
fn assert_grew(world: &World, last: &mut u32) {
    let now = world.ledger.handover(ip(ADDRESS));
    assert!(*last < now && now <= HANDOVER_MAX, "{now} follows {last}");
    *last = now;
}

fn report(world: &mut World, row: &Allocation) {
    let bind = ReportedBind {
        generation: row.generation,
        claim: Some(claim_name("web-0")),
        policy: Policy::Never,
        is_standby: false,
        subnets: Vec::new(),
    };
    let live = vec![Live {
        bind: Some(bind),
        ..Live::from(row)
    }];
    world.done(Command::ConfirmNode(ConfirmNode {
        node: row.node,
        word: Word::Report,
        live,
    }));
}

/// Promise: the number grows with each holder, for a re-created claim and under any clock. Without BGP a claim has none.
#[test]
fn every_holder_gets_a_greater_number() {
    let (mut world, mut last) = (world(), 0);
    let claim = world.claim(ADDRESS, Policy::Never);
    move_to(&mut world, 0);
    assert_eq!(world.ledger.claim(claim).expect("there").handover, 0);
    world.announce(Announce::Bgp);
    move_to(&mut world, 1);
    assert_grew(&world, &mut last);
    world.done(Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: true,
        policy_fired: false,
    }));
    world.now_ms += COOLING_MS;
    world.expire();
    world.claim(ADDRESS, Policy::Never);
    let right_ms = world.wall_offset_ms;
    for offset_ms in [
        right_ms,
        right_ms - DAY_MS,
        0,
        9 * right_ms,
        9 * right_ms,
        right_ms,
    ] {
        world.wall_offset_ms = offset_ms;
        move_to(&mut world, 0);
        assert_grew(&world, &mut last);
    }
    release(&mut world);
    let claim = world.ledger.claim_with(ip(ADDRESS)).expect("there");
    assert_eq!(claim.handover, last, "a release keeps it");
}

/// Promise: after a restore on a slow clock the running pod beats its predecessors, whatever the backup lacks and whoever reports first.
#[test]
fn numbers_grow_across_a_restore() {
    for case in 0..8 {
        let mut world = world();
        let mut backups = vec![world.ledger.clone()];
        world.announce(Announce::Bgp);
        backups.push(world.ledger.clone());
        world.claim(ADDRESS, Policy::Never);
        backups.push(world.ledger.clone());
        move_to(&mut world, 1);
        backups.push(world.ledger.clone());
        world.now_ms += DAY_MS;
        let mut pods = [move_to(&mut world, 0), move_to(&mut world, 1)];
        pods.rotate_left(case % 2);
        let mut last = world.ledger.handover(ip(ADDRESS));

        world.ledger = backups.swap_remove(case / 2);
        world.wall_offset_ms -= 600_000;
        world.done(Command::Recover(Recover {
            cluster: name("restored", ClusterId::new),
            kind: RecoveryKind::Restored,
            revision_jump: JUMP_MIN,
            unknown_nodes: false,
        }));
        assert!(
            world
                .ledger
                .claim_with(ip(ADDRESS))
                .is_none_or(|claim| claim.handover < last)
        );
        report(&mut world, &pods[0]);
        if case / 2 > 0 {
            assert_grew(&world, &mut last);
        }
        report(&mut world, &pods[1]);
        world.announce(Announce::Bgp);
        assert_eq!(
            world.ledger.holder(ip(ADDRESS)).expect("adopted").node,
            world.nodes[1]
        );
        assert_grew(&world, &mut last);
        move_to(&mut world, 0);
        assert_grew(&world, &mut last);
    }
}
