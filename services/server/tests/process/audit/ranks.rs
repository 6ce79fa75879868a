//! Which witness counts when they disagree, and what a namespace can withhold and learn.

use super::decisions::{ip, world};
use super::world::{PodReport, World, node, pod, seen, status};
use berth_conventions::reason::Reason;
use berth_domain::address::AddressRange;
use berth_domain::command::{Command, Note, NoteVSwitch};
use berth_domain::id::{Namespace, NetworkName, VSwitchName};
use berth_domain::row::{NetworkRanges, Quota};
use berthd_facts::audit::{Audit, Kind, Object, PodKey};

fn annotation(addresses: impl IntoIterator<Item = u8>) -> PodReport {
    PodReport {
        status: Vec::new(),
        annotated: addresses.into_iter().map(ip).collect(),
        ..status(1, ip(0))
    }
}

fn in_lab(name: &str) -> PodKey {
    PodKey {
        namespace: Namespace::new("lab").expect("a name"),
        ..pod(name)
    }
}

fn note(note: Note) -> Command {
    let name = VSwitchName::new("pods").expect("a name");
    Command::NoteVSwitch(NoteVSwitch { name, note })
}

fn lab_quota(addresses: u32) -> Command {
    let key = in_lab("any");
    Command::SetQuota(Quota {
        cluster: key.cluster,
        namespace: key.namespace,
        addresses: Some(addresses),
        static_addresses: None,
    })
}

fn may_take(world: &mut World, name: &str) -> bool {
    world
        .audit
        .allow_pod(ip(7), &pod(name), Some(&node(1)), world.now_ms)
}

/// Promise: a later, complete scan refutes a status or annotation without a sandbox. Controls: an earlier or partial scan does not, and
/// none refutes what a guest or DPDK may use.
#[test]
fn a_scan_refutes_a_pod_without_a_sandbox() {
    let first_interface = "192.0.2.1".parse().expect("an address");
    let dpdk = PodReport {
        status: vec![first_interface],
        ..annotation([7])
    };
    let guest = PodReport {
        has_own_kernel: true,
        ..status(1, ip(7))
    };
    for (report, scan, stays) in [
        (status(1, ip(7)), vec![], false),
        (annotation([7]), vec![], false),
        (dpdk.clone(), vec![], false),
        (dpdk, vec![seen(first_interface, 1, Kind::Foreign)], true),
        (guest, vec![], true),
    ] {
        let mut world = world();
        world.run(1, &[&scan]);
        world.report_pod(pod("db"), Some(report.clone()));
        world.run(10, &[]);
        world
            .audit
            .report_partial_scan(node(1), scan.clone(), "hidden".into(), world.now_ms);
        world.round();
        assert!(world.is_withheld(ip(7)), "{report:?}");
        world.run(1, &[&scan]);
        assert_eq!(world.is_withheld(ip(7)), stays, "{report:?}");
    }
}

/// Promise: a pod may take what only its own annotation withholds. Controls: not against another witness, one that a new leader has not
/// heard, or another pod's cooling period.
#[test]
fn an_annotation_neither_blocks_its_pod_nor_wins_an_address() {
    for (last_holder, is_allowed) in [("db", true), ("other", false)] {
        let mut world = world();
        world.bind(last_holder, 1, ip(7));
        world.report_pod(pod("db"), Some(annotation([7])));
        world.round();
        world.release(ip(7));
        world.run(20, &[]);
        assert!(world.is_withheld(ip(7)) && !may_take(&mut world, "third"));
        assert_eq!(may_take(&mut world, "db"), is_allowed);
        world.run(30, &[]);
        assert!(may_take(&mut world, "db"));
        world.run(1, &[&[seen(ip(7), 1, Kind::Foreign)]]);
        assert!(!may_take(&mut world, "db"));
        world.audit = Audit::default();
        world.report_pod(pod("db"), Some(annotation([7])));
        world.round();
        assert!(!may_take(&mut world, "db"));
    }
}

/// Promise: annotations obey a vSwitch's namespaces, a quota and a network's range, whichever came first, and hide no other namespace's.
/// A wide quota takes nothing away (the control).
#[test]
fn a_namespace_withholds_only_what_it_could_get() {
    let range = Note::Ranges(NetworkRanges {
        cluster: pod("any").cluster,
        network: NetworkName::new("storage").expect("a name"),
        ranges: vec![AddressRange {
            first: ip(10),
            last: ip(19),
        }],
    });
    for (limit, expected) in [
        (note(Note::Namespaces(vec![pod("any").namespace])), 0),
        (lab_quota(0), 0),
        (lab_quota(3), 3),
        (note(range), 5),
        (lab_quota(100), 10),
    ] {
        for seconds_without_limit in [0, 5] {
            let mut world = world();
            world.report_pod(in_lab("copy"), Some(annotation(10..20)));
            world.run(seconds_without_limit, &[]);
            world.apply(limit.clone());
            world.round();
            assert_eq!(world.run(5, &[]), 0, "it has settled");
            let withheld = (10..20).filter(|last| world.is_withheld(ip(*last)));
            assert_eq!(withheld.count(), expected, "{limit:?}");
            assert_eq!(
                world.reasons().contains(&Reason::NetworkStatusIgnored),
                expected < 10
            );
            world.report_pod(pod("db"), Some(annotation([10, 19])));
            world.round();
            assert!(world.is_withheld(ip(10)) && world.is_withheld(ip(19)));
        }
    }
}

/// Promise: a node with a pod's address is reported, also while its links change. Nodes that share another address are not (the control).
#[test]
fn a_node_with_a_pods_address_is_a_duplicate() {
    for (address, reasons) in [(ip(7), vec![Reason::DuplicateAddress]), (ip(1), vec![])] {
        let mut world = world();
        world.bind("db", 1, ip(7));
        for id in [12, 14, 13] {
            let here = [seen(ip(7), 1, Kind::Assigned), seen(ip(1), 2, Kind::Host)];
            world.run(10, &[&here, &[seen(address, id, Kind::Host)]]);
        }
        assert_eq!(world.reasons(), reasons);
    }
}

/// Promise: a pod's finding names no pod of another namespace. The administrators' names both (the control).
#[test]
fn a_duplicate_names_no_other_tenant() {
    for report in [Some(status(2, ip(7))), None] {
        let mut world = world();
        world.bind("db", 1, ip(7));
        world.report_pod(in_lab("copy"), report);
        let mut second = seen(ip(7), 2, Kind::Foreign);
        second.user = "pod lab/copy".into();
        world.run(30, &[&[seen(ip(7), 1, Kind::Assigned)], &[second]]);
        let findings = world.audit.findings(&world.ledger);
        assert!(findings.len() > 1 && !matches!(findings[0].object, Object::Pod(_)));
        for finding in findings {
            for name in ["shop/db", "lab/copy"] {
                let is_named = match &finding.object {
                    Object::Pod(pod) => name.starts_with(pod.namespace.as_str()),
                    _ => true,
                };
                assert_eq!(finding.message.contains(name), is_named, "{finding:?}");
            }
        }
    }
}
