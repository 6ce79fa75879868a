//! The record as spans of time: who had which address, which faults lasted, and what Kubernetes was told.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use crate::soak::kubernetes::record::{Entry, Event, Report, time_of_day};
use crate::soak::kubernetes::schedule::Fault;
use crate::soak::kubernetes::workload::{Change, Pod, PodId, Policy, Role};

/// The end of what has not ended. It leaves room for adding a limit.
const NEVER_MS: u64 = u64::MAX / 2;

#[derive(Debug, Clone, Copy)]
pub struct Span {
    pub from_ms: u64,
    pub to_ms: u64,
}

impl Span {
    pub fn new(from_ms: u64, to_ms: u64) -> Self {
        Self { from_ms, to_ms }
    }

    pub fn at(at_ms: u64) -> Self {
        Self::new(at_ms, at_ms)
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.from_ms <= other.to_ms && other.from_ms <= self.to_ms
    }

    pub fn covers(self, other: Self) -> bool {
        self.from_ms <= other.from_ms && other.to_ms <= self.to_ms
    }

    pub fn extended(self, by_ms: u64) -> Self {
        Self::new(self.from_ms, self.to_ms + by_ms)
    }

    pub fn length_ms(self) -> u64 {
        self.to_ms.saturating_sub(self.from_ms)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "from {} to {}",
            time_of_day(self.from_ms),
            time_of_day(self.to_ms)
        )
    }
}

/// A pod's process, from its first report to the last with the same addresses.
pub struct Sandbox<'a> {
    pub pod: Pod,
    pub started_ms: u64,
    pub addresses: &'a [IpAddr],
    pub span: Span,
}

/// A pod, until its successor was asked for.
pub struct Wanted {
    pub pod: Pod,
    pub span: Span,
}

/// One state of a policy or a Service. `None`: it does not exist.
pub struct Version<T> {
    pub value: Option<T>,
    pub asked_ms: u64,
    pub stored_ms: u64,
}

pub struct Outage {
    pub fault: Fault,
    pub span: Span,
}

pub struct Check<'a> {
    pub span: Span,
    pub is_green: bool,
    pub output: &'a str,
}

pub struct Seen<'a> {
    pub at_ms: u64,
    /// An index of the history's sandboxes.
    pub sandbox: usize,
    pub report: &'a Report,
}

pub struct Round {
    /// From the first fault's beginning to the last one's end.
    pub faults: Span,
    pub ended_ms: u64,
}

#[derive(Default)]
pub struct History<'a> {
    pub entries: &'a [Entry],
    pub heal_ms: u64,
    pub pods: BTreeMap<PodId, Wanted>,
    pub sandboxes: Vec<Sandbox<'a>>,
    pub policies: BTreeMap<Policy, Vec<Version<Role>>>,
    pub services: BTreeMap<u8, Vec<Version<u8>>>,
    pub outages: Vec<Outage>,
    pub rounds: Vec<Round>,
    pub checks: Vec<Check<'a>>,
    pub reports: Vec<Seen<'a>>,
    pub warnings_ms: BTreeMap<IpAddr, Vec<u64>>,
}

impl<'a> History<'a> {
    pub fn of(entries: &'a [Entry]) -> Self {
        let mut history = Self {
            entries,
            ..Self::default()
        };
        for entry in entries {
            history.add(entry.at_ms, &entry.event);
        }
        history
    }

    /// Whether such a fault lasted in the span, or its time to heal did.
    pub fn is_disturbed(&self, span: Span, counts: impl Fn(Fault) -> bool) -> bool {
        self.outages
            .iter()
            .any(|outage| outage.span.extended(self.heal_ms).overlaps(span) && counts(outage.fault))
    }

    /// Whether everything has to work.
    pub fn is_settled(&self, span: Span) -> bool {
        !self.is_disturbed(span, |_| true)
    }

    fn add(&mut self, at_ms: u64, event: &'a Event) {
        match event {
            Event::Began { heal_ms } => self.heal_ms = *heal_ms,
            Event::Asked(Change::Pod(pod)) => self.add_pod(at_ms, *pod),
            Event::Asked(Change::Policy { policy, admits }) => {
                ask(self.policies.entry(*policy).or_default(), *admits, at_ms)
            }
            Event::Asked(Change::Service { service, slot }) => {
                ask(self.services.entry(*service).or_default(), *slot, at_ms)
            }
            Event::Stored(Change::Policy { policy, .. }) => {
                store(self.policies.entry(*policy).or_default(), at_ms)
            }
            Event::Stored(Change::Service { service, .. }) => {
                store(self.services.entry(*service).or_default(), at_ms)
            }
            Event::FaultBegan(fault) => self.outages.push(Outage {
                fault: *fault,
                span: Span::new(at_ms, NEVER_MS),
            }),
            Event::FaultEnded(fault) => self.end_fault(at_ms, *fault),
            Event::RoundEnded => self.end_round(at_ms),
            Event::Check {
                began_ms,
                is_green,
                output,
            } => self.checks.push(Check {
                span: Span::new(*began_ms, at_ms),
                is_green: *is_green,
                output,
            }),
            Event::ReuseWarned(address) => {
                self.warnings_ms.entry(*address).or_default().push(at_ms)
            }
            Event::Report(report) => self.add_report(at_ms, report),
            Event::Stored(Change::Pod(_)) | Event::Failed(_) => {}
        }
    }

    fn add_pod(&mut self, at_ms: u64, pod: Pod) {
        if let Some(last) = self
            .pods
            .values_mut()
            .rfind(|last| last.pod.slot == pod.slot)
        {
            last.span.to_ms = at_ms;
        }
        self.pods.insert(
            pod.id,
            Wanted {
                pod,
                span: Span::new(at_ms, NEVER_MS),
            },
        );
    }

    fn end_fault(&mut self, at_ms: u64, fault: Fault) {
        if let Some(outage) = self
            .outages
            .iter_mut()
            .find(|outage| outage.fault == fault && outage.span.to_ms == NEVER_MS)
        {
            outage.span.to_ms = at_ms;
        }
    }

    fn end_round(&mut self, ended_ms: u64) {
        let began_ms = self.rounds.last().map_or(0, |round| round.ended_ms);
        let spans = self
            .outages
            .iter()
            .map(|outage| outage.span)
            .filter(|span| span.from_ms >= began_ms);
        let faults = spans.reduce(|all, span| Span::new(all.from_ms, all.to_ms.max(span.to_ms)));
        self.rounds
            .extend(faults.map(|faults| Round { faults, ended_ms }));
    }

    fn add_report(&mut self, at_ms: u64, report: &'a Report) {
        let last = self
            .sandboxes
            .iter()
            .rposition(|item| item.pod.id == report.pod && item.started_ms == report.started_ms);
        let sandbox = last
            .filter(|last| self.sandboxes[*last].addresses == report.addresses)
            .unwrap_or(self.sandboxes.len());
        match self.sandboxes.get_mut(sandbox) {
            Some(known) => known.span.to_ms = at_ms,
            None => self.sandboxes.push(Sandbox {
                pod: self.pods[&report.pod].pod,
                started_ms: report.started_ms,
                addresses: &report.addresses,
                span: Span::at(at_ms),
            }),
        }
        self.reports.push(Seen {
            at_ms,
            sandbox,
            report,
        });
    }
}

fn ask<T>(versions: &mut Vec<Version<T>>, value: Option<T>, asked_ms: u64) {
    versions.push(Version {
        value,
        asked_ms,
        stored_ms: NEVER_MS,
    });
}

fn store<T>(versions: &mut [Version<T>], at_ms: u64) {
    if let Some(last) = versions.last_mut() {
        last.stored_ms = at_ms;
    }
}
