//! Plays a script under several seeds, none of which may change its result.

use berth_sim::plan::Plan;
use berth_sim::planted::{self, Bug};
use berth_sim::run::{Ground, Report};
use berth_sim::script::{Script, Went};
use berth_sim::swarm;
use berth_testkit_core::repetitions;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

pub static GROUND: LazyLock<Ground> = LazyLock::new(|| Ground::new().expect("a store"));

pub fn seeds() -> RangeInclusive<u64> {
    1..=repetitions(1, 12)
}

/// The script breaks no rule.
pub fn holds(plan: &Plan, script: impl Fn(&mut Script) -> Went) {
    for seed in seeds() {
        Script::play(&GROUND, plan, seed, &script)
            .unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    }
}

/// The script breaks this rule first, or one of several, as in "A1 or N1".
pub fn breaks(plan: &Plan, rule: &str, script: impl Fn(&mut Script) -> Went) {
    for seed in seeds() {
        let Err(found) = Script::play(&GROUND, plan, seed, &script) else {
            panic!("seed {seed}: the negative control broke no rule");
        };
        println!("seed {seed}: {found}");
        assert!(
            rule.split(" or ").any(|rule| rule == found.rule),
            "seed {seed}: {found}"
        );
    }
}

/// The script holds. With the bug it breaks this rule (negative control).
pub fn finds(mut plan: Plan, bug: Bug, rule: &str, script: impl Fn(&mut Script) -> Went) {
    holds(&plan, &script);
    bug.plant(&mut plan);
    breaks(&plan, rule, &script);
    planted::clear();
}

/// A random schedule breaks no rule.
pub fn seed_holds(seed: u64, plan: &Plan) -> Report {
    let outcome = swarm::one(&GROUND, seed, plan, false);
    outcome
        .result
        .unwrap_or_else(|broken| panic!("seed {seed}: {broken}"))
}
