mod fuzz;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::plan::Holder;

fn read<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("well formed")
}

fn definition(name: &str, mut ipam: Value) -> Definition {
    ipam["type"] = "whereabouts".into();
    of_config(
        name,
        &json!({"cniVersion": "0.3.1", "plugins": [{"type": "macvlan", "ipam": ipam}]}),
    )
}

fn of_config(name: &str, config: &Value) -> Definition {
    let config = config.to_string();
    let object =
        json!({"metadata": {"namespace": "shop", "name": name}, "spec": {"config": config}});
    Definition::read(&read(object))
        .expect("readable")
        .expect("of Whereabouts")
}

fn pod(name: &str, network: &str, addresses: &[&str]) -> Pod {
    let status =
        json!([{"name": format!("shop/{network}"), "interface": "net1", "ips": addresses}]);
    let annotations = json!({"k8s.v1.cni.cncf.io/network-status": status.to_string()});
    read(
        json!({"metadata": {"namespace": "shop", "name": name, "uid": name, "annotations": annotations}, "spec": {"nodeName": "n1"}}),
    )
}

/// With the pool of 10.5.0.0/24; entries and reservations are (last byte, pod).
fn survey(
    definitions: Vec<Definition>,
    entries: &[(u8, &str)],
    reserved: &[(u8, &str)],
    pods: Vec<Pod>,
) -> Survey {
    let entry = |pod: &str| json!({"id": format!("sandbox-{pod}"), "podref": format!("shop/{pod}"), "ifname": "net1"});
    let allocations: Value = entries
        .iter()
        .map(|(offset, pod)| (offset.to_string(), entry(pod)))
        .collect();
    let pool = json!({"metadata": {"name": "10.5.0.0-24"}, "spec": {"range": "10.5.0.0/24", "allocations": allocations}});
    let reservation = |(offset, pod): &(u8, &str)| {
        read(json!({"metadata": {"name": format!("10.5.0.{offset}")}, "spec": entry(pod)}))
    };
    let mut findings = Vec::new();
    let records = Records::from_objects(
        vec![read(pool)],
        reserved.iter().map(reservation).collect(),
        &mut findings,
    );
    Survey {
        definitions,
        records,
        pods,
        findings,
    }
}

fn storage() -> Vec<Definition> {
    vec![definition(
        "storage",
        json!({"range": "10.5.0.0/24", "exclude": ["10.5.0.201/30"], "gateway": "10.5.0.1"}),
    )]
}

fn only_plan(survey: Survey, known: &BerthState) -> Plan {
    let (mut plans, _) = survey.plans(&[], known).expect("plans");
    assert_eq!(plans.len(), 1);
    plans.remove(0).1
}

fn found(plan: &Plan) -> Vec<String> {
    let mut findings = plan.findings.clone();
    findings.sort();
    let text = |one: &Finding| {
        format!(
            "{:?} {}",
            one.kind,
            one.address.map(|at| at.to_string()).unwrap_or_default()
        )
    };
    findings.iter().map(text).collect()
}

fn adopted(plan: &Plan) -> Vec<String> {
    let text = |one: &crate::plan::Attachment| {
        format!("{} {} {}", one.addresses[0], one.network, one.container_id)
    };
    plan.attachments.iter().map(text).collect()
}

/// Promise: where pool, reservation and pod disagree, each case is named, every address that a pod may have is adopted, and no leak is.
#[test]
fn disagreements_are_named_and_nothing_is_lost() {
    let pods = vec![
        pod("good", "storage", &["10.5.0.2"]),
        pod("hidden", "storage", &["10.5.0.3"]),
        pod("outside", "storage", &["10.5.0.202"]),
        pod("starting", "other", &[]),
    ];
    let entries = [
        (2, "good"),
        (4, "gone"),
        (5, "starting"),
        (6, "good"),
        (202, "outside"),
    ];
    let reserved = [
        (2, "good"),
        (4, "another"),
        (5, "starting"),
        (7, "gone"),
        (202, "outside"),
    ];
    let plan = only_plan(
        survey(storage(), &entries, &reserved, pods),
        &BerthState::default(),
    );
    let expected = [
        "Untracked 10.5.0.3",
        "Leak 10.5.0.4",
        "Leak 10.5.0.6",
        "Mismatch 10.5.0.4",
        "Mismatch 10.5.0.6",
        "Mismatch 10.5.0.7",
        "Excluded 10.5.0.202",
        "Starting 10.5.0.5",
    ];
    assert_eq!(found(&plan), expected);
    let expected = [
        "10.5.0.2 storage sandbox-good",
        "10.5.0.3 imported hidden-10.5.0.3",
        "10.5.0.202 storage sandbox-outside",
        "10.5.0.5 storage sandbox-starting",
    ];
    assert_eq!(adopted(&plan), expected);
    assert!(!plan.is_blocked());
}

/// Promise: an address that two pods have, or a pod and the gateway, or a pod and another one in Berth, blocks the subnet. Berth's
/// record of the same pod does not.
#[test]
fn duplicates_block_their_subnet() {
    let both = [(2, "one")];
    let plan = |other: &str, holder: &str| {
        let pods = vec![
            pod("one", "storage", &["10.5.0.2"]),
            pod("two", "storage", &[other]),
        ];
        let holder = Holder {
            name: "pod".into(),
            uid: holder.into(),
        };
        let holders = [("10.5.0.9".parse().expect("an address"), holder)].into();
        only_plan(
            survey(storage(), &both, &both, pods),
            &BerthState {
                holders,
                ..BerthState::default()
            },
        )
    };
    for address in ["10.5.0.2", "10.5.0.1", "10.5.0.9"] {
        let plan = plan(address, "another");
        assert!(plan.is_blocked());
        assert_eq!(found(&plan)[0], format!("Duplicate {address}"));
    }
    let repeated = plan("10.5.0.9", "two");
    assert_eq!((found(&repeated), repeated.adopted), (Vec::new(), 1));
}

/// Promise: definitions with parts of one CIDR share a vSwitch that leaves the limits to them; one has both families of `ipRanges`.
#[test]
fn ranges_become_subnets_and_exclusions() {
    let texts = |plan: &Plan| {
        plan.outside_ranges
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    let parts = vec![
        definition("low", json!({"range": "10.5.0.10-10.5.0.19/24"})),
        definition(
            "high",
            json!({"range": "10.5.0.7/24", "range_start": "10.5.0.100", "exclude": ["10.5.0.101"]}),
        ),
    ];
    let plan = only_plan(survey(parts, &[], &[], Vec::new()), &BerthState::default());
    assert_eq!(
        texts(&plan),
        [
            "10.5.0.0-10.5.0.9",
            "10.5.0.20-10.5.0.99",
            "10.5.0.101",
            "10.5.0.255"
        ]
    );
    assert!(!plan.is_blocked() && plan.exclusions.is_empty());
    let stray = json!({"range": "10.5.0.0/24", "range_end": "10.9.9.9"});
    let stray = survey(vec![definition("stray", stray)], &[], &[], Vec::new());
    assert!(only_plan(stray, &BerthState::default()).is_blocked());
    let dual = vec![definition(
        "dual",
        json!({"ipRanges": [{"range": "fd00:5::/120"}, {"range": "10.5.0.0/24"}]}),
    )];
    let pods = vec![
        pod("both", "dual", &["fd00:5::2", "10.5.0.2"]),
        pod("half", "dual", &["10.5.0.3"]),
    ];
    let plan = only_plan(survey(dual, &[], &[], pods), &BerthState::default());
    assert_eq!(plan.attachments.len(), 1);
    assert_eq!(plan.attachments[0].addresses.len(), 2);
    assert_eq!(found(&plan)[0], "Conflict 10.5.0.3");
}

/// Promise: definitions that one vSwitch cannot serve are refused by name; `--network` picks one of two isolated networks.
#[test]
fn overlapping_definitions_are_refused() {
    let with = |ipam| {
        survey(
            [storage(), vec![definition("other", ipam)]].concat(),
            &[],
            &[],
            Vec::new(),
        )
    };
    let isolated = json!({"range": "10.5.0.0/24", "network_name": "blue"});
    for (ipam, words) in [
        (json!({"range": "10.5.0.128/25"}), "overlap"),
        (
            json!({"range": "10.5.0.0/24", "gateway": "10.5.0.254"}),
            "gateways",
        ),
        (isolated.clone(), "different network_names"),
        (
            json!({"range": "10.5.0.0/24", "ipRanges": [{"range": "10.6.0.0/24"}]}),
            "one for each family",
        ),
    ] {
        let plan = only_plan(with(ipam), &BerthState::default());
        let named =
            |one: &Finding| one.message.contains("shop/other") && one.message.contains(words);
        assert!(
            plan.is_blocked() && plan.findings.iter().any(named),
            "{:?}",
            plan.findings
        );
    }
    let (plans, _) = with(isolated)
        .plans(&["other".into()], &BerthState::default())
        .expect("plans");
    let [(group, plan)] = &plans[..] else {
        panic!("{plans:?}")
    };
    assert!(!plan.is_blocked() && group.pools.is_empty());
}

/// Promise: a terminating pod keeps its address, unless the next pod has it by now; that is no duplicate.
#[test]
fn a_terminating_pod_gives_way() {
    let terminating = |name: &str, address: &str| {
        let status =
            json!([{"name": "shop/storage", "interface": "net1", "ips": [address]}]).to_string();
        let annotations = json!({"k8s.v1.cni.cncf.io/network-status": status});
        read(
            json!({"metadata": {"namespace": "shop", "name": name, "uid": name, "annotations": annotations, "deletionTimestamp": "now"}}),
        )
    };
    let pods = vec![
        terminating("earlier", "10.5.0.2"),
        terminating("last", "10.5.0.3"),
        pod("next", "storage", &["10.5.0.2"]),
    ];
    let entries = [(2, "next"), (3, "last")];
    let plan = only_plan(
        survey(storage(), &entries, &entries, pods),
        &BerthState::default(),
    );
    assert_eq!(
        adopted(&plan),
        [
            "10.5.0.2 storage sandbox-next",
            "10.5.0.3 storage sandbox-last"
        ]
    );
    assert_eq!(plan.findings, []);
}

/// Promise: a reservation without a pool's entry is adopted if its pod may be starting with it, and not if the pod runs with another address.
#[test]
fn a_reservation_alone_counts_for_a_starting_pod() {
    let starting = read(json!({"metadata": {"namespace": "shop", "name": "new", "uid": "new"}}));
    let pods = vec![starting, pod("old", "storage", &["10.5.0.2"])];
    let reserved = [(2, "old"), (3, "old"), (4, "new")];
    let plan = only_plan(
        survey(storage(), &[(2, "old")], &reserved, pods),
        &BerthState::default(),
    );
    assert_eq!(
        adopted(&plan),
        [
            "10.5.0.2 storage sandbox-old",
            "10.5.0.4 storage sandbox-new"
        ]
    );
}

/// Promise: the switch keeps exactly what Whereabouts has read, and the audit names every key that it leaves out.
#[test]
fn the_switch_keeps_what_whereabouts_read() {
    let written = json!({
        "ipranges": [{"Range": "10.5.0.0/24", "gateway": "10.5.0.9"}], "Gateway": "10.5.0.1", "route": [{"dst": "0.0.0.0/0"}],
        "routes": [{"dst": "10.0.0.0/8", "gw": "", "via": "10.5.0.2"}], "subnet": "10.6.0.0/24", "addresses": [], "exclude": null,
    });
    let one = definition("storage", written);
    let expected = json!({
        "type": "berth-cni", "vswitch": "v", "ipRanges": [{"range": "10.5.0.0/24"}], "gateway": "10.5.0.1", "routes": [{"dst": "10.0.0.0/8"}],
    });
    assert_eq!(one.ipam_for_berth("v"), expected);
    let plan = only_plan(
        survey(vec![one], &[], &[], Vec::new()),
        &BerthState::default(),
    );
    assert_eq!(found(&plan), ["Config "; 4]);
    for key in [
        "ipranges[0].gateway,",
        "ipam.route,",
        "routes[0].via,",
        "ipam.subnet,",
    ] {
        assert!(
            plan.findings.iter().any(|one| one.message.contains(key)),
            "{key}"
        );
    }
}

/// Promise: what would stop new pods after the switch is a conflict in the audit. The unchanged definition is none (the control).
#[test]
fn what_the_plugin_would_refuse_is_a_conflict() {
    let good =
        json!({"cniVersion": "0.3.1", "ipam": {"type": "whereabouts", "range": "10.5.0.0/24"}});
    assert_eq!(of_config("net", &good).obstacle, None);
    for (object, key, value, words) in [
        ("", "cniVersion", json!("0.2.0"), "cniVersion"),
        ("", "cniVersion", json!(null), "cniVersion"),
        ("", "name", json!("n".repeat(64)), "shorter"),
        (
            "",
            "args",
            json!({"cni": {"ips": ["10.5.0.7"]}}),
            "args.cni.ips",
        ),
        ("", "plugins", json!([good]), "several plugins"),
        (
            "/ipam",
            "range",
            json!("10.5.0.9-10.5.0.2/24"),
            "before its start",
        ),
        ("/ipam", "range", json!("fd00::/32"), "/48"),
        ("/ipam", "gateway", json!("10.5.0.0"), "no host address"),
        (
            "/ipam",
            "routes",
            json!([{"gw": "10.5.0.1"}]),
            "ipam.routes",
        ),
    ] {
        let mut config = good.clone();
        config.pointer_mut(object).expect("an object")[key] = value;
        let obstacle = of_config("net", &config).obstacle.expect(words);
        assert!(obstacle.contains(words), "{obstacle}");
    }
}

/// Promise: limits that the import cannot see, or cannot tell apart, block a definition. The
/// default configuration file does not (control).
#[test]
fn unknown_limits_are_an_obstacle() {
    let default = "/etc/cni/net.d/whereabouts.d/whereabouts.conf";
    for (key, value, is_blocked) in [
        ("configuration_path", json!("/etc/storage.conf"), true),
        ("Exclude", json!(["10.5.0.9"]), true),
        ("configuration_path", json!(default), false),
    ] {
        let ipam = json!({"range": "10.5.0.0/24", "exclude": ["10.5.0.8"], key: value});
        assert_eq!(definition("storage", ipam).obstacle.is_some(), is_blocked);
    }
}

/// Promise: a pod's address that cannot be read is reported, and not taken for no address.
#[test]
fn an_unreadable_address_is_reported() {
    let why = pod("odd", "storage", &["10.5.0.010"])
        .interfaces()
        .expect_err("unreadable");
    assert!(
        why.contains("shop/odd") && why.contains("leading zero"),
        "{why}"
    );
}
