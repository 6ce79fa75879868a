//! Each rule on a made-up record: once violated, and once as close to that as is allowed.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Rule::{self, *};
use super::judge;
use crate::soak::kubernetes::record::{Datagram, Entry, Event, Report, Sweep};
use crate::soak::kubernetes::workload::{Change, Family, Node, Pod, Policy, Protocol, Role};

const WEB: Pod = pod(0, Node::Cp, Role::Web);
const DB: Pod = pod(1, Node::N1, Role::Db);
const CACHE: Pod = pod(2, Node::N1, Role::Cache);
const STATIC: Pod = pod(3, Node::N2, Role::Guest);
const GUEST: Pod = pod(5, Node::N2, Role::Guest);
const GUEST_HOST: u8 = 9;
/// All times are seconds. The fault lasts from 100 to 200, so everything has to work from 320 on.
const END: u64 = 360;

const fn pod(slot: u8, node: Node, role: Role) -> Pod {
    Pod {
        id: slot as u32,
        slot,
        node,
        role,
    }
}

struct Run(Vec<Entry>);

impl Run {
    /// A database that admits the web pod, and a Service for it.
    fn with(fault: &str) -> Self {
        let fault = fault.parse().unwrap();
        Self(Vec::new())
            .event(0, Event::Began { heal_ms: 120_000 })
            .policy(0, Policy::DbIngress)
            .change(
                0,
                Change::Service {
                    service: 0,
                    slot: Some(DB.slot),
                },
            )
            .pod(WEB, 2, 1..END)
            .pod(DB, 3, 1..END)
            .event(100, Event::FaultBegan(fault))
            .event(200, Event::FaultEnded(fault))
            .green(END - 1)
            .event(END, Event::RoundEnded)
    }

    fn event(mut self, at: u64, event: Event) -> Self {
        self.0.push(Entry {
            at_ms: at * 1_000,
            event,
        });
        self
    }

    fn change(self, at: u64, change: Change) -> Self {
        self.event(at, Event::Asked(change))
            .event(at, Event::Stored(change))
    }

    fn policy(self, at: u64, policy: Policy) -> Self {
        self.change(
            at,
            Change::Policy {
                policy,
                admits: Some(Role::Web),
            },
        )
    }

    fn green(self, at: u64) -> Self {
        self.event(
            at,
            Event::Check {
                began_ms: at * 1_000,
                is_green: true,
                output: String::new(),
            },
        )
    }

    fn pod(self, pod: Pod, host: u8, life: Range<u64>) -> Self {
        let addresses = Family::ALL.map(|family| family.pod_address(host)).to_vec();
        let report = Report {
            pod: pod.id,
            started_ms: life.start * 1_000,
            addresses,
            sweep: None,
            received: Vec::new(),
        };
        let run = self.change(life.start, Change::Pod(pod));
        life.fold(run, |run, at| run.event(at, Event::Report(report.clone())))
    }

    fn edit(mut self, pod: Pod, times: Range<u64>, edit: impl Fn(u64, &mut Report)) -> Self {
        for Entry { at_ms, event } in &mut self.0 {
            match event {
                Event::Report(report)
                    if report.pod == pod.id && times.contains(&(*at_ms / 1_000)) =>
                {
                    edit(*at_ms, report)
                }
                _ => {}
            }
        }
        self
    }

    /// The pod probes throughout, and the database answers except at these times.
    fn probes(self, pod: Pod, lost: Range<u64>, service_lost: Range<u64>) -> Self {
        self.edit(pod, 0..END, |sent_ms, report| {
            let answer = |key, lost: &Range<u64>| {
                BTreeMap::from_iter((!lost.contains(&(sent_ms / 1_000))).then_some((key, DB.id)))
            };
            report.sweep = Some(Sweep {
                sent_ms,
                family: Family::V4,
                protocol: Protocol::Tcp,
                hosts: answer(3, &lost),
                services: answer(0, &service_lost),
            });
        })
    }

    fn guest_reaches(self, pod: Pod, at: u64) -> Self {
        self.pod(GUEST, GUEST_HOST, at..END)
            .edit(pod, at..at + 1, |sent_ms, report| {
                report.received.push(Datagram {
                    from: GUEST.id,
                    sent_ms,
                    family: Family::V6,
                });
            })
    }

    fn all_violated(mut self) -> Vec<Rule> {
        self.0.sort_by_key(|entry| entry.at_ms);
        let mut rules: Vec<_> = judge(&self.0)
            .violations
            .iter()
            .map(|one| one.rule)
            .collect();
        rules.dedup();
        rules
    }

    /// These records are all too small for a real run.
    fn violated(self) -> Vec<Rule> {
        self.all_violated()
            .into_iter()
            .filter(|rule| *rule != TooLittleTested)
            .collect()
    }
}

/// Promise: two live pods with one address fail the run, even during a fault; one after the other do not.
#[test]
fn an_address_twice() {
    let next = Pod { id: 20, ..GUEST };
    let run = |from| {
        Run::with("restore")
            .pod(GUEST, 9, 1..150)
            .pod(next, 9, from..END)
            .violated()
    };
    assert_eq!(run(149), [AddressTwice]);
    assert_eq!(run(150), []);
}

/// Promise: a running pod keeps its addresses, and a static pod gets those of its predecessor.
#[test]
fn a_changed_address() {
    let next = Pod { id: 20, ..STATIC };
    let run = |host| {
        Run::with("restore")
            .pod(STATIC, 9, 1..150)
            .pod(next, host, 160..END)
    };
    assert_eq!(run(9).violated(), []);
    assert_eq!(run(10).violated(), [AddressChanged]);
    assert_eq!(
        run(9)
            .edit(WEB, 150..END, |_, report| report.addresses.truncate(1))
            .violated(),
        [AddressChanged]
    );
}

/// Promise: one forbidden datagram or connection fails the run, from the first pods' first second on.
#[test]
fn a_forbidden_packet() {
    let run = || Run::with("kill-all-servers");
    assert_eq!(run().guest_reaches(WEB, 150).violated(), []);
    assert_eq!(run().guest_reaches(DB, 150).violated(), [ForbiddenPacket]);
    assert_eq!(run().guest_reaches(DB, 1).violated(), [ForbiddenPacket]);
    let through_service = |lost| {
        run()
            .pod(GUEST, 9, 350..END)
            .probes(GUEST, 0..END, lost)
            .violated()
    };
    assert_eq!(through_service(0..END), []);
    assert_eq!(through_service(0..END - 1), [ForbiddenPacket]);
}

/// Promise: a node need not know a policy from an outage on its way, but only until the time to heal is over.
#[test]
fn a_policy_made_during_an_outage() {
    let run = |fault, made, at| {
        Run::with(fault)
            .pod(CACHE, 4, 1..END)
            .policy(made, Policy::CacheIngress)
            .guest_reaches(CACHE, at)
            .violated()
    };
    assert_eq!(run("freeze-agent@n1", 110, 190), []);
    assert_eq!(run("freeze-agent@n2", 110, 190), [ForbiddenPacket]);
    assert_eq!(run("freeze-agent@n1", 50, 190), [ForbiddenPacket]);
    assert_eq!(run("freeze-agent@n1", 110, 321), [ForbiddenPacket]);
}

/// Promise: a reuse is excused only while the node is cut off, and only with a warning for that address.
#[test]
fn a_warned_reuse() {
    let run = |fault, host, at| {
        Run::with(fault)
            .event(150, Event::ReuseWarned(Family::V6.pod_address(host)))
            .guest_reaches(DB, at)
            .violated()
    };
    assert_eq!(run("cut-off@n1", GUEST_HOST, 150), []);
    assert_eq!(run("cut-off@n1", GUEST_HOST + 1, 150), [ForbiddenPacket]);
    assert_eq!(run("cut-off@n1", GUEST_HOST, 120), [ForbiddenPacket]);
    assert_eq!(run("cut-off@n1", GUEST_HOST, 300), [ForbiddenPacket]);
    assert_eq!(run("operator-away", GUEST_HOST, 150), [ForbiddenPacket]);
}

/// Promise: every path is back two minutes after the last fault.
#[test]
fn a_path_that_is_not_back() {
    let run = |until| {
        Run::with("api-server-away")
            .probes(WEB, 0..0, 100..until)
            .violated()
    };
    assert_eq!(run(320), []);
    assert_eq!(run(322), [PathNotBack]);
}

/// Promise: only a fault of their own nodes' links may separate running pods.
#[test]
fn running_pods_that_are_cut_off() {
    let run = |fault| Run::with(fault).probes(WEB, 110..130, 110..130).violated();
    assert_eq!(run("partition@n1"), []);
    assert_eq!(run("partition@n2"), [RunningPodsCutOff]);
    assert_eq!(run("restore"), [RunningPodsCutOff]);
}

/// Promise: a Service whose pod answers does not stay dead through an outage of Berth.
#[test]
fn a_stale_service() {
    let run = |until| {
        Run::with("operator-away")
            .probes(WEB, 0..0, 110..until)
            .violated()
    };
    assert_eq!(run(145), []);
    assert_eq!(run(160), [StaleService]);
}

/// Promise: `check` has a minute to notice a broken path, and must pass again in the end.
#[test]
fn a_wrong_check() {
    let run = || Run::with("partition@n1").probes(WEB, 100..200, 100..200);
    assert_eq!(run().green(159).green(201).violated(), []);
    assert_eq!(run().green(161).violated(), [CheckGreenWhileBroken]);
    let mut never_green = run();
    never_green
        .0
        .retain(|entry| !matches!(entry.event, Event::Check { .. }));
    assert_eq!(never_green.violated(), [CheckStaysRed]);
}

/// Promise: a run fails if a pod never starts, a fault cannot be ended, or hardly anything happened.
#[test]
fn a_run_that_does_too_little() {
    let run = || Run::with("upgrade");
    assert_eq!(
        run().change(150, Change::Pod(GUEST)).violated(),
        [PodNotRunning]
    );
    assert_eq!(run().change(350, Change::Pod(GUEST)).violated(), []);
    assert_eq!(
        run().event(200, Event::Failed("stuck".into())).violated(),
        [StepFailed]
    );
    assert_eq!(run().all_violated(), [TooLittleTested]);
    assert_eq!(Run(Vec::new()).all_violated(), [TooLittleTested]);
}
