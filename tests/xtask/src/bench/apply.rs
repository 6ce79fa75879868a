//! The ledger alone: the example program of `services/domain`.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use berth_testkit_core::measurement::Target::{AtLeast, AtMost};
use berth_testkit_core::measurement::{Row, Section, median};

use super::Bench;
use super::settings::LIVE_JUDGED;
use crate::child::{self, Group};
use crate::error::{Error, Result};

/// Longer than any run that goes well.
const LIMIT: Duration = Duration::from_secs(20 * 60);
const PAUSES: [&str; 3] = [
    "freeze, longest of five: ms",
    "longest entry beside a frozen copy: ms",
    "longest entry after it was dropped: ms",
];

pub(super) fn measure(bench: &Bench<'_>) -> Result<Section> {
    Ok(summarise(&run(bench)?).judged_if(bench.settings.live >= LIVE_JUDGED))
}

/// The program names each number "WHAT" or "WHAT: UNIT".
fn summarise(numbers: &BTreeMap<String, f64>) -> Section {
    let row = |key: &str| {
        let (name, unit) = key.split_once(": ").unwrap_or((key, ""));
        Row::single(name, unit, numbers.get(key).copied().unwrap_or(f64::NAN))
    };
    let mut rows = Vec::from(["bind", "release"].map(|verb| {
        let rounds = numbers
            .iter()
            .filter(|(key, _)| key.starts_with(&format!("{verb}, round")));
        Row::single(verb, "per second", median(rounds.map(|(_, rate)| *rate)))
            .target(AtLeast(300_000.0))
    }));
    rows.extend(PAUSES.map(|key| row(key).target(AtMost(5.0))));
    rows.extend(
        numbers
            .keys()
            .map(String::as_str)
            .filter(|key| !PAUSES.contains(key))
            .map(row),
    );
    Section::new("The ledger alone", rows).note(
        "One thread's own processor time: decided, all indexes kept, events built and hashed. No log, no network, no disk.",
    )
}

fn run(bench: &Bench<'_>) -> Result<BTreeMap<String, f64>> {
    let path = bench.folder.join("apply.json");
    let failed = |error| Error::system(format!("cannot write {}", path.display()), &error);
    let mut command = child::tethered(&bench.programs.apply_speed);
    command.args([&bench.settings.live.to_string(), "--json"]);
    command.stdin(Stdio::null());
    command.stdout(File::create(&path).map_err(failed)?);
    let mut process = Group::start(&mut command, "apply_speed")?;
    bench
        .interrupt
        .wait_for("the ledger's program", LIMIT, || {
            (!process.is_running()).then_some(())
        })?;
    let text = std::fs::read_to_string(&path).map_err(failed)?;
    serde_json::from_str(&text)
        .map_err(|error| Error::new(format!("apply_speed failed, see above: {error}")))
}

#[cfg(test)]
mod tests {
    /// Promise: the rounds and each pause are judged; a target that is missed or has no number is not reached (negative control).
    #[test]
    fn rounds_and_pauses_are_judged() {
        let numbers = [
            ("bind, filling from empty: per second", 1.0),
            ("bind, round 1: per second", 310_000.0),
            ("release, round 1: per second", 299_000.0),
            (super::PAUSES[0], 0.1),
            (super::PAUSES[1], 5.1),
        ];
        let numbers = numbers.map(|(key, number)| (key.to_owned(), number));
        assert_eq!(
            super::summarise(&numbers.into()).verdicts(),
            [true, false, true, false, false]
        );
    }
}
