//! Plays seeded accidents, and the stories of the manual, against the shipped planners.

use std::iter::once;

use berth_operator_planner::{Fix, Obstacle};
use berth_servers_sim::accidents::Accident::{self, *};
use berth_servers_sim::planted::Planted;
use berth_servers_sim::run::{Outcome, play};
use berth_servers_sim::script::{Episode, Interruption, Script, Target};
use berth_servers_sim::world::{RELEASE, Storage};
use berth_testkit_core::repetitions;

/// Plays the accidents on a default install, each at its time in seconds, on the node of a voter.
fn story(nodes: usize, events: &[(u64, Accident)]) -> Outcome {
    stories(nodes, &[(Target::Voter, events)])
}

fn stories(nodes: usize, episodes: &[(Target, &[(u64, Accident)])]) -> Outcome {
    let episodes = episodes.iter().map(|(target, events)| Episode {
        target: *target,
        events: events.to_vec(),
    });
    let outcome = play(
        &Script {
            episodes: episodes.collect(),
            ..Script::calm(nodes)
        },
        None,
        true,
    );
    assert_eq!(outcome.failure, None, "{}", outcome.log.join("\n"));
    outcome
}

/// Asserts that no command was needed, that no drain hung, and that the first cluster goes on.
fn assert_lossless(outcome: &Outcome) {
    let log = outcome.log.join("\n");
    assert!(
        outcome.findings.is_empty() && !log.contains("has timed out"),
        "{log}"
    );
    assert_eq!(outcome.cluster_id, "berth", "{log}");
}

fn roles(outcome: &Outcome) -> Vec<&str> {
    outcome
        .servers
        .iter()
        .filter_map(|own| own.split(' ').nth(1))
        .collect()
}

/// Promise: after any accidents, no two clusters serve and no data are destroyed, and a leader follows by itself or after the
/// commands of a finding.
#[test]
fn the_servers_come_back_after_any_accidents() {
    // With the two extra seeds, the operator replaces the servers' pods just at the deadline by
    // which a finding must name a command.
    for seed in (1..=repetitions(25, 5_000)).chain([22_290, 24_587]) {
        let failure = play(&Script::draw(seed), None, false).failure;
        assert_eq!(
            failure, None,
            "see `cargo run --package berth-servers-sim -- --log --seed {seed}`"
        );
    }
}

/// Asserts that some seed reveals `bug`, by a failure that begins with one of `kinds`.
///
/// The search is slow, so it starts at `known_seed`, which has revealed the bug before. If a change
/// to the simulation makes this test slow, replace that number with the printed one.
fn assert_found(bug: Planted, storage: Storage, known_seed: u64, kinds: &[&str]) {
    let reveals_bug = |seed: &u64| {
        let script = Script {
            storage,
            ..Script::draw(*seed)
        };
        let failure = play(&script, Some(bug), false).failure;
        failure.is_some_and(|text| kinds.iter().any(|kind| text.starts_with(kind)))
    };
    let found = once(known_seed).chain(1..=1_000).find(reveals_bug);
    let seed = found.unwrap_or_else(|| panic!("no seed reveals {bug:?}"));
    println!("seed {seed} reveals {bug:?}");
}

/// Promise (negative control): the checks notice each planted bug, as a breach of the promise that it breaks.
#[test]
fn planted_bugs_are_found() {
    use Planted::*;
    use Storage::{Folders, Local};
    let progress = &["a command did not help", "no leader"];
    assert_found(
        ServersIgnoreTheRecord,
        Folders,
        807,
        &["replaced data serve"],
    );
    assert_found(
        EmptyServersCreateClusters,
        Folders,
        3,
        &["two clusters serve"],
    );
    assert_found(SilentMeansDeleted, Folders, 32, &["a cluster is given up"]);
    assert_found(
        RestartDeletesTheClaim,
        Local,
        68,
        &["the only copy is destroyed"],
    );
    assert_found(NamedMeansBound, Folders, 14, progress);
    assert_found(SelectorIsIgnored, Folders, 2, progress);
    assert_found(DamageIsIgnored, Folders, 9, progress);
}

/// Returns a script in which `accident` happens to `hit` of the nodes, and a person rebuilds the
/// cluster.
fn disaster(storage: Storage, nodes: usize, hit: usize, accident: Accident) -> Script {
    let episode = Episode {
        target: Target::Voter,
        events: vec![(0, accident)],
    };
    let mut scripts = (0..20).map(|seed| Script {
        seed,
        storage,
        may_rebuild: false,
        episodes: vec![episode.clone(); hit],
        ..Script::calm(nodes)
    });
    // With some seeds, the administrator dismisses another ledger instead.
    let rebuilds = |script: &Script| play(script, None, false).cluster_id.starts_with("by-hand");
    scripts.find(rebuilds).expect("a seed with a rebuild")
}

/// Plays the script again and again, and interrupts berthctl one step later each time. Ends once
/// the command finishes before the interruption.
fn interrupt_each_step(script: &Script, planted: Option<Planted>) -> impl Iterator<Item = Outcome> {
    let interrupted = (1..).map(move |after_steps| {
        let mut script = script.clone();
        script.interruptions = vec![Interruption {
            after_steps,
            pause_s: 40,
        }];
        play(&script, planted, false)
    });
    interrupted.take_while(|outcome| outcome.interruptions == 1)
}

/// Promise: `recover`, `restore` and `recover --other-ledger continue` can be interrupted after any
/// step. The next run then rebuilds the cluster from the same data, and no volume is destroyed.
#[test]
fn berthctl_continues_after_any_step() {
    for (script, command) in [
        (disaster(Storage::Folders, 3, 2, Destroy), Fix::Recover),
        (disaster(Storage::Local, 3, 2, Destroy), Fix::Recover),
        (disaster(Storage::Local, 1, 1, DamageDisk), Fix::Restore),
        (
            disaster(Storage::Network, 1, 1, Reinstall),
            Fix::ContinueOtherLedger,
        ),
    ] {
        let mut steps = 0;
        for outcome in interrupt_each_step(&script, None) {
            steps += 1;
            assert_eq!(outcome.failure, None, "after step {steps} of {script}");
            assert_eq!(outcome.findings[0].fixes, std::slice::from_ref(&command));
            assert!(outcome.cluster_id.starts_with("by-hand"), "{outcome:?}");
        }
        assert!(steps > 10, "only {steps} steps in {script}");
    }
}

/// Promise: berthctl rebuilds the cluster in spite of each of these obstacles.
#[test]
fn berthctl_gets_past_obstacles() {
    for (seed, obstacle) in [
        (96, "the second server cannot start"),
        (
            1_225,
            "a volume is on a node that the servers' selector excludes",
        ),
        (
            1_364,
            "somebody has deleted the PVC of the last surviving server",
        ),
        (1_415, "a node that may have backups is tainted"),
        (
            1_851,
            "a running server holds a deleted PVC that may have backups",
        ),
        (1_896, "a volume is on a drained node"),
    ] {
        let script = Script {
            may_rebuild: false,
            ..Script::draw(seed)
        };
        let outcome = play(&script, None, false);
        assert_eq!(outcome.failure, None, "{obstacle}");
        assert!(outcome.cluster_id.starts_with("by-hand"), "{obstacle}");
    }
}

/// Promise (negative control): the checks notice a berthctl that forgets its progress, but only if
/// it is interrupted. They also notice one that deletes a PVC whose volume is not retained.
#[test]
fn planted_bugs_of_berthctl_are_found() {
    let script = disaster(Storage::Local, 1, 1, DamageDisk);
    for (bug, expected) in [
        (
            Planted::SourceIsForgotten,
            "an interruption changes the source",
        ),
        (Planted::StartIsForgotten, "a started cluster is replaced"),
    ] {
        assert_eq!(play(&script, Some(bug), false).failure, None);
        let mut failures = interrupt_each_step(&script, Some(bug)).flat_map(|run| run.failure);
        assert!(failures.any(|text| text.starts_with(expected)), "{bug:?}");
    }
    let failure = play(&script, Some(Planted::VolumesLookRetained), false).failure;
    assert!(failure.is_some_and(|text| text.starts_with("berthctl destroys a volume")));
}

/// Promise: an install has three voters on three nodes, and otherwise one.
#[test]
fn the_voters_follow_the_nodes() {
    assert_eq!(roles(&story(1, &[])), ["votes"]);
    assert!(roles(&story(2, &[])).contains(&"learns"));
    assert_eq!(
        roles(&story(1, &[(0, AddNode), (0, AddNode)])),
        ["votes"; 3]
    );
    let shrunk = story(3, &[(0, Drain), (60, Destroy)]);
    assert_lossless(&shrunk);
    assert_eq!(
        roles(&shrunk)
            .iter()
            .filter(|role| **role == "votes")
            .count(),
        1
    );
    assert_eq!(roles(&story(4, &[(0, Drain), (60, Destroy)])), ["votes"; 3]);
}

/// Promise: when the only node is replaced, its drain ends, nothing is lost, and no server is left waiting for a node.
#[test]
fn the_only_node_can_be_replaced() {
    let outcome = story(1, &[(0, AddNode), (60, Drain), (300, Destroy)]);
    assert_lossless(&outcome);
    assert_eq!(outcome.servers, ["berth-0 votes on n2"]);
    assert_eq!(outcome.size, 1);
}

/// Promise: a new node selector moves the vote before the voter restarts. If it selects no node, the voter keeps running.
#[test]
fn a_node_selector_strands_no_voter() {
    for nodes in [2, 3, 4] {
        let outcome = stories(nodes, &[(Target::Other, &[(0, SelectNode)])]);
        assert_lossless(&outcome);
        assert_eq!(roles(&outcome), ["votes"]);
        assert_lossless(&story(nodes, &[(0, SelectNoNode)]));
    }
}

/// Promise: the servers go back to their data after a restore of the namespace or of etcd, and after their PVC was deleted.
#[test]
fn the_servers_find_their_data() {
    assert_lossless(&story(1, &[(0, BackUpNamespace), (10, RestoreNamespace)]));
    assert_lossless(&story(1, &[(0, DeleteClaimAndPod)]));
    assert_lossless(&story(
        2,
        &[
            (0, BackUpEtcd),
            (10, Drain),
            (60, Uncordon),
            (200, RestoreEtcd),
        ],
    ));
}

/// Promise: a disk that returns after a rebuild is the source of another rebuild, and never leads as it was.
#[test]
fn a_returning_disk_is_rebuilt_from() {
    let outcome = story(1, &[(0, BootWithoutDisk), (300, BootWithDisk)]);
    let sources = Vec::from_iter(
        outcome
            .log
            .iter()
            .filter_map(|line| line.split(" is created from ").nth(1)),
    );
    assert!(
        matches!(sources[..], ["None", second] if second.contains("cluster berth")),
        "{sources:?}"
    );
    assert!(outcome.findings.is_empty());
}

/// Promise: a damaged voter is replaced from a complete learner by itself. Without one, a person decides (the control).
#[test]
fn damaged_data_are_never_used_again() {
    for events in [
        &[(0, DamageDisk)][..],
        &[(0, DamageDisk), (60, DeleteClaimAndPod)],
    ] {
        assert!(story(2, events).findings.is_empty());
    }
    assert_eq!(
        story(1, &[(0, DamageDisk)]).findings[0].fixes,
        [Fix::Restore]
    );
}

/// Promise: the finding names the server, its node, the cause and the command.
#[test]
fn the_finding_says_what_to_do() {
    let episodes = vec![Episode {
        target: Target::Voter,
        events: vec![(0, Drain)],
    }];
    let outcome = play(
        &Script {
            replicas: 1,
            episodes,
            ..Script::calm(2)
        },
        None,
        false,
    );
    let [finding] = &outcome.findings[..] else {
        panic!("{outcome:?}");
    };
    let [Fix::Node(node, Obstacle::Cordoned)] = &finding.fixes[..] else {
        panic!("{finding:?}");
    };
    let text = finding.text(&RELEASE);
    assert!(
        text.starts_with(&format!("berth-0 on node {node} does not run")),
        "{text}"
    );
    assert!(
        text.ends_with(&format!("is cordoned: run `kubectl uncordon {node}`")),
        "{text}"
    );
}
