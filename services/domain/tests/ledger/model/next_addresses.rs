//! Mixes commands for next, awaited and provisional addresses into the random commands.
//!
//! The model does not know these commands. Here it only helps to choose plausible ones, and the
//! ledger is checked against its own rules.

use super::generated::{Generator, Raw, chosen, one, proposal, some_vswitch};
use super::naive::Model;
use super::{LENGTH, cluster, next};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::{Claim, MoveSource, NextAddress, Phase, Policy};
use berth_domain::{Ledger, invariant};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use std::collections::BTreeSet;

/// Returns a command about one of the ledger's claims, or `None` if it has no claim.
fn about_a_claim(raw: Raw, ledger: &Ledger, model: &Model) -> Option<Command> {
    let [kind, which, place, address, variant, ..] = raw;
    let claim: &Claim = one(&Vec::from_iter(ledger.claims()), which)?;
    let vswitch = some_vswitch(place, model);
    let addresses = chosen(vswitch.0, address, None, model);
    let first = *addresses.first()?;
    let named_after_address = ClaimName {
        identity: ClaimIdentity::Key(ClaimKey::of_address(first).ok()?),
        ..claim.name.clone()
    };
    let note = |note| {
        Command::NoteClaim(NoteClaim {
            claim: claim.id,
            name: claim.name.clone(),
            note,
        })
    };
    Some(match kind % 10 {
        0..=3 => Command::SetNextAddress(SetNextAddress {
            claim: claim.id,
            next: (variant > 20).then_some(NextAddress {
                vswitch,
                addresses,
                source: one(&[MoveSource::Command, MoveSource::Annotation], variant)?,
            }),
        }),
        4..=5 => Command::TakeNextAddress(TakeNextAddress {
            claim: claim.id,
            pod: PodUid::new(&format!("uid-{}", variant % 7)).ok()?,
            is_required: variant > 127,
        }),
        6 => Command::AwaitAddress(AwaitAddress {
            address: first,
            claim: named_after_address,
            is_awaited: variant > 60,
        }),
        7 => Command::CreateProvisionalClaim(CreateClaim {
            name: named_after_address,
            vswitch,
            addresses,
            policy: Policy::Never,
            security_groups: Vec::new(),
        }),
        8 => note(ClaimNote::IsNamed(variant > 127)),
        _ => note(ClaimNote::Ending),
    })
}

/// Makes the bind ask for an address that a claim waits for, if its vSwitch has one.
fn aim_at_awaited_address(bind: &mut Bind, ledger: &Ledger) {
    let awaited = ledger.awaited_addresses();
    for earmark in awaited.filter(|row| row.vswitch == bind.vswitch) {
        let mut own = bind.addresses.iter_mut();
        if let Some(address) = own.find(|at| at.is_ipv4() == earmark.address.is_ipv4()) {
            *address = earmark.address;
        }
    }
}

/// Checks that no other pod can get a claim's next address.
fn check_next_addresses_are_earmarked(ledger: &Ledger) -> Result<(), String> {
    for claim in ledger.claims() {
        for address in claim.next.iter().flat_map(|next| &next.addresses) {
            let earmark = ledger.earmark(*address);
            if earmark.and_then(|row| row.awaited_by.as_ref()) != Some(&claim.name) {
                return Err(format!("{} awaits {address}: {earmark:?}", claim.name));
            }
        }
    }
    Ok(())
}

/// Checks that an ADD has given no awaited address to an ordinary pod.
fn check_awaited_addresses_are_kept(before: &Ledger, after: &Ledger) -> Result<(), String> {
    for earmark in before.awaited_addresses() {
        let holder = after.holder(earmark.address);
        if before.phase(earmark.address) != Phase::Bound
            && holder.is_some_and(|row| row.claim.is_none())
        {
            return Err(format!("{holder:?} has taken {earmark:?}"));
        }
    }
    Ok(())
}

/// Runs one case, and returns the names of the commands that changed the ledger. `before_bind` sees
/// the ledger before each ADD, and may change it to plant a fault.
fn run(steps: &[Raw], before_bind: fn(&mut Ledger, &Header)) -> Result<BTreeSet<String>, String> {
    let mut ledger = Ledger::new(cluster());
    let mut model = Model::default();
    let mut generator = Generator::default();
    let mut effective = BTreeSet::new();
    for raw in generator.opening().into_iter().chain(steps.iter().copied()) {
        let (header, mut usual) = generator.next(raw, &model);
        if let Command::Bind(bind) = &mut usual.command
            && raw[5] % 4 == 0
        {
            aim_at_awaited_address(bind, &ledger);
        }
        // Show the model only what the ledger accepts, so that the two stay close.
        let trial = ledger.clone().apply(&header, vec![usual.clone()]);
        if trial.answers[0].result.is_ok() {
            model.apply(&header, &usual, next(&ledger, &usual.command));
        }
        let mut reversed = raw;
        reversed.reverse();
        let extra = about_a_claim(reversed, &ledger, &model).filter(|_| raw[4] % 2 == 0);
        for proposal in [usual].into_iter().chain(extra.map(|it| proposal(it, ""))) {
            let before = ledger.clone();
            let is_add = matches!(proposal.command, Command::Bind(_) | Command::BindAll(_));
            if is_add {
                before_bind(&mut ledger, &header);
            }
            let mut replayed = ledger.clone();
            let applied = ledger.apply(&header, vec![proposal.clone()]);
            for group in &applied.groups {
                invariant::steps_allowed(group).expect("A3");
                invariant::cooling_period_respected(group).expect("A11");
                invariant::nothing_assigned_during_recovery(&replayed, group).expect("A2");
                invariant::handover_has_proof(&replayed, group).expect("A10");
                replayed.replay(group).expect("H2");
                let described = format!("{:?}", proposal.command);
                effective.extend(described.split('(').next().map(String::from));
            }
            assert_eq!(invariant::check_all(&ledger), [], "after {proposal:?}");
            let describe = |fault| format!("{fault}, after {proposal:?}");
            if is_add {
                check_awaited_addresses_are_kept(&before, &ledger).map_err(describe)?;
            }
            check_next_addresses_are_earmarked(&ledger).map_err(describe)?;
        }
    }
    let restored = Ledger::from_records(ledger.compact_records()).expect("its own records");
    invariant::same_apply(&restored, &ledger).expect("A18");
    Ok(effective)
}

fn steps() -> impl Strategy<Value = Vec<Raw>> {
    proptest::collection::vec(any::<Raw>(), LENGTH)
}

/// Returns the same cases in every run.
fn fixed_cases() -> impl Iterator<Item = Vec<Raw>> {
    let mut runner = TestRunner::deterministic();
    (0..20).map(move |_| steps().new_tree(&mut runner).expect("a case").current())
}

proptest! {
    #![proptest_config(crate::cases(10))]

    /// Promise: under any commands, no ordinary pod gets an address that a claim waits for, and
    /// every rule of the ledger holds.
    #[test]
    fn an_awaited_address_stays_reserved(steps in steps()) {
        prop_assert_eq!(run(&steps, |_, _| {}).err(), None);
    }
}

/// Promise (negative control): each kind of command takes effect, and the check notices a ledger
/// that forgets who waits for an address.
#[test]
fn a_forgotten_earmark_is_noticed() {
    let forget = |ledger: &mut Ledger, header: &Header| {
        let withdrawals = ledger.awaited_addresses().filter_map(|row| {
            let command = Command::AwaitAddress(AwaitAddress {
                address: row.address,
                claim: row.awaited_by.clone()?,
                is_awaited: false,
            });
            Some(proposal(command, ""))
        });
        let withdrawals = withdrawals.collect();
        ledger.apply(header, withdrawals);
    };
    let mut faults = fixed_cases().filter_map(|steps| run(&steps, forget).err());
    assert!(faults.any(|fault| fault.contains("has taken")));

    let mut missing = BTreeSet::from([
        "AwaitAddress",
        "CreateProvisionalClaim",
        "NoteClaim",
        "SetNextAddress",
        "TakeNextAddress",
    ]);
    let meets_all = fixed_cases().any(|steps| {
        let effective = run(&steps, |_, _| {}).expect("no fault");
        missing.retain(|name| !effective.contains(*name));
        missing.is_empty()
    });
    assert!(meets_all, "no effect: {missing:?}");
}
