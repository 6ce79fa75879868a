//! Old rules for restores, and for the nodes' reports after them.

use super::*;
use crate::address::AddressRange;
use crate::apply::SETTLE_MS;
use crate::ledger::CloudGate;

const ADDRESS: &str = "10.0.0.9";

fn on_eni(world: &World, address: &str) -> Live {
    Live {
        eni: Some(name("eni-1", EniId::new)),
        ..running(world.add("a", address))
    }
}

fn is_quarantined(world: &World, address: &str) -> bool {
    matches!(world.state(address), Some(AddressState::Quarantined { .. }))
}

/// A restored cloud in which a pod has started on an ENI since the restore.
fn with_new_pod(version: ClusterVersion) -> Cloudy {
    let mut cloud = in_pool(version, NodeMode::Shared, 2, 3);
    cloud.in_use(&["10.2.0.5"]);
    restore(&mut cloud.world);
    report_the_rest(&mut cloud.world);
    assert!(!cloud.world.ledger.has_taken_over());
    cloud.bind("a", "10.2.0.5");
    cloud
}

/// Promise: from version 5 on, a claim's next pod waits after any release during a recovery.
#[test]
fn a_claim_settles_during_a_recovery() {
    changed_in(V5, [0, SETTLE_MS], |version| {
        let mut world = World::at(version);
        world.claim(ADDRESS, Policy::Never);
        let holder = world.bind(world.add_static("a", ADDRESS));
        restore(&mut world);
        world.release(Release {
            proof: Proof::Admin,
            generation: Some(holder.generation),
            ..world.del("a")
        });
        match only_claim(&world).state {
            ClaimState::Held { settled_at_ms, .. } => settled_at_ms - world.now_ms,
            ClaimState::Bound { .. } => panic!("it is still bound"),
        }
    });
}

/// Promise: from version 5 on, the end of an exclusion does not free a reported pod's address.
#[test]
fn an_exclusion_ends_around_a_reported_pod() {
    changed_in(V5, [false, true], |version| {
        let mut world = World::at(version);
        let (first, last) = (ip(ADDRESS), ip(ADDRESS));
        world.done(Command::SetVSwitch(SetVSwitch {
            exclusions: vec![AddressRange { first, last }],
            ..set_vswitch(None)
        }));
        restore(&mut world);
        let (node, pod) = (world.nodes[0], running(world.add("a", ADDRESS)));
        report(&mut world, node, vec![pod]);
        assert!(accepts(&mut world, Command::SetVSwitch(set_vswitch(None))));
        is_quarantined(&world, ADDRESS)
    });
}

/// Promise: from version 7 on, a reported static pod is a stray until all nodes have reported.
#[test]
fn a_static_pod_waits_for_all_reports() {
    changed_in(V7, [0, 1], |version| {
        let mut world = World::at(version);
        world.claim(ADDRESS, Policy::Never);
        restore(&mut world);
        let (node, pod) = (world.nodes[0], running(world.add_static("a", ADDRESS)));
        report(&mut world, node, vec![pod]);
        world.ledger.strays().count()
    });
}

/// Promise: from version 7 on, a reported pod gets an address that counted as used outside Berth.
#[test]
fn a_foreign_address_goes_to_its_reported_pod() {
    changed_in(V7, [false, true], |version| {
        let Cloudy {
            mut world, node, ..
        } = with_foreign_address(version);
        restore(&mut world);
        let pod = running(world.add("a", "10.1.0.9"));
        report(&mut world, node, vec![pod]);
        world.ledger.holder(ip("10.1.0.9")).is_some()
    });
}

/// Promise: from version 7 on, an address that counted as used outside Berth is quarantined if a
/// stray has it. The stray has its own generation.
#[test]
fn a_stray_quarantines_a_foreign_address() {
    changed_in(V7, [(false, false), (true, true)], |version| {
        let Cloudy {
            mut world, node, ..
        } = with_foreign_address(version);
        restore(&mut world);
        let mut pod = running(world.add("a", "10.1.0.9"));
        pod.addresses.push(ip("10.1.0.10"));
        report(&mut world, node, vec![pod]);
        let stray = world.ledger.strays().next().expect("a stray");
        (is_quarantined(&world, "10.1.0.9"), stray.details.is_some())
    });
}

/// Promise: from version 7 on, a node can report after the recovery has closed.
#[test]
fn a_late_report_is_accepted() {
    changed_in(V7, [false, true], |version| {
        let mut world = World::at(version);
        restore(&mut world);
        report_the_rest(&mut world);
        world.ledger.accepts_late_report(world.nodes[0])
    });
}

/// Promise (A8): from version 13 on, a stray does not become an allocation that its interface's
/// tombstone contradicts. It still keeps its address.
#[test]
fn a_stray_is_not_adopted_against_a_tombstone() {
    changed_in(
        V13,
        [(Phase::Bound, vec!["A8"]), (Phase::Quarantined, Vec::new())],
        |version| {
            let mut world = World::at(version);
            world.bind(world.add("a", ADDRESS));
            restore(&mut world);
            // Two nodes report the same sandbox, as machines do that were cloned while running.
            for node in world.nodes {
                let namesake = running(world.add("a", ADDRESS));
                report(&mut world, node, vec![namesake]);
            }
            let del = world.del("a");
            assert!(accepts(&mut world, Command::Release(del)));
            let broken = crate::invariant::check_all(&world.ledger);
            (
                world.ledger.phase(ip(ADDRESS)),
                Vec::from_iter(broken.iter().map(|rule| rule.id)),
            )
        },
    );
}

/// Promise: from version 8 on, the ledger records when its cluster was founded and restored.
#[test]
fn the_times_of_a_cluster_are_recorded() {
    changed_in(V8, [(false, false), (true, true)], |version| {
        let mut world = World::at(version);
        restore(&mut world);
        let recovery = world.ledger.recovery().expect("one");
        let founded_wall_ms = world.ledger.position().founded_wall_ms;
        (founded_wall_ms > 0, recovery.restored_wall_ms.is_some())
    });
}

/// Promise: from version 11 on, a restore records that an earlier one may have lost claims.
#[test]
fn an_earlier_loss_is_recorded() {
    changed_in(V11, [false, true], |version| {
        let mut world = World::at(version);
        restore(&mut world);
        restore(&mut world);
        world.ledger.recovery().expect("two").earlier_loss.is_some()
    });
}

/// Promise: from version 10 on, a restored cluster starts no job for a node that has not reported.
#[test]
fn jobs_wait_for_a_report() {
    changed_in(V10, [true, false], |version| {
        let mut cloud = in_pool(version, NodeMode::Shared, 2, 3);
        restore(&mut cloud.world);
        cloud.world.done(Command::ConfirmNode(ConfirmNode {
            node: cloud.node,
            word: Word::Admin,
            live: Vec::new(),
        }));
        report_the_rest(&mut cloud.world);
        let plan = cloud.create(&["10.2.0.5"]);
        accepts_plan(&mut cloud, plan)
    });
}

/// Promise: from version 10 on, the row of a node in a pool records its report.
#[test]
fn a_node_records_its_report() {
    changed_in(V10, [false, true], |version| {
        let mut cloud = in_pool(version, NodeMode::Shared, 2, 3);
        restore(&mut cloud.world);
        report_the_rest(&mut cloud.world);
        cloud.world.ledger.has_reported(cloud.node)
    });
}

/// Promise: from version 10 on, starting a pod on an ENI does not count as a take-over.
#[test]
fn a_take_over_needs_a_command() {
    changed_in(V10, [true, false], |version| {
        with_new_pod(version).world.ledger.has_taken_over()
    });
}

/// Promise: a take-over from before version 10 outlives every upgrade, and is stored from that
/// version on.
#[test]
fn an_upgrade_keeps_a_take_over() {
    changed_in(V10, [false, true], |version| {
        let mut world = with_new_pod(V8).world;
        let mut gate = CloudGate::of(&world.ledger);
        world.raise(version);
        let upgrade = world.groups.last().expect("the upgrade");
        upgrade
            .changes
            .iter()
            .for_each(|change| gate.observe(change));
        assert!(world.ledger.has_taken_over() && !gate.is_closed());
        world.ledger.cluster_row().took_over_in.is_some()
    });
}

/// Promise: from version 10 on, an ENI is not deleted while a stray runs on it.
#[test]
fn a_strays_eni_is_not_deleted() {
    changed_in(V10, [true, false], |version| {
        let mut cloud = in_pool(version, NodeMode::Shared, 2, 3);
        let eni = cloud.in_use(&["10.2.0.5"]);
        restore(&mut cloud.world);
        let stray = on_eni(&cloud.world, "192.168.0.1");
        report(&mut cloud.world, cloud.node, vec![stray]);
        report_the_rest(&mut cloud.world);
        let trunk_too = false;
        accepts_plan(&mut cloud, Plan::DeleteEni { eni, trunk_too })
    });
}

/// Promise: from version 10 on, a report does not move an ENI on which a job is working.
#[test]
fn a_report_leaves_an_eni_with_its_job() {
    changed_in(V10, [true, false], |version| {
        let mut cloud = Cloudy::at(version);
        let eni = cloud.in_use(&["10.1.0.5"]);
        let addresses = vec![ip("10.1.0.6")];
        let id = cloud.begin(Plan::Assign { eni, addresses });
        let waiting = Job {
            addresses: Vec::new(),
            ..(*cloud.job(id)).clone()
        };
        let other = cloud.far_node();
        restore(&mut cloud.world);
        // The restore has dropped the job. Put it back as one that only waits for a late call.
        cloud.world.ledger.install(&[Change::Job {
            id,
            before: None,
            after: Some(Arc::new(waiting)),
        }]);
        let pod = on_eni(&cloud.world, "10.1.0.5");
        report(&mut cloud.world, other, vec![pod]);
        only_eni(&cloud.world).node == other
    });
}

/// Promise: from version 10 on, a job does not give up an address that a stray uses.
#[test]
fn a_job_leaves_a_strays_address_quarantined() {
    changed_in(V10, [false, true], |version| {
        // Only the older rules start a job while a recovery is open.
        let mut cloud = Cloudy::at(V9);
        cloud.in_use(&["10.1.0.5"]);
        restore(&mut cloud.world);
        remove_node(&mut cloud);
        let world = &mut cloud.world;
        let (node, pod) = (world.nodes[0], running(world.add("a", "10.1.0.5")));
        report(world, node, vec![pod]);
        let raise = SetClusterVersion { to: version };
        assert!(accepts(world, Command::SetClusterVersion(raise)));
        let job = world.ledger.jobs().next().expect("the deletion");
        let deleted = AdvanceJob {
            job: job.id,
            step: job.step,
            attempt: job.attempt,
            report: Report::Deleted,
        };
        assert!(accepts(world, Command::AdvanceJob(deleted)));
        is_quarantined(world, "10.1.0.5")
    });
}

/// Promise: from version 3 on, a recovery records all IDs that the cluster has had, so that ENIs
/// with any of them are found again.
#[test]
fn former_ids_are_kept() {
    changed_in(V3, [(1, false), (2, true)], |version| {
        let mut world = World::at(version);
        restore(&mut world);
        restore(&mut world);
        let recovery = world.ledger.recovery().expect("a recovery");
        let ids = Vec::from_iter(recovery.former_cluster_ids());
        (ids.len(), ids[0].as_str() == "test")
    });
}
