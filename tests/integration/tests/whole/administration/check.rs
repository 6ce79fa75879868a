//! `berthctl check`: what it says of a cluster that is well, and of one that is not.

use super::fleet::Fleet;
use crate::programs::{berthctl, steady_leader};
use berth_testkit::berthctl::call;
use berth_testkit::polling::wait_for;
use berth_testkit::process::Cluster;

/// Promise: a cluster under load is found well by a look, by a watch, and by a replay of every member's history.
#[test]
fn a_cluster_that_is_well_is_found_well() {
    let cluster = Cluster::start_with(3, &steady_leader()).expect("a cluster");
    let endpoints = cluster.endpoints();
    let mut fleet = Fleet::new(&endpoints, "10.8.0.0/20");
    fleet.start(100);
    let asked = endpoints[0].clone();
    let looking = std::thread::spawn(move || {
        let looked = berthctl(
            &asked,
            &["check", "--watch", "--every", "200ms", "--looks", "4"],
        );
        (berthctl(&asked, &["check", "--history"]), looked)
    });
    while !looking.is_finished() {
        fleet.start(2);
        fleet.end(2);
        // An unpaced load would lengthen the history that the check replays.
        let pause_ms = berth_testkit::repetitions(200, 0);
        std::thread::sleep(std::time::Duration::from_millis(pause_ms));
    }
    let (checked, looked) = looking.join().expect("looked");
    let report = checked.good();
    assert_eq!(report["findings"], serde_json::json!([]));
    let histories = report["histories"].as_array().expect("a list");
    assert_eq!(histories.len(), 3);
    for history in histories {
        assert_eq!(history["replayed"], true, "{history}");
        assert!(history["groups"].as_u64() > Some(100), "{history}");
    }
    let lines: Vec<serde_json::Value> = looked.lines();
    assert!(looked.exit == 0, "{lines:?}");
    assert_eq!(lines.len(), 5, "four looks and the verdict: {lines:?}");
    assert!(
        lines[..4]
            .iter()
            .all(|look| look["holds"] == true && look["answered"] == 3)
    );
    assert_eq!(lines[4]["broken"], 0);
}

/// Promise: a member that does not answer is named, and so is a cluster that has no quorum.
#[test]
fn silence_is_found() {
    let mut cluster = Cluster::start(3).expect("a cluster");
    let endpoints = cluster.endpoints();
    // A member is named by where it is; one that has not said so yet is named by its number.
    wait_for("all members are known", || {
        berthctl(&endpoints[1], &["check"]).exit == 0
    });
    cluster.members()[0].kill().expect("killed");
    wait_for_findings(&endpoints[1..], &[&endpoints[0], "did not answer"]);
    cluster.members()[1].kill().expect("killed");
    wait_for_findings(&endpoints[2..], &["R11"]);
}

/// The faults last, but an election or a slow member can hide them from one look.
fn wait_for_findings(endpoints: &[String], parts: &[&str]) {
    let checked = wait_for("the findings", || {
        let checked = call(endpoints, &["check", "--timeout", "3s"]);
        let findings = checked.json["findings"].to_string();
        if parts.iter().all(|part| findings.contains(part)) {
            Ok(checked)
        } else {
            Err(findings + &checked.stderr)
        }
    });
    checked.refused();
}

/// Negative control: a member whose ledger goes its own way is found, by the ledgers and by the histories.
#[test]
fn a_member_that_goes_its_own_way_is_found() {
    let setup = berth_testkit::process::Setup::default().planted(2, "forget-repeats");
    let cluster = Cluster::start_with(3, &setup).expect("a cluster");
    let endpoints = cluster.endpoints();
    let mut fleet = Fleet::new(&endpoints, "10.8.0.0/20");
    fleet.start(20);
    wait_for_findings(&endpoints[..1], &["R5: ", "H3: ", &endpoints[2]]);
}
