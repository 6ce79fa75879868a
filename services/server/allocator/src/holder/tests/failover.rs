//! Nodes that hang or are replaced, and what people are told before a node dies.

use super::*;

type Change = fn(&mut Scene);

impl Scene {
    /// The node's kubelet and agent stop, but its kernel answers.
    fn freeze(&mut self, at: usize) {
        self.kill(at);
        for report in self.reports.iter_mut().flatten() {
            report.probes.insert(format!("n{at}"), true);
        }
    }

    fn end_grace_at(&mut self, wall_ms: u64) {
        self.pod
            .addresses
            .get_or_insert_default()
            .grace_ends_wall_ms = Some(wall_ms);
    }

    /// The holder's node and pod are healthy.
    fn healed(mut self) -> Self {
        self.nodes[0].ready = true;
        self.reports[0] = self.reports.iter().flatten().next().cloned();
        self.pod.addresses = None;
        self
    }
}

fn scene(change: Change) -> Scene {
    let mut scene = Scene::new();
    change(&mut scene);
    scene
}

/// Promise: a hung node's pod is fenced once Kubernetes has given it up, by its agent or else by the other nodes. Controls: each
/// missing condition leaves the pod alone.
#[test]
fn a_hung_node_loses_only_pods_that_are_given_up() {
    let hangs: [(Change, &str); 2] = [
        (|scene| scene.report(0).can_drop = true, "Block("),
        (|scene| scene.freeze(0), "Drop("),
    ];
    let controls: [Change; 8] = [
        |scene| scene.pod.addresses = None,
        |scene| scene.end_grace_at(u64::MAX),
        |scene| scene.nodes[0].ready = true,
        |scene| scene.nodes[0].reports_not_ready = true,
        |scene| scene.fencing = Fencing::Manual,
        |scene| scene.pod.name = format!("{VM_POD_PREFIX}db"),
        |scene| scene.facts_age_ms = 20_000,
        |scene| scene.reports.fill(None),
    ];
    for (hang, verdict) in hangs {
        expect(verdict, |scene| {
            hang(scene);
            scene.end_grace_at(1);
        });
        for (number, control) in controls.iter().enumerate() {
            let mut scene = scene(hang);
            scene.end_grace_at(1);
            control(&mut scene);
            let verdict = scene.verdict();
            assert!(
                matches!(verdict, Verdict::Stays | Verdict::Unmet(_)),
                "control {number}: {verdict:?}"
            );
        }
    }
}

/// Promise: an expired session does not replace the confirmations, and only the holder's node may answer probes.
#[test]
fn a_hung_node_needs_confirmations() {
    let cases: [(Change, &str); 3] = [
        (|_| {}, "Drop("),
        (
            |scene| scene.outside.announce = Announce::Bgp,
            "is announced",
        ),
        (|scene| scene.freeze(1), "n1 answers the probes"),
    ];
    for (change, words) in cases {
        expect(words, |scene| {
            scene.freeze(0);
            scene.end_grace_at(1);
            scene.is_expired = true;
            change(scene);
        });
    }
}

/// Promise: a replacement's answers do not count for the dead machine whose address or name it has. Controls: the same signs of life
/// without a replacement.
#[test]
fn a_replacement_is_no_sign_of_life() {
    for dead in [0, 1] {
        expect("answers the probes", |scene| scene.freeze(dead));
        expect("Drop(", |scene| {
            scene.freeze(dead);
            scene.hosts[4] = scene.hosts[dead];
            scene.report(4).probes.remove(&format!("n{dead}"));
        });
        for (boot, words) in [("boot-1", "as unreachable"), ("boot-2", "Drop(")] {
            expect(words, |scene| {
                scene.kill(dead);
                scene.nodes[dead].ready = true;
                scene.nodes[dead].boot_id = boot.into();
            });
        }
    }
}

/// Promise: a namesake's kubelet proves no reboot of a silent machine. Control: the machine's own kubelet does.
#[test]
fn a_namesake_proves_no_reboot() {
    for (machine, is_gone) in [("n9", false), ("n0", true)] {
        let mut scene = scene(|scene| scene.is_expired = true);
        scene.nodes[0].machine_id = machine_id(machine);
        let kubelet = Kubelet::Present {
            is_ready: true,
            boot: "boot-2".into(),
        };
        let verdict = scene.ask(|judge, ledger| {
            judge.verdict(Case {
                row: ledger.allocations_unordered().next().expect("bound"),
                node: ledger.nodes().next().expect("registered"),
                kubelet: &kubelet,
                neighbours: &[],
                is_awaited: false,
                is_machine_off: false,
            })
        });
        assert_eq!(matches!(verdict, Verdict::Gone(_)), is_gone, "{verdict:?}");
    }
}

/// Promise: what people are told of a healthy pod is what happens when its node dies. Only a node that takes a failover away is named.
#[test]
fn the_forecast_agrees_with_the_verdict() {
    fn stop_agent(scene: &mut Scene) {
        scene.freeze(3);
        scene.nodes[3].ready = true;
    }
    fn retire_two(scene: &mut Scene) {
        for at in 1..3 {
            scene.kill(at);
            scene.nodes[at].out_of_service = true;
        }
    }
    let cases: [(Change, &str, &str); 11] = [
        (|_| {}, "other nodes drop", ""),
        (|scene| scene.kill(1), "other nodes drop", ""),
        (retire_two, "other nodes drop", ""),
        (|scene| scene.fencing = Fencing::Lease, "has expired", ""),
        (|scene| scene.fencing = Fencing::Manual, "to overlay", ""),
        (|scene| scene.is_tunnelled = false, "mode overlay", ""),
        (
            |scene| scene.beside_cidrs.push("10.244.0.0/16".into()),
            "beside another pod network",
            "",
        ),
        (stop_agent, "start its agent", "n3"),
        (|scene| scene.freeze(3), "reboot n3", "n3"),
        (
            |scene| (1..3).for_each(|at| scene.kill(at)),
            "start the nodes",
            "n1n2",
        ),
        (
            |scene| {
                stop_agent(scene);
                scene.outside.announce = Announce::Bgp;
            },
            "to lease",
            "",
        ),
    ];
    for (change, words, blockers) in cases {
        let mut dead = scene(change);
        dead.is_expired = true;
        let moves = matches!(dead.verdict(), Verdict::Drop(_) | Verdict::Silenced);
        scene(change).healed().ask(|judge, ledger| {
            let claim = &ledger.claims().next().expect("made").name;
            let told = judge.failover(ledger, claim).expect("the leader");
            assert_eq!(told.is_automatic, moves, "{told:?}");
            assert!(told.explanation.contains(words), "{told:?}");
            let mut named = judge.failover_blockers(ledger);
            named.sort();
            assert_eq!(
                String::from_iter(named.iter().map(|one| one.0.as_str())),
                blockers
            );
        });
    }
}

/// Promise: an owner is told if Kubernetes would make no successor by itself.
#[test]
fn a_pod_without_a_successor_has_no_automatic_failover() {
    for (owner, remedy) in [
        ("StatefulSet/web", "out-of-service"),
        ("DaemonSet/web", "Deployment"),
        ("", "Deployment"),
    ] {
        let mut scene = Scene::new().healed();
        scene.pod.owner = owner.into();
        let told = scene.ask(|judge, ledger| judge.failover(ledger, &ledger.claims().next()?.name));
        let told = told.expect("the leader");
        assert!(
            !told.is_automatic && told.explanation.contains(remedy),
            "{told:?}"
        );
    }
}

/// Promise: a dead machine and its dead replacement count once. Control: two addresses are two nodes.
#[test]
fn one_address_is_one_node() {
    for (host, words) in [(2, "2 of 4"), (3, "2 of 5")] {
        expect(words, |scene| {
            (1..3).for_each(|at| scene.kill(at));
            scene.hosts[2] = host;
        });
    }
}

/// Promise: a tainted Node frees nothing while its machine answers or is not probed yet, unless a lease or the overlay covers the address.
/// Controls: a machine that is off, and an heir that answers in its place.
#[test]
fn a_machine_that_answers_has_a_veto() {
    let cases: [(&str, Change); 7] = [
        ("Vetoed", |_| {}),
        ("Vetoed", |scene| {
            (1..5).for_each(|at| scene.report(at).probes.clear())
        }),
        ("Silenced", |scene| scene.fencing = Fencing::Lease),
        ("Drop", |scene| scene.fencing = Fencing::Overlay),
        ("Gone", |scene| {
            (1..5).for_each(|at| _ = scene.report(at).probes.insert("n0".into(), false))
        }),
        ("Gone", |scene| scene.hosts[1] = scene.hosts[0]),
        ("Gone", |scene| {
            scene.nodes[0].boot_id = "boot-2".into();
            scene.nodes[0].addresses = vec!["192.0.2.1".into()];
        }),
    ];
    for (verdict, change) in cases {
        expect(verdict, |scene| {
            scene.fencing = Fencing::Manual;
            scene.is_expired = true;
            scene.nodes[0].out_of_service = true;
            scene.freeze(0);
            change(scene);
        });
    }
}

/// Promise: a former holder that still answers is reported. Controls: one that is off, has a lease, or still holds its address.
#[test]
fn a_former_holder_that_answers_is_reported() {
    let cases: [(usize, Change); 4] = [
        (1, |scene| scene.freeze(0)),
        (0, |_| {}),
        (0, |scene| {
            scene.freeze(0);
            scene.fencing = Fencing::Lease;
        }),
        (0, |scene| {
            scene.freeze(0);
            scene.is_released = false;
        }),
    ];
    for (count, change) in cases {
        let mut scene = Scene::new();
        scene.is_released = true;
        change(&mut scene);
        assert_eq!(scene.ask(|judge, _| judge.former_holders().len()), count);
    }
}
