//! The ledger beside a naive model under random commands: every answer, every row, all rules after every command;
//! at the end the history, the snapshot and a second replica give the same state.
//!
//! The ledger runs at the newest cluster version. So if you change the rule for a command that
//! `generated.rs` makes, change the model too.

mod claims;
mod compare;
mod generated;
mod interfaces;
mod lending;
mod naive;
mod next_addresses;
mod recovery;
mod sessions;
mod strays;

use berth_domain::Ledger;
use berth_domain::command::{Bind, BindClaim, Command, Header};
use berth_domain::event::{Chain, EventGroup};
use berth_domain::id::*;
use berth_domain::invariant;
use berth_domain::outcome::{Answer, Outcome, Refusal};
use berth_domain::row::{Change, Claim, ClaimState, Phase};
use berth_testkit_core::repetitions;
use generated::{Generator, Raw};
use naive::{Model, Said};
use proptest::prelude::*;
use std::collections::{BTreeMap, VecDeque};

/// Commands in a case.
const LENGTH: usize = 200;

fn cluster() -> ClusterId {
    ClusterId::new("test").expect("cluster")
}

/// What an answer says, as the model says it.
fn said(answer: &Answer) -> Said {
    match &answer.result {
        Ok(Outcome::Bound {
            created,
            allocation,
        }) => Said::Bound(*created, allocation.addresses.clone()),
        Ok(Outcome::AllBound(bound)) => {
            let bound = bound.iter();
            let bound = bound.map(|(row, created)| (*created, row.addresses.clone()));
            Said::AllBound(bound.collect())
        }
        Ok(Outcome::Released { released }) => Said::Released(*released),
        Ok(Outcome::Rows(rows)) => Said::Rows(*rows),
        Ok(Outcome::Confirmed {
            adopted,
            strays,
            waiting,
        }) => Said::Confirmed(*adopted, *strays, *waiting),
        Ok(_) => Said::Done,
        Err(refusal) => Said::Refused(variant(refusal)),
    }
}

fn variant(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Invalid { .. } => "Invalid",
        Refusal::NotFound { .. } => "NotFound",
        Refusal::AlreadyExists { .. } => "AlreadyExists",
        Refusal::Taken { .. } => "Taken",
        Refusal::AddressInUse { .. } => "AddressInUse",
        Refusal::OutOfRange { .. } => "OutOfRange",
        Refusal::ParametersChanged { .. } => "ParametersChanged",
        Refusal::Tombstone { .. } => "Tombstone",
        Refusal::HeldByLiveHolder { .. } => "HeldByLiveHolder",
        Refusal::StaleGeneration { .. } => "StaleGeneration",
        Refusal::NodeFull { .. } => "NodeFull",
        Refusal::Overlap { .. } => "Overlap",
        Refusal::InUse { .. } => "InUse",
        Refusal::VersionTooLow { .. } => "VersionTooLow",
        Refusal::VersionLowered { .. } => "VersionLowered",
        Refusal::NotBroken { .. } => "NotBroken",
        Refusal::Recovering { .. } => "Recovering",
        Refusal::SessionOver { .. } => "SessionOver",
        Refusal::JobMovedOn { .. } => "JobMovedOn",
        Refusal::NoEniSlot { .. } => "NoEniSlot",
        Refusal::EniFull { .. } => "EniFull",
        Refusal::NotAll { .. } => "NotAll",
        Refusal::QuotaExceeded { .. } => "QuotaExceeded",
        Refusal::NamespaceNotAllowed { .. } => "NamespaceNotAllowed",
    }
}

/// The bind that made a group.
fn bind_of<'a>(command: &'a Command, group: &EventGroup) -> Option<&'a Bind> {
    let made = |bind: &&Bind| {
        let is_its = |change: &Change| matches!(change, Change::Allocation { key, after: Some(_), .. } if *key == bind.key);
        group.changes.iter().any(is_its)
    };
    match command {
        Command::Bind(bind) => Some(bind),
        Command::BindAll(all) => all.binds.iter().find(made),
        _ => None,
    }
}

/// The revision of a command that takes effect; of several binds the first one's.
fn next(ledger: &Ledger, command: &Command) -> Revision {
    let skipped = match command {
        Command::Recover(recover) => recover.revision_jump,
        _ => 0,
    };
    Revision(ledger.revision().0 + skipped + 1)
}

/// Runs one case; the history comes back.
fn run(steps: &[Raw], check: bool) -> (Ledger, Vec<EventGroup>) {
    let mut ledger = Ledger::new(cluster());
    let mut model = Model::default();
    let mut generator = Generator::default();
    let mut history = Vec::new();
    let mut frozen: VecDeque<(Ledger, [u8; 32])> = VecDeque::new();
    for raw in generator.opening().into_iter().chain(steps.iter().copied()) {
        let (header, proposal): (Header, _) = generator.next(raw, &model);
        let next = next(&ledger, &proposal.command);
        let expected = model.apply(&header, &proposal, next);
        let mut was = ledger.clone();
        let applied = ledger.apply(&header, vec![proposal.clone()]);
        let answer = &applied.answers[0];
        assert_eq!(
            said(answer),
            expected,
            "{proposal:?} at {header:?}: {:?}",
            answer.result
        );
        // Groups after the answer's revision are steps that resolve strays.
        let is_own = |group: &&EventGroup| group.revision <= answer.revision;
        let took = applied.groups.iter().filter(is_own).count() as u64;
        let reached = match took {
            0 => was.revision(),
            _ => Revision(next.0 + took - 1),
        };
        assert_eq!(answer.revision, reached, "a revision per group");
        let binds = match &proposal.command {
            Command::BindAll(all) => all.binds.len() as u64,
            _ => 1,
        };
        assert!(took <= binds, "a group per command, or per bind");
        let steps = applied.groups.len() as u64 - took;
        assert_eq!(ledger.revision().0, reached.0 + steps);
        assert!(
            applied.groups.is_empty() || answer.result.is_ok(),
            "a refusal changed something: {proposal:?}"
        );
        if check {
            let compared = std::panic::catch_unwind(|| model.compare(&ledger));
            assert!(compared.is_ok(), "the rows differ after {proposal:?}");
            assert_eq!(invariant::check_all(&ledger), [], "after {proposal:?}");
            for group in &applied.groups {
                invariant::steps_allowed(group).expect("A3");
                invariant::cooling_period_respected(group).expect("A11");
                invariant::nothing_assigned_during_recovery(&was, group).expect("A2");
                invariant::handover_has_proof(&was, group).expect("A10");
                if let Some(bind) = bind_of(&proposal.command, group)
                    && is_own(&group)
                {
                    invariant::claim_given_to_entitled_pod(&was, bind, group).expect("A3");
                }
                if let Command::Release(release) = &proposal.command
                    && is_own(&group)
                {
                    invariant::del_released_only_its_target(release, group).expect("A7");
                    invariant::repeated_del_changes_nothing(&ledger, &proposal).expect("A6");
                }
                // Of several binds each finds what the one before has left.
                was.replay(group).expect("H2");
            }
        }
        history.extend(applied.groups);
        if check && history.len() % 16 == 0 {
            frozen.push_back((ledger.clone(), ledger.digest()));
            let oldest = if frozen.len() > 3 {
                frozen.pop_front()
            } else {
                None
            };
            oldest
                .into_iter()
                .for_each(|(clone, digest)| assert_eq!(clone.digest(), digest, "frozen"));
        }
    }
    (ledger, history)
}

proptest! {
    #![proptest_config(crate::cases(5))]

    /// Promise: under any commands the ledger answers and stands as a naive model does, every rule holds after each, and
    /// history (H1, H2, H3), snapshot and a second replica (A18) give the same state.
    #[test]
    fn equals_the_model(steps in proptest::collection::vec(any::<Raw>(), LENGTH)) {
        let (ledger, history) = run(&steps, true);
        let start = Ledger::new(cluster());
        let end = invariant::chain_follows((Revision(0), Chain::default()), &history).expect("H1, H3");
        prop_assert_eq!(end, (ledger.revision(), ledger.chain()));
        invariant::replays(&start, &history, &ledger).expect("H2");

        let restored = Ledger::from_records(ledger.compact_records()).expect("its own records");
        invariant::same_apply(&restored, &ledger).expect("A18");
        prop_assert_eq!(invariant::check_all(&restored), []);
        let (second, again) = run(&steps, false);
        prop_assert!(second.digest() == ledger.digest() && again == history, "determinism");
    }

    /// Promise: a replica restored from a snapshot in the middle goes on exactly as the one that wrote it.
    #[test]
    fn a_restored_replica_goes_on_alike(steps in proptest::collection::vec(any::<Raw>(), LENGTH), at in 0..LENGTH) {
        let mut ledger = Ledger::new(cluster());
        let mut other = None;
        let mut model = Model::default();
        let mut generator = Generator::default();
        let all = generator.opening().into_iter().chain(steps.iter().copied());
        for (place, raw) in all.enumerate() {
            let (header, proposal) = generator.next(raw, &model);
            model.apply(&header, &proposal, next(&ledger, &proposal.command));
            if place == at {
                other = Some(Ledger::from_records(ledger.compact_records()).expect("its own records"));
            }
            let applied = ledger.apply(&header, vec![proposal.clone()]);
            if let Some(other) = &mut other {
                prop_assert_eq!(other.apply(&header, vec![proposal]), applied);
            }
        }
        if let Some(other) = other {
            prop_assert_eq!(other.digest(), ledger.digest());
        }
    }
}

/// Promise (negative control): the comparison notices a ledger that forgot one release.
#[test]
fn a_ledger_that_differs_is_noticed() {
    let mut generator = Generator::default();
    let mut model = Model::default();
    let mut ledger = Ledger::new(cluster());
    for raw in generator.opening() {
        let (header, proposal) = generator.next(raw, &model);
        model.apply(&header, &proposal, next(&ledger, &proposal.command));
        ledger.apply(&header, vec![proposal]);
    }
    model.compare(&ledger);
    let (header, proposal) = generator.stock_one(&model);
    ledger.apply(&header, vec![proposal]);
    let noticed = std::panic::catch_unwind(|| model.compare(&ledger));
    assert!(noticed.is_err(), "the model does not see a difference");
}

/// Where a claim's holder was, and is.
fn nodes_of_claim(change: &Change) -> (Option<NodeId>, Option<NodeId>) {
    let node = |row: &Option<std::sync::Arc<Claim>>| match row.as_ref().map(|row| &row.state) {
        Some(ClaimState::Bound { node, .. }) => Some(*node),
        _ => None,
    };
    match change {
        Change::Claim { before, after, .. } => (node(before), node(after)),
        _ => (None, None),
    }
}

/// Returns a name for the step that the ledger has taken to resolve a stray.
fn stray_step(step: &EventGroup) -> &'static str {
    let has = |is_it: fn(&Change) -> bool| step.changes.iter().any(is_it);
    if has(|change| matches!(change, Change::Allocation { after: Some(_), .. })) {
        "stray: adopted"
    } else if has(|change| matches!(change, Change::Stray { .. })) {
        "stray: its address has passed on"
    } else if has(|change| matches!(change, Change::Allocation { .. })) {
        "stray: ends an older allocation"
    } else if has(|change| matches!(change, Change::Claim { after: None, .. })) {
        "stray: ends an older claim"
    } else {
        "stray: gets its claim back"
    }
}

/// Promise (negative control): random commands meet everything that can be answered, so that the comparison above is not
/// one of refusals with refusals.
#[test]
fn the_commands_meet_everything() {
    let mut seen: BTreeMap<String, u32> = BTreeMap::new();
    let mut state = 5_u64;
    for _ in 0..repetitions(100, 700) {
        let mut ledger = Ledger::new(cluster());
        let mut model = Model::default();
        let mut generator = Generator::default();
        let mut steps = generator.opening();
        steps.resize_with(LENGTH, || {
            std::array::from_fn(|_| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                (state >> 56) as u8
            })
        });
        for raw in steps {
            let (header, proposal) = generator.next(raw, &model);
            model.apply(&header, &proposal, next(&ledger, &proposal.command));
            let applied = ledger.apply(&header, vec![proposal.clone()]);
            let answer = match said(&applied.answers[0]) {
                Said::Bound(created, _) => format!("bound, created {created}"),
                Said::AllBound(bound) => {
                    let created = bound.iter().all(|(created, _)| *created);
                    format!("all bound, all created {created}")
                }
                Said::Rows(rows) => format!("rows {}", rows.min(1)),
                Said::Confirmed(adopted, strays, waiting) => format!(
                    "confirmed, adopted {}, strays {}, waiting {}",
                    adopted.min(1),
                    strays.min(1),
                    waiting.min(1)
                ),
                other => format!("{other:?}"),
            };
            let name = match &proposal.command {
                Command::BindLent(lent) if lent.given_wall_ms.is_some() => "bind given",
                Command::BindLent(_) => "bind offered",
                other => other.name(),
            };
            *seen.entry(format!("{name}: {answer}")).or_default() += 1;
            let shared = match &proposal.command {
                Command::Bind(bind) if !applied.groups.is_empty() => match &bind.claim {
                    BindClaim::Slot { .. } => Some("bind: bound by a slot"),
                    BindClaim::Key { .. } => Some("bind: bound by a key"),
                    BindClaim::Elsewhere(_) => Some("bind: bound elsewhere"),
                    _ => None,
                },
                Command::CreateClaim(create) if !applied.groups.is_empty() => ledger
                    .holder(create.addresses[0])
                    .map(|_| "create-claim: for a running pod"),
                _ => None,
            };
            if let Some(shared) = shared {
                *seen.entry(shared.to_owned()).or_default() += 1;
            }
            let revision = applied.answers[0].revision;
            for step in applied
                .groups
                .iter()
                .filter(|group| group.revision > revision)
            {
                *seen.entry(stray_step(step).into()).or_default() += 1;
            }
            let ends = |change: &&Change| matches!(change, Change::Allocation { after: None, .. });
            let changes = applied
                .groups
                .iter()
                .take(1)
                .flat_map(|group| &group.changes);
            if matches!(proposal.command, Command::Release(_)) && changes.filter(ends).count() > 1 {
                *seen
                    .entry("release: with what nobody had asked for".into())
                    .or_default() += 1;
            }
            for change in applied.groups.iter().flat_map(|group| &group.changes) {
                if let Change::Address { before, after, .. } = change {
                    let (from, to) = (Phase::of(before.as_ref()), Phase::of(after.as_ref()));
                    *seen
                        .entry(format!("{} to {}", from.name(), to.name()))
                        .or_default() += 1;
                }
                if let (Some(from), Some(to)) = nodes_of_claim(change)
                    && from != to
                {
                    *seen
                        .entry(format!(
                            "{}: a claim changes its node",
                            proposal.command.name()
                        ))
                        .or_default() += 1;
                }
            }
        }
    }
    let seen_often: String = seen
        .iter()
        .filter(|(_, count)| **count >= 3)
        .map(|(what, _)| format!("{what}\n"))
        .collect();
    let expected = include_str!("model/seen.txt");
    // The short run has too few cases for the rarest answers.
    let missing = expected.lines().filter(|what| !seen.contains_key(*what));
    assert!(
        missing.count() <= expected.lines().count() / 10,
        "all: {seen:#?}"
    );
    if repetitions(false, true) {
        assert_eq!(seen_often, expected, "all: {seen:#?}");
    }
}
