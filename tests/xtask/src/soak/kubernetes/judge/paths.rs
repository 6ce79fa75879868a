//! Allowed paths work: between running pods always, and all others soon after the last fault. `check` tells if not.

use std::collections::BTreeMap;

use super::history::{History, Seen, Span};
use super::policies::{Packet, Permission, permission};
use super::{Rule, Violation};
use crate::soak::kubernetes::record::{Sweep, time_of_day};
use crate::soak::kubernetes::schedule::{Fault, Kind};
use crate::soak::kubernetes::workload::{Family, Protocol};

/// A path is broken when it loses every probe for so long. This is also the time that a new pod or Service has.
const BROKEN_AFTER_MS: u64 = 20_000;
/// The same for a path that worked: three probes in a row. A busy machine can delay a single answer.
const CUT_OFF_AFTER_MS: u64 = 8_000;
/// Berth's 30 seconds to hand Services back, and Kubernetes' time to tell kube-proxy.
const STALE_AFTER_MS: u64 = 45_000;
const CHECK_NOTICES_WITHIN_MS: u64 = 60_000;
/// Nothing is known about a path that was not probed for so long.
const LONGEST_PAUSE_MS: u64 = 15_000;

/// Between two of the history's sandboxes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Path {
    pub from: usize,
    pub to: usize,
    pub service: Option<u8>,
    family: Family,
    protocol: Protocol,
}

#[derive(Clone, Copy)]
pub struct Probe {
    pub span: Span,
    pub is_answered: bool,
    /// Whether the same pod answered under its own address.
    is_pod_reachable: bool,
}

#[derive(Default)]
pub struct Paths {
    /// Only while the policies surely allow the path, and both pods run and are wanted.
    pub allowed: BTreeMap<Path, Vec<Probe>>,
    pub forbidden_probes: usize,
}

pub fn trace(history: &History) -> Paths {
    let mut paths = Paths::default();
    for seen in &history.reports {
        if let Some(sweep) = &seen.report.sweep {
            paths.add(history, seen, sweep);
        }
    }
    paths
}

impl Paths {
    fn add(&mut self, history: &History, seen: &Seen, sweep: &Sweep) {
        let Sweep {
            family, protocol, ..
        } = *sweep;
        let span = Span::new(sweep.sent_ms, seen.at_ms);
        let from = history.sandboxes[seen.sandbox].pod;
        let is_wanted = |id| history.pods[&id].span.covers(span);
        for (index, target) in history.sandboxes.iter().enumerate() {
            let to = target.pod;
            if !target.span.covers(span) || to == from || !is_wanted(from.id) || !is_wanted(to.id) {
                continue;
            }
            match permission(
                history,
                Packet {
                    from,
                    to,
                    family,
                    protocol,
                    span,
                },
            ) {
                Permission::Changing => {}
                Permission::Forbidden => self.forbidden_probes += 1,
                Permission::Allowed => {
                    let is_pod_reachable = sweep.hosts.values().any(|id| *id == to.id);
                    let services =
                        services_of(history, to.slot, span).filter(|_| protocol == Protocol::Tcp);
                    for service in services.map(Some).chain([None]) {
                        let is_answered = service.map_or(is_pod_reachable, |service| {
                            sweep.services.get(&service) == Some(&to.id)
                        });
                        let path = Path {
                            from: seen.sandbox,
                            to: index,
                            service,
                            family,
                            protocol,
                        };
                        self.allowed.entry(path).or_default().push(Probe {
                            span,
                            is_answered,
                            is_pod_reachable,
                        });
                    }
                }
            }
        }
    }
}

fn services_of(history: &History, slot: u8, span: Span) -> impl Iterator<Item = u8> {
    history
        .services
        .iter()
        .filter_map(move |(service, versions)| {
            let version = versions
                .iter()
                .rfind(|version| version.asked_ms <= span.to_ms)?;
            (version.value == Some(slot) && version.stored_ms <= span.from_ms).then_some(*service)
        })
}

/// The spans in which every probe was lost, and counts.
pub fn gaps(probes: &[Probe], counts: impl Fn(&Probe) -> bool) -> Vec<Span> {
    probes
        .split(|probe| probe.is_answered || !counts(probe))
        .flat_map(|lost| {
            lost.chunk_by(|probe, next| next.span.from_ms - probe.span.from_ms <= LONGEST_PAUSE_MS)
        })
        .map(|lost| Span::new(lost[0].span.from_ms, lost[lost.len() - 1].span.from_ms))
        .collect()
}

pub fn judge(history: &History, paths: &Paths) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (path, probes) in &paths.allowed {
        let mut report = |rule: Rule, gap: Span, more: &str| {
            violations.push(rule.at(
                gap.from_ms,
                format!("{} was broken {gap}{more}", describe(history, path)),
            ));
        };
        for gap in not_back(history, probes) {
            report(Rule::PathNotBack, gap, "");
        }
        let (rule, found) = match path.service {
            Some(_) => (Rule::StaleService, stale(history, probes)),
            None => (Rule::RunningPodsCutOff, cut_off(history, path, probes)),
        };
        for gap in found {
            report(rule, gap, "");
        }
        for gap in gaps(probes, |probe| {
            path.service.is_none() || is_kube_proxy_current(history, probe)
        }) {
            let overdue = Span::new(gap.from_ms + CHECK_NOTICES_WITHIN_MS, gap.to_ms);
            if let Some(check) = history
                .checks
                .iter()
                .rfind(|check| check.is_green && overdue.covers(check.span))
            {
                report(
                    Rule::CheckGreenWhileBroken,
                    gap,
                    &format!(", and check passed at {}", time_of_day(check.span.from_ms)),
                );
            }
        }
    }
    violations
}

fn not_back(history: &History, probes: &[Probe]) -> Vec<Span> {
    let mut gaps = gaps(probes, |_| true);
    gaps.retain(|gap| {
        let broken = Span::new(gap.from_ms + BROKEN_AFTER_MS, gap.to_ms);
        probes.iter().any(|probe| {
            broken.covers(Span::at(probe.span.from_ms)) && history.is_settled(probe.span)
        })
    });
    gaps
}

/// Once a path has worked in a calm cluster, only the loss of one of its nodes' links may break it.
fn cut_off(history: &History, path: &Path, probes: &[Probe]) -> Vec<Span> {
    let Some(first) = probes
        .iter()
        .position(|probe| probe.is_answered && history.is_settled(probe.span))
    else {
        return Vec::new();
    };
    let ends = [path.from, path.to].map(|sandbox| Some(history.sandboxes[sandbox].pod.node));
    let unplugs = |fault: Fault| {
        matches!(fault.kind, Kind::Partition | Kind::Reboot)
            && ends[0] != ends[1]
            && ends.contains(&fault.node)
    };
    let mut gaps = gaps(&probes[first..], |probe| {
        !history
            .outages
            .iter()
            .any(|outage| unplugs(outage.fault) && outage.span.overlaps(probe.span))
    });
    gaps.retain(|gap| gap.length_ms() >= CUT_OFF_AFTER_MS);
    gaps
}

fn stale(history: &History, probes: &[Probe]) -> Vec<Span> {
    let mut gaps = gaps(probes, |probe| {
        probe.is_pod_reachable && is_kube_proxy_current(history, probe)
    });
    gaps.retain(|gap| gap.length_ms() >= STALE_AFTER_MS);
    gaps
}

/// Otherwise Kubernetes itself may have wrong endpoints, which Berth can neither mend nor see.
fn is_kube_proxy_current(history: &History, probe: &Probe) -> bool {
    !history.is_disturbed(probe.span, |fault| {
        matches!(
            fault.kind,
            Kind::ApiServerAway | Kind::Partition | Kind::Reboot
        )
    })
}

fn describe(history: &History, path: &Path) -> String {
    let [from, to] = [path.from, path.to].map(|index| {
        let sandbox = &history.sandboxes[index];
        let address = sandbox
            .addresses
            .iter()
            .find(|address| Family::of(**address) == path.family);
        format!(
            "{} {}",
            sandbox.pod,
            address.map(ToString::to_string).unwrap_or_default()
        )
    });
    let through = path
        .service
        .map(|service| format!(" through service-{service}"))
        .unwrap_or_default();
    format!("{:?} {from} > {to}{through}", path.protocol)
}
