//! Claims that were stored before cluster version 8. Their rows do not record whether a pod has
//! used them, so either the history or `berthctl check --repair` has to end them.

mod old_data;

use crate::programs::berthctl;
use berth_domain::row::Policy;
use berth_testkit::berthctl::Facts;
use berth_testkit::polling::wait_for;
use old_data::{History, OldData};

/// Promise: after the upgrade, the history ends a `delete` claim that an agent's DEL has left
/// behind. The control: an unused claim stays.
#[test]
fn the_history_ends_a_leaked_claim() {
    let mut old = OldData::new();
    old.create_claim("unused-0", "10.8.0.10", Policy::Delete);
    old.leak_claim("leaked-0", "10.8.0.11");
    let (_folder, cluster) = old.start_server(History::Kept);
    let endpoint = cluster.endpoints()[0].clone();
    let exists = |claim| berthctl(&endpoint, &["claim", "show", claim]).exit == 0;
    assert!(exists("one/shop/leaked-0"), "without facts nobody is gone");
    let _facts = Facts::hold(&[&endpoint], "one", &[r#"{"kind":"synced"}"#]);
    wait_for("the leaked claim ends", || !exists("one/shop/leaked-0"));
    assert!(exists("one/shop/unused-0"));
}

/// Promise: an old claim that ends with its pod, and whose pod does not exist, is found; a dry run changes nothing; a repair
/// ends it, with who asked and why in the history; then there is nothing left to mend.
#[test]
fn what_is_kept_for_nobody_is_mended() {
    let mut old = OldData::new();
    old.create_claim("gone-0", "10.8.0.10", Policy::Delete);
    old.create_claim("kept-0", "10.8.0.11", Policy::Never);
    old.create_claim("here-0", "10.8.0.12", Policy::Delete);
    let (_folder, cluster) = old.start_server(History::Expired);
    let endpoint = cluster.endpoints()[0].clone();
    let plan = || berthctl(&endpoint, &["check", "--repair", "--dry-run"]).good();
    assert_eq!(
        plan()["findings"],
        serde_json::json!([]),
        "without facts nobody is gone"
    );
    let _facts = Facts::hold(
        &[&endpoint],
        "one",
        &[
            r#"{"kind":"pod","namespace":"shop","name":"here-0","uid":"1","node":"worker-1"}"#,
            r#"{"kind":"synced"}"#,
        ],
    );
    for _ in 0..2 {
        let findings = plan()["findings"].clone();
        let findings = findings.as_array().expect("a list");
        let what: Vec<&str> = findings
            .iter()
            .filter_map(|row| row["what"].as_str())
            .collect();
        assert_eq!(
            what,
            ["claim one/shop/gone-0 should have been deleted with its pod, which no longer exists"]
        );
        assert_eq!(findings[0]["state"], "planned");
    }
    berthctl(&endpoint, &["check"]).good();
    let mend = ["check", "--repair", "--reason", "left over"];
    let mended = berthctl(&endpoint, &mend).good();
    assert_eq!(mended["findings"][0]["state"], "done", "{mended}");
    assert_eq!(plan()["findings"], serde_json::json!([]));
    let gone = berthctl(&endpoint, &["claim", "show", "one/shop/gone-0"]).refused();
    assert!(gone.contains("does not exist"), "{gone}");
    for pod in ["one/shop/kept-0", "one/shop/here-0"] {
        berthctl(&endpoint, &["claim", "show", pod]).good();
    }
    let history = berthctl(&endpoint, &["history", "--claim", "one/shop/gone-0"]).good();
    let last = history["events"]
        .as_array()
        .and_then(|events| events.last().cloned());
    let last = last.expect("it has one");
    assert_eq!(
        (&last["cause"], &last["reason"]),
        (&"repair".into(), &"left over".into())
    );
}
