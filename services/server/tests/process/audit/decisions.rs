//! The audit's decisions, against a real ledger and in simulated time.

use super::world::{PodReport, World, node, pod, seen, status};
use berth_conventions::reason::Reason;
use berth_domain::command::*;
use berth_domain::id::ClaimName;
use berth_domain::row::{AddressState, Policy};
use berthd_facts::audit::{Audit, Kind, ReporterStatus, Sighting};
use std::net::IpAddr;

pub(super) fn ip(last: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, last])
}

pub(super) fn world() -> World {
    World::new("10.0.0.0/24", 2)
}

impl World {
    /// So many seconds, in which the first nodes report this every 15 s. Returns how many commands were written.
    pub(super) fn run(&mut self, seconds: u32, nodes: &[&[Sighting]]) -> usize {
        let mut written = 0;
        for second in 0..seconds {
            for (sightings, number) in nodes.iter().zip(1..).filter(|_| second % 15 == 0) {
                self.audit
                    .report_node(node(number), sightings.to_vec(), self.now_ms);
            }
            written += self.round();
        }
        written
    }

    pub(super) fn release(&mut self, address: IpAddr) {
        let row = self.ledger.holder(address).expect("a holder").clone();
        self.apply(Command::Release(Release {
            key: (*row.key).clone(),
            node: row.node,
            boot: row.boot.clone(),
            invoked_at_ms: 1,
            generation: None,
            proof: Proof::Del,
            pod_gone: false,
        }));
    }

    pub(super) fn is_withheld(&self, address: IpAddr) -> bool {
        self.ledger.address_state(address) == Some(AddressState::Foreign)
    }

    pub(super) fn reasons(&self) -> Vec<Reason> {
        let mut reasons: Vec<Reason> = self
            .audit
            .findings(&self.ledger)
            .iter()
            .map(|finding| finding.reason.clone())
            .collect();
        reasons.dedup();
        reasons
    }
}

/// Promise: an unknown address is withheld in the first round, also in a subnet that comes after the report, and is free when its user is gone.
#[test]
fn an_unknown_address_is_withheld_while_it_is_used() {
    let (mut world, ipv6) = (world(), "fd00::7".parse().expect("an address"));
    world.report_pod(pod("old"), Some(status(2, ip(8))));
    world.run(
        1,
        &[&[seen(ip(7), 1, Kind::Foreign), seen(ipv6, 1, Kind::Foreign)]],
    );
    assert_eq!(
        [ip(7), ip(8), ip(9)].map(|at| world.is_withheld(at)),
        [true, true, false]
    );
    world.create_vswitch("later", "fd00::/64");
    world.round();
    assert!(world.is_withheld(ipv6));
    assert_eq!(world.run(100, &[]), 0, "a silent node's report stands");
    assert_eq!(world.reasons(), [Reason::AddressesWithheld]);
    world.bind("old", 2, ip(8));
    world.run(2, &[&[]]);
    assert!(!world.is_withheld(ip(7)) && !world.is_withheld(ipv6));
    assert_eq!(world.reasons(), []);
}

/// Promise: pods that come and go cause no write and no finding, although every report is late. A pod that outlives its allocation does
/// (the control), before its address has cooled.
#[test]
fn late_reports_are_no_difference() {
    let mut world = world();
    for last in 10..20 {
        let name = format!("web-{last}");
        world.bind(&name, 1, ip(last));
        world.report_pod(pod(&name), Some(status(1, ip(last))));
        assert_eq!(
            world.run(1, &[&[seen(ip(last), last.into(), Kind::Assigned)]]),
            0
        );
        world.release(ip(last));
        assert_eq!(world.run(14, &[]), 0);
        world.report_pod(
            pod(&name),
            Some(PodReport {
                is_terminating: true,
                ..status(1, ip(last))
            }),
        );
        assert_eq!(world.reasons(), []);
    }
    let running = [seen(ip(7), 7, Kind::Assigned)];
    world.bind("lives", 1, ip(7));
    assert_eq!(world.run(60, &[&running]), 0);
    world.release(ip(7));
    world.run(25, &[&running]);
    assert!(world.is_withheld(ip(7)));
    assert_eq!(world.reasons()[0], Reason::AddressNotRecorded);
}

/// Promise: a second user is found within half a minute, on any node and by either witness. The holder itself, fenced or terminating
/// pods, and a status without a sandbox are none.
#[test]
fn only_real_second_users_are_duplicates() {
    let at = |sandbox, kind| seen(ip(7), sandbox, kind);
    let own = || at(1, Kind::Assigned);
    let terminating = PodReport {
        is_terminating: true,
        ..status(2, ip(7))
    };
    let guest = PodReport {
        has_own_kernel: true,
        ..status(2, ip(7))
    };
    for (here, there, other, is_duplicate) in [
        (vec![own(), at(2, Kind::Foreign)], vec![], None, true),
        (vec![own()], vec![at(2, Kind::Foreign)], None, true),
        (vec![own()], vec![at(2, Kind::Assigned)], None, true),
        (vec![own()], vec![at(2, Kind::Released)], None, true),
        (vec![own()], vec![], Some(guest), true),
        (vec![own()], vec![], Some(status(2, ip(7))), false),
        (
            vec![at(1, Kind::Foreign), at(2, Kind::Foreign)],
            vec![],
            None,
            true,
        ),
        (vec![at(1, Kind::Foreign)], vec![], None, false),
        (vec![own()], vec![at(1, Kind::Foreign)], None, false),
        (vec![own()], vec![at(2, Kind::Silent)], None, false),
        (vec![own()], vec![], Some(terminating), false),
    ] {
        let (mut world, case) = (world(), format!("{here:?} {there:?} {other:?}"));
        world.bind("web", 1, ip(7));
        world.report_pod(pod("web"), Some(status(1, ip(7))));
        world.report_pod(pod("other"), other);
        assert_eq!(world.run(30, &[&here, &there]), 0, "the holder keeps it");
        assert_eq!(
            world.reasons(),
            Vec::from_iter(is_duplicate.then_some(Reason::DuplicateAddress)),
            "{case}"
        );
        world.release(ip(7));
        world.round();
        assert!(world.is_withheld(ip(7)) || !is_duplicate, "{case}");
    }
}

/// Promise: Kubernetes' word about a claim's former holder is no finding. A sandbox that really has the address is one (the control).
#[test]
fn a_fenced_pod_is_no_user_of_its_claim() {
    let (mut world, key) = (world(), pod("db-0"));
    world.apply(Command::CreateClaim(CreateClaim {
        name: ClaimName::of_pod(key.cluster, key.namespace, key.name),
        vswitch: world
            .ledger
            .vswitch_containing(ip(7))
            .expect("a vSwitch")
            .id,
        addresses: vec![ip(7)],
        policy: Policy::Never,
        security_groups: Vec::new(),
    }));
    world.report_pod(pod("db-0"), Some(status(1, ip(7))));
    world.run(60, &[&[seen(ip(7), 1, Kind::Silent)]]);
    assert_eq!(world.reasons(), []);
    world.run(30, &[&[], &[seen(ip(7), 2, Kind::Foreign)]]);
    assert_eq!(world.reasons(), [Reason::ClaimInUse]);
}

/// Promise: annotations take nothing from a holder and at most half of a subnet, also under a new leader. What a kernel confirms has no
/// limit (the control).
#[test]
fn annotations_cannot_drain_a_subnet() {
    let mut world = world();
    world.bind("web", 1, ip(7));
    let withheld = |world: &World| {
        (0..=255)
            .filter(|last| world.is_withheld(ip(*last)))
            .count()
    };
    for _ in 0..2 {
        world.audit = Audit::default();
        for last in 0..=255 {
            let report = PodReport {
                status: Vec::new(),
                annotated: vec![ip(last)],
                ..status(2, ip(last))
            };
            world.report_pod(pod(&format!("liar-{last}")), Some(report));
        }
        world.run(60, &[&[seen(ip(7), 7, Kind::Assigned)]]);
        assert_eq!(withheld(&world), 126);
        assert_eq!(
            world.reasons(),
            [Reason::NetworkStatusIgnored, Reason::AddressesWithheld]
        );
    }
    let real: Vec<Sighting> = (0..=255)
        .map(|last| seen(ip(last), last.into(), Kind::Foreign))
        .collect();
    world.run(1, &[&[], &real]);
    assert_eq!(withheld(&world), 253);
    assert!(world.ledger.holder(ip(7)).is_some());
}

/// Promise: while a silent node keeps a former leader's addresses withheld, other annotations get no second half. Control: they
/// get theirs once those addresses are free.
#[test]
fn an_election_does_not_renew_the_limit() {
    let mut world = world();
    for range in [2..128, 128..250] {
        world.audit = Audit::default();
        for last in range {
            let report = PodReport {
                status: Vec::new(),
                annotated: vec![ip(last)],
                // No agent refutes it there.
                ..status(3, ip(last))
            };
            let key = pod(&format!("liar-{last}"));
            world.report_pod(key, Some(report));
        }
        world.run(60, &[&[]]);
    }
    let later = |world: &World| (128..250).filter(|at| world.is_withheld(ip(*at))).count();
    assert!(later(&world) <= 1);
    world.run(60, &[&[], &[]]);
    assert_eq!(later(&world), 122);
}

/// Promise: a new leader frees nothing before every witness has spoken, and names those that have not.
#[test]
fn a_new_leader_waits_for_all_witnesses() {
    let mut world = world();
    world.bind("web", 2, ip(9));
    world.run(1, &[&[], &[seen(ip(7), 1, Kind::Foreign)]]);
    world.audit = Audit::default();
    let gaps = |world: &World| {
        Vec::from_iter(
            world
                .audit
                .gaps(&world.ledger, world.now_ms)
                .into_iter()
                .map(|gap| (gap.node, gap.for_ms)),
        )
    };
    assert_eq!(world.run(61, &[&[]]), 0);
    assert_eq!(gaps(&world), [(Some(node(2)), 60_000)]);
    let findings = world.audit.findings(&world.ledger);
    assert!(findings[0].message.contains("has not reported"));
    let operator = |heard_ms| {
        [(
            pod("any").cluster,
            ReporterStatus {
                heard_ms,
                is_expected: true,
            },
        )]
        .into()
    };
    world.audit.report_sources(operator(None));
    assert_eq!(world.run(10, &[&[], &[]]), 0);
    assert_eq!(gaps(&world), [(None, 70_000)]);
    world.audit.report_sources(operator(Some(world.now_ms)));
    world.round();
    assert!(!world.is_withheld(ip(7)) && gaps(&world).is_empty());
}

/// Promise: a warm address is withheld at once, and a lent one only when its own agent returns it: it may give it to a pod until then.
#[test]
fn a_lent_address_waits_for_its_agent() {
    let mut world = world();
    let (node, vswitch) = (
        world.node_id(1),
        world
            .ledger
            .vswitch_containing(ip(7))
            .expect("a vSwitch")
            .id,
    );
    let session = world.ledger.open_session(node).expect("a session").epoch;
    world.apply(Command::Stock(Stock {
        vswitch,
        node,
        eni: None,
        addresses: vec![ip(7), ip(8)],
    }));
    let before = world.ledger.revision();
    world.apply(Command::Lend(Lend {
        node,
        session,
        addresses: vec![ip(8)],
        returned: None,
    }));
    world.run(
        1,
        &[
            &[],
            &[seen(ip(7), 1, Kind::Foreign), seen(ip(8), 2, Kind::Foreign)],
        ],
    );
    assert!(world.is_withheld(ip(7)));
    assert_eq!(
        world.audit.compare(&world.ledger, world.now_ms).lent,
        [ip(8)].into()
    );
    let now = world.ledger.revision();
    for (returned_by, returned_at, is_withheld) in [
        (world.node_id(2), now, false),
        (node, before, false),
        (node, now, true),
    ] {
        world.apply(Command::Withhold(Withhold {
            addresses: vec![ip(8)],
            returned_by,
            returned_at,
        }));
        assert_eq!(world.is_withheld(ip(8)), is_withheld);
    }
    assert_eq!(berth_domain::invariant::check_all(&world.ledger), []);
}

/// Promise: the audit compares nothing while nothing changes. A change to the ledger makes it
/// compare only the changed address, unless the audit has missed the change.
#[test]
fn only_changes_cause_comparisons() {
    let compared = |world: &mut World| world.audit.compare(&world.ledger, world.now_ms).compared;
    let mut world = world();
    for last in 7..10 {
        let name = format!("web-{last}");
        world.bind(&name, 1, ip(last));
        world.report_pod(pod(&name), Some(status(1, ip(last))));
    }
    assert_eq!([compared(&mut world), compared(&mut world)], [3, 0]);

    let release = |world: &mut World, last| {
        let row = world
            .ledger
            .holder(ip(last))
            .expect("an allocation")
            .clone();
        world.apply(Command::Release(Release {
            key: row.key.as_ref().clone(),
            node: row.node,
            boot: row.boot.clone(),
            invoked_at_ms: 1,
            generation: Some(row.generation),
            proof: Proof::Del,
            pod_gone: false,
        }));
    };
    release(&mut world, 7);
    assert_eq!(compared(&mut world), 1);

    let uninformed = std::mem::take(&mut world.audit);
    release(&mut world, 8);
    world.audit = uninformed;
    assert_eq!(compared(&mut world), 3);
}
