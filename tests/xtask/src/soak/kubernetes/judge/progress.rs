//! A run does not pass by doing nothing: pods start, `check` turns green again, and enough was tried.

use super::addresses::shares_address;
use super::history::{History, Round, Span};
use super::paths::Paths;
use super::{Rule, Violation};
use crate::soak::kubernetes::record::Event;
use crate::soak::kubernetes::workload::Change;

const POD_STARTS_WITHIN_MS: u64 = 60_000;
/// A pod reports every second. A third of that still probes each path twice after the time to heal.
const REPORT_EVERY_MS: u64 = 3_000;

pub struct Count {
    pub what: &'static str,
    pub seen: usize,
    least_per_round: usize,
}

pub fn counts(history: &History, paths: &Paths) -> Vec<Count> {
    let first_fault_ms = history
        .outages
        .first()
        .map_or(0, |outage| outage.span.from_ms);
    let sandboxes = &history.sandboxes;
    let started = sandboxes
        .iter()
        .enumerate()
        .filter(|(_, sandbox)| sandbox.span.from_ms > first_fault_ms);
    let reused = started.clone().filter(|(index, sandbox)| {
        !sandbox.pod.is_static()
            && sandboxes[..*index]
                .iter()
                .any(|other| shares_address(sandbox, other))
    });
    let answered = |is_service: bool| {
        let paths = paths
            .allowed
            .iter()
            .filter(|(path, _)| path.service.is_some() == is_service);
        paths
            .flat_map(|(_, probes)| probes)
            .filter(|probe| probe.is_answered)
            .count()
    };
    let stored = |counts: fn(Change) -> bool| {
        let later = history
            .entries
            .iter()
            .filter(|entry| entry.at_ms > first_fault_ms);
        later
            .filter(|entry| matches!(entry.event, Event::Stored(change) if counts(change)))
            .count()
    };
    let count = |what, seen, least_per_round| Count {
        what,
        seen,
        least_per_round,
    };
    vec![
        count("rounds", history.rounds.len(), 1),
        count("pods started", started.clone().count(), 8),
        count(
            "of them static",
            started
                .filter(|(_, sandbox)| sandbox.pod.is_static())
                .count(),
            1,
        ),
        count("of them with a reused address", reused.count(), 3),
        count(
            "changes of policies",
            stored(|change| matches!(change, Change::Policy { .. })),
            1,
        ),
        count(
            "changes of Services",
            stored(|change| matches!(change, Change::Service { .. })),
            1,
        ),
        count("answers from pods", answered(false), 2_000),
        count("answers from Services", answered(true), 200),
        count("probes of forbidden paths", paths.forbidden_probes, 500),
        count("runs of check", history.checks.len(), 8),
    ]
}

pub fn judge(history: &History, counts: &[Count]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for round in &history.rounds {
        let settled = Span::new(round.faults.to_ms + history.heal_ms, round.ended_ms);
        violations.extend(idle_pods(history, settled));
        violations.extend(red_check(history, round, settled));
    }
    for entry in history.entries {
        if let Event::Failed(text) = &entry.event {
            violations.push(Rule::StepFailed.at(entry.at_ms, text.clone()));
        }
    }
    let ended_ms = history.entries.last().map_or(0, |entry| entry.at_ms);
    for Count {
        what,
        seen,
        least_per_round,
    } in counts
    {
        let least = least_per_round * history.rounds.len().max(1);
        if *seen < least {
            violations.push(Rule::TooLittleTested.at(
                ended_ms,
                format!(
                    "{seen} {what}, but {least} are needed; run longer, or on a less busy machine"
                ),
            ));
        }
    }
    violations
}

/// Pods that do not run, or hardly probe, when everything has to work.
fn idle_pods(history: &History, settled: Span) -> Vec<Violation> {
    let wanted_for = Span::new(
        settled.from_ms.saturating_sub(POD_STARTS_WITHIN_MS),
        settled.to_ms,
    );
    let due = history
        .pods
        .values()
        .filter(|wanted| wanted.span.covers(wanted_for));
    due.filter_map(|wanted| {
        let pod = wanted.pod;
        let runs = history
            .sandboxes
            .iter()
            .any(|sandbox| sandbox.pod == pod && sandbox.span.covers(Span::at(settled.from_ms)));
        if !runs {
            return Some(Rule::PodNotRunning.at(settled.from_ms, format!("{pod} does not run")));
        }
        let reports = history
            .reports
            .iter()
            .filter(|seen| seen.report.pod == pod.id && settled.covers(Span::at(seen.at_ms)))
            .count() as u64;
        (reports < settled.length_ms() / REPORT_EVERY_MS).then(|| {
            Rule::TooLittleTested.at(
                settled.from_ms,
                format!("{pod} reported only {reports} times {settled}"),
            )
        })
    })
    .collect()
}

/// A `check` that always fails would never be green while a path is broken.
fn red_check(history: &History, round: &Round, settled: Span) -> Option<Violation> {
    let checks: Vec<_> = history
        .checks
        .iter()
        .filter(|check| settled.overlaps(check.span))
        .collect();
    let output = checks
        .last()
        .map_or("it did not run", |check| check.output.trim());
    checks.iter().all(|check| !check.is_green).then(|| {
        Rule::CheckStaysRed.at(
            round.ended_ms,
            format!("check never passed {settled}:\n{output}"),
        )
    })
}
