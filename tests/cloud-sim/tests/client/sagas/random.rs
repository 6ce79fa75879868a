//! Many jobs at once in a cloud in which everything goes wrong now and then.

use super::world::World;
use berth_cloud_sim::{Chances, Setup};
use berth_domain::command::Plan;
use berth_testkit_core::random::Random;
use berth_testkit_core::repetitions;

const ROUNDS: u64 = 60;

fn troubled() -> Setup {
    let mut setup = Setup::built_in();
    let chances = Chances {
        error_before: 40,
        error_after: 40,
        lost_before: 40,
        lost_after: 40,
        throttled: 40,
        conflict: 40,
        partial: 60,
    };
    setup.faults.chances.insert("*".into(), chances);
    setup.faults.foreign_grab = 100;
    setup.faults.foreign_hold_ms = 600_000;
    setup.faults.stale = 200;
    setup.times.stale_ms = 5_000;
    setup
}

fn plan(world: &World, draw: &mut Random) -> Option<Plan> {
    let own = { world.ledger.enis() }.find(|eni| eni.node != world.node);
    if let (Some(eni), 0..=2) = (own.map(|eni| eni.number), draw.below(10)) {
        return Some(match draw.below(4) {
            0 => Plan::KeepEni { eni },
            _ => Plan::MoveEni { eni, holder: None },
        });
    }
    let Some(eni) = world.in_use() else {
        return Some(world.create(1 + draw.below(5) as u16));
    };
    Some(match draw.below(8) {
        0 => world.create(1 + draw.below(5) as u16),
        1..=3 => {
            let addresses = world.free(draw.below(1_900) as u16, 1 + draw.below(3) as u16);
            Plan::Assign { eni, addresses }
        }
        4..=6 => {
            let mut addresses = world.idle(eni);
            addresses.truncate(draw.below(6) as usize);
            Plan::Unassign { eni, addresses }
        }
        _ => Plan::DeleteEni {
            eni,
            trunk_too: false,
        },
    })
}

/// Promise: whatever goes wrong, in whatever order, cloud and ledger agree once no job is left, and never disagree to a pod's harm.
#[test]
fn everything_at_once() {
    let mut calls = 0;
    let seeds = repetitions(5, 150);
    for seed in 0..seeds {
        let mut world = World::new(troubled(), seed);
        let mut draw = Random::new(seed);
        world.of_a_static_pod(false);
        for _ in 0..ROUNDS {
            match draw.below(10) {
                0..=3 => {
                    if let Some(plan) = plan(&world, &mut draw) {
                        // What does not fit is refused, which is right.
                        let _ = world.begin(plan);
                    }
                }
                4 => {
                    if let Some(eni) = world.in_use() {
                        world.bind(eni);
                    }
                }
                5 => world.lose_the_leader(),
                _ => (0..draw.below(6)).for_each(|_| world.step()),
            }
        }
        world.cloud.setup().faults.chances.clear();
        world.cloud.setup().faults.stale = 0;
        world.settle();
        if let Err(said) = world.agrees() {
            panic!("seed {seed}: {said}");
        }
        calls += world.calls;
    }
    println!("{seeds} seeds, {calls} changing calls");
}
