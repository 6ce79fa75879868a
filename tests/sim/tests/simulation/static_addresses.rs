//! A workload that declares a static address, and never withdraws it, has that address at every
//! start.

use crate::judge::{GROUND, seed_holds};
use berth_sim::static_addresses::{Control, Declaration, Fault, Plan};
use berth_sim::swarm;
use berth_testkit_core::repetitions;

/// Promise (S1, S2, S3): static addresses survive a random mix of faults, and a seed's second run
/// is the same as its first.
#[test]
fn declared_addresses_survive_random_faults() {
    let run = |seed| seed_holds(seed, &Plan::drawn(seed, &[], &[]).into());
    let reports = Vec::from_iter((1..=repetitions(2, 100)).map(run));
    assert!(reports.iter().all(|report| report.checks > 0));
    assert_eq!(reports[0].trace, run(1).trace);
}

/// Asserts that some seed violates one of `rules` with the negative control, and that the same seed
/// passes without the control.
fn control_breaks(control: Control, fault: Fault, declaration: Declaration, rules: &[&str]) {
    for seed in 1..=20 {
        let plan = Plan {
            actions: 3,
            passes_annotations: false,
            ..Plan::drawn(seed, &[fault], &[declaration])
        };
        let controlled = Plan {
            control: Some(control),
            ..plan.clone()
        };
        if let Err(found) = swarm::one(&GROUND, seed, &controlled.into(), false).result {
            println!("seed {seed}: {found}");
            assert!(rules.contains(&found.violation.rule), "{found}");
            seed_holds(seed, &plan.into());
            return;
        }
    }
    panic!("no seed notices {control:?}");
}

/// Promise (negative control): the seeds notice a named address that expires during a pause.
#[test]
fn an_expired_address_is_found() {
    let control = Control::TemplatesHidden;
    control_breaks(control, Fault::Pause, Declaration::Address, &["S2"]);
}

/// Promise (negative control): the seeds notice a claim that a reverted disk has lost.
#[test]
fn a_forgotten_claim_is_found() {
    let control = Control::CopyLost;
    control_breaks(control, Fault::Revert, Declaration::Keep, &["S1", "S2"]);
}

/// Promise (negative control): the seeds notice a pod that starts without the operator, although a
/// rule applies to it.
#[test]
fn an_ignored_rule_is_found() {
    let control = Control::OperatorDismissed;
    control_breaks(control, Fault::Outage, Declaration::PlacingRule, &["S1"]);
}

/// Promise (negative control): the seeds notice a static pod that never starts.
#[test]
fn a_pod_that_never_starts_is_found() {
    let control = Control::OperatorStaysAway;
    control_breaks(control, Fault::Outage, Declaration::FixedRule, &["S3"]);
}
