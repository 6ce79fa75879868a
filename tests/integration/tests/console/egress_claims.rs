//! berthctl's commands for egress claims, on a real server. No agent runs, so no node has ports.

use crate::world::*;
use serde_json::{Value, json};

const NAME: &str = "shop/egress=partner";
const CREATE: &str = "claim create shop/egress=partner --vswitch pods";

fn announced_world() -> World {
    let world = World::new("10.0.3.0/24");
    world.ctl("vswitch set pods --announce link");
    world
}

fn spec(world: &World) -> Value {
    world.json(&format!("claim show {NAME}"))["egress"]["spec"].take()
}

/// Promise: berthctl creates an egress claim, changes one setting while it keeps the others, empties a list, and deletes the claim.
#[test]
fn each_setting_changes_alone() {
    let world = announced_world();
    let made = world.json(&format!(
        "{CREATE} --address 10.0.3.130 -l app=billing --destination 203.0.113.0/24 --except 203.0.113.8,␣203.0.113.7, --description bank"
    ));
    assert_eq!(made["addresses"], json!(["10.0.3.130"]));
    let mut expected = json!({
        "pod_selector": "app=billing", "destinations": ["203.0.113.0/24"], "except": ["203.0.113.7/32", "203.0.113.8/32"],
        "ports_per_node": 2_016,
    });
    assert_eq!(spec(&world), expected);
    for (options, field, value) in [
        ("--ports-per-node 64", "ports_per_node", json!(64)),
        ("--all-pods", "pod_selector", json!("")),
        ("--pod-labels app=pay", "pod_selector", json!("app=pay")),
        ("--destination=", "destinations", json!([])),
        ("--except FD00::1", "except", json!(["fd00::1/128"])),
        ("--except=", "except", json!([])),
        ("--ports-per-node default", "ports_per_node", json!(2_016)),
    ] {
        let changed = world.json(&format!("claim set {NAME} {options}"));
        expected[field] = value;
        assert_eq!(changed["egress"]["spec"], expected, "{options}");
        assert_eq!(changed["description"], "bank");
    }
    world.ctl(&format!("claim delete {NAME}"));
    assert_eq!(world.json("claim list")["items"], json!([]));
}

/// Promise: no slip selects a whole namespace, replaces a claim or leaves half a claim, and each refusal names the option that helps.
#[test]
fn a_slip_changes_nothing() {
    let world = announced_world();
    for (options, expected) in [
        ("--except 10.1.0.0/16", "or --all-pods"),
        ("--pod-labels=", "use --all-pods"),
        ("--pod-labels app=a=b", "--pod-labels app=a=b: "),
        ("--all-pods --except 10.1.0.1/16", "--except 10.1.0.1/16: "),
        ("--all-pods --destination bank", "--destination bank: "),
        ("--all-pods --ports-per-node 5", "--ports-per-node 5: "),
        ("--all-pods --policy ttl=1h", "leave out --policy"),
    ] {
        world.refuses(&format!("{CREATE} {options}"), expected);
    }
    world.refuses("claim create shop/partner --vswitch pods --all-pods", NAME);
    assert_eq!(world.json("claim list")["items"], json!([]));

    let first = format!("{CREATE} -l app=billing --request-id first");
    let made = world.json(&first);
    assert_eq!(world.json(&first)["id"], made["id"]);
    for options in ["--all-pods", "--all-pods --request-id second"] {
        world.refuses(&format!("{CREATE} {options}"), "`berthctl claim set ");
    }
    assert_eq!(spec(&world)["pod_selector"], "app=billing");
}

/// Promise: without any option of an egress claim, `claim create` only reserves the address, as it did in release 0.8.0. The command that
/// it prints then selects pods.
#[test]
fn a_claim_without_a_selector_only_reserves_its_address() {
    let world = announced_world();
    assert_eq!(world.json(CREATE)["egress"], json!(null));
    world.json(&format!("claim set {NAME} --pod-labels app=billing"));
    assert_eq!(spec(&world)["pod_selector"], "app=billing");
}

/// Promise: the list's CSV has `except` as its last column, and an import of it names the command that restores all settings.
#[test]
fn an_import_names_the_command_for_the_settings() {
    let world = announced_world();
    world.ctl(&format!(
        "{CREATE} -l app=billing --destination 203.0.113.0/24 --except 203.0.113.7,203.0.113.8 --ports-per-node 64"
    ));
    let csv = world.ctl("claim list -o csv");
    let header = csv.lines().next().expect("a header");
    assert!(header.ends_with(",EGRESS.SPEC.EXCEPT"), "{header}");
    let file = world.cluster.folder().join("claims.csv");
    std::fs::write(&file, csv).expect("written");

    let copy = announced_world();
    let import = format!("import csv {}", file.display());
    let report = copy.ctl(&import);
    let shown = copy.ctl(&format!("claim show {NAME}"));
    assert!(shown.contains("selects no pods yet"), "{shown}");
    copy.refuses(&format!("claim set {NAME} --except="), "or --all-pods");
    let (_, rest) = report.split_once("`berthctl ").expect(&report);
    copy.ctl(rest.split_once('`').expect(&report).0);
    assert_eq!(spec(&copy), spec(&world));
    assert!(!copy.ctl(&import).contains("claim set"));
}
