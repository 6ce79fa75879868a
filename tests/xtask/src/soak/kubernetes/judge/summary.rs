//! What the pods noticed of each round: the evidence for the manual's table of outages.

use super::history::{History, Round, Span};
use super::paths::{Path, Paths, gaps};

pub fn rounds(history: &History, paths: &Paths) -> Vec<String> {
    history
        .rounds
        .iter()
        .map(|round| describe(history, paths, round))
        .collect()
}

fn describe(history: &History, paths: &Paths, round: &Round) -> String {
    let during = round.faults;
    let outages = history
        .outages
        .iter()
        .filter(|outage| during.covers(outage.span));
    let faults: Vec<_> = outages.map(|outage| outage.fault.to_string()).collect();
    let is_old = |path: &Path| {
        [path.from, path.to]
            .iter()
            .all(|end| history.sandboxes[*end].span.from_ms < during.from_ms)
    };
    let checks = history
        .checks
        .iter()
        .filter(|check| during.covers(Span::at(check.span.from_ms)));
    let red: Vec<_> = checks.clone().filter(|check| !check.is_green).collect();
    let first_red = red.first().map(|check| {
        format!(
            ", first after {} s",
            (check.span.from_ms - during.from_ms) / 1_000
        )
    });
    [
        format!("{}, {during}", faults.join(" + ")),
        format!(
            "running pods       {}",
            losses(paths, round, |path| path.service.is_none() && is_old(path))
        ),
        format!(
            "new pods           {}",
            losses(paths, round, |path| path.service.is_none() && !is_old(path))
        ),
        format!(
            "Services           {}",
            losses(paths, round, |path| path.service.is_some())
        ),
        format!(
            "started meanwhile  {} ordinary pods, {} static ones",
            starts(history, during, false),
            starts(history, during, true)
        ),
        format!(
            "check meanwhile    failed {} of {} times{}\n",
            red.len(),
            checks.count(),
            first_red.unwrap_or_default()
        ),
    ]
    .join("\n  ")
}

fn losses(paths: &Paths, round: &Round, counts: impl Fn(&Path) -> bool) -> String {
    let whole = Span::new(round.faults.from_ms, round.ended_ms);
    let (mut sent, mut lost, mut longest_ms, mut back_ms) = (0, 0, 0, 0);
    for (_, probes) in paths.allowed.iter().filter(|(path, _)| counts(path)) {
        let within = probes.iter().filter(|probe| whole.covers(probe.span));
        sent += within.clone().count();
        lost += within.filter(|probe| !probe.is_answered).count();
        for gap in gaps(probes, |probe| whole.covers(probe.span)) {
            longest_ms = gap.length_ms().max(longest_ms);
            if gap.overlaps(round.faults) {
                back_ms = gap.to_ms.saturating_sub(round.faults.to_ms).max(back_ms);
            }
        }
    }
    match lost {
        0 => format!("lost none of {sent} probes"),
        _ => format!(
            "lost {lost} of {sent} probes; longest gap {} s; back {} s after the faults",
            longest_ms / 1_000,
            back_ms / 1_000
        ),
    }
}

/// How many of the pods that were asked for in the span also started in it.
fn starts(history: &History, span: Span, is_static: bool) -> String {
    let asked = history.pods.values().filter(|wanted| {
        wanted.pod.is_static() == is_static && span.covers(Span::at(wanted.span.from_ms))
    });
    let started = asked.clone().filter(|wanted| {
        history
            .sandboxes
            .iter()
            .any(|sandbox| sandbox.pod == wanted.pod && sandbox.span.overlaps(span))
    });
    format!("{} of {}", started.count(), asked.count())
}
