use serde_json::{Value, json};

use super::{Data, NetworkChoice, PolicyMode, Values};

fn values(more: &Value) -> Result<Values, String> {
    let mut network = json!({"name": "pods", "ipam": {"type": "berth-cni", "routes": []}});
    for (key, value) in more.as_object().expect("an object") {
        network[key] = value.clone();
    }
    let subnets = json!([{"cidr": "10.88.0.0/16", "ipv6Cidr": "fd00:88::/64"}]);
    let files = [("network.json", network), ("subnets.json", subnets)];
    let files = files.map(|(key, value)| (key.to_owned(), value.to_string()));
    Values::read(&files.into())
}

fn record(more: &Value, service_cidrs: &[&str]) -> Data {
    let values = values(more).expect("good values");
    let service_cidrs: Vec<String> = service_cidrs.iter().map(|&cidr| cidr.into()).collect();
    values.record(&values.choose(None, false), None, &service_cidrs)
}

fn main_plugin(record: &Data) -> Value {
    let conflist: Value = serde_json::from_str(&record["conflist"]).expect("JSON");
    conflist["plugins"][0].clone()
}

/// Promise: only a choice in the values changes a cluster's kind of network.
#[test]
fn only_a_choice_changes_the_network() {
    let (overlay, bridge) = (NetworkChoice::overlay(), NetworkChoice::bridge());
    let silent = values(&json!({})).expect("good values");
    assert_eq!(silent.choose(None, false), overlay);
    assert_eq!(silent.choose(None, true), bridge);
    assert_eq!(silent.choose(Some(overlay.clone()), true), overlay);
    assert_eq!(silent.choose(Some(bridge.clone()), false), bridge);
    let chosen = values(&json!({"choice": overlay})).expect("good values");
    assert_eq!(chosen.choose(Some(bridge), true), overlay);
    assert_eq!(chosen.unused_value_warning(&overlay), None);
}

/// Promise: for secondary networks the record has no conflist, and an upgrade that chooses nothing keeps it so.
#[test]
fn secondary_networks_have_no_conflist() {
    let choice = json!({"overlay": "off", "plugin": {"type": "none"}});
    let first = record(&json!({"choice": choice}), &[]);
    assert!(!first.contains_key("conflist"));
    assert_eq!(first["BERTH_AGENT_SECONDARY_ONLY"], "true");
    let silent = values(&json!({})).expect("good values");
    let kept = silent.choose(NetworkChoice::recorded(&first).expect("readable"), true);
    assert_eq!(silent.record(&kept, None, &[]), first);
    assert!(!record(&json!({}), &[]).contains_key("BERTH_AGENT_SECONDARY_ONLY"));
}

/// Promise: keys without a type mean the bridge, but do not replace another network; the user hears of that.
#[test]
fn keys_without_a_type_change_only_a_bridge() {
    let plugin = json!({"type": "bridge", "ipMasq": true});
    let choice = json!({"overlay": "off", "plugin": plugin, "onlyIfBridge": true});
    let values = values(&json!({"choice": choice})).expect("good values");
    for recorded in [None, Some(NetworkChoice::bridge())] {
        let choice = values.choose(recorded, false);
        assert_eq!(json!(choice.plugin), plugin);
        assert_eq!(values.unused_value_warning(&choice), None);
    }
    let kept = values.choose(Some(NetworkChoice::overlay()), true);
    assert_eq!(kept, NetworkChoice::overlay());
    let note = values.unused_value_warning(&kept).expect("a note");
    assert!(note.contains("set network.mode"), "{note}");
}

/// Promise: options and Service CIDRs reach the plugin, but not the choice that is kept.
#[test]
fn options_are_not_recorded() {
    let record = record(
        &json!({"masquerade": false, "mtu": 1400}),
        &["10.96.0.0/12"],
    );
    let main = main_plugin(&record);
    assert_eq!(
        (&main["ipMasq"], &main["mtu"]),
        (&json!(false), &json!(1400))
    );
    assert_eq!(main["node_cidrs"], json!(["10.96.0.0/12"]));
    let kept = NetworkChoice::recorded(&record).expect("JSON");
    assert_eq!(kept, Some(NetworkChoice::overlay()));
}

/// Promise: naming more destinations never drops the Services, and doubles none.
#[test]
fn named_destinations_add_to_the_services() {
    let plugin = json!({"type": "berth-cni", "node_cidrs": ["169.254.25.10/32", "10.96.0.0/12"]});
    let values = json!({"choice": {"overlay": "off", "plugin": plugin}});
    let main = main_plugin(&record(&values, &["10.96.0.0/12", "fd00:96::/112"]));
    assert_eq!(
        main["node_cidrs"],
        json!(["169.254.25.10/32", "10.96.0.0/12", "fd00:96::/112"])
    );
}

/// Promise: found Service CIDRs give way to an empty list, and to the pods' own subnets.
#[test]
fn found_service_cidrs_give_way() {
    let found = ["10.0.0.0/8", "fd00:96::/112"];
    let main = main_plugin(&record(&json!({}), &found));
    assert_eq!(main["node_cidrs"], json!(["fd00:96::/112"]));
    let plugin = json!({"type": "berth-cni", "node_cidrs": []});
    let routed = record(
        &json!({"choice": {"overlay": "off", "plugin": plugin}}),
        &found,
    );
    assert_eq!(main_plugin(&routed)["node_cidrs"], json!([]));
    assert_eq!(routed["BERTH_AGENT_POD_CIDRS"], "10.88.0.0/16,fd00:88::/64");
}

/// Promise: exactly one plugin makes host ports.
#[test]
fn a_chained_portmap_is_not_doubled() {
    let maps_ports =
        |more| main_plugin(&record(&more, &[]))["capabilities"]["portMappings"] == true;
    let portmap = json!({"type": "portmap", "capabilities": {"portMappings": true}});
    assert!(maps_ports(json!({"chained": [{"type": "tuning"}]})));
    assert!(!maps_ports(json!({"chained": [portmap]})));
}

/// Promise: a slip in a manifest that was edited by hand is refused by its name.
#[test]
fn an_unknown_key_is_refused() {
    let refused = values(&json!({"mtuu": 1400})).expect_err("no such key");
    assert!(refused.contains("mtuu"), "{refused}");
}

/// Promise: a new cluster enforces NetworkPolicies, an upgraded one only when the values say so, and a choice is kept.
#[test]
fn only_a_new_cluster_enforces_by_itself() {
    let silent = values(&json!({})).expect("good values");
    assert_eq!(
        silent.choose_policy(&Data::new(), false),
        Some(PolicyMode::Enforce)
    );
    assert_eq!(silent.choose_policy(&Data::new(), true), None);
    let audited = silent.record(&NetworkChoice::overlay(), Some(PolicyMode::Audit), &[]);
    assert_eq!(
        silent.choose_policy(&audited, true),
        Some(PolicyMode::Audit)
    );
    let off = values(&json!({"policy": "Off"})).expect("good values");
    assert_eq!(off.choose_policy(&audited, true), Some(PolicyMode::Off));
    let refused = values(&json!({"policy": "on"})).expect_err("no such mode");
    assert!(refused.contains("enforce, audit or off"), "{refused}");
}

/// Promise: scheduling is on by default only in a new cluster with a cloud, and an upgrade that chooses nothing keeps what there is.
#[test]
fn an_upgrade_does_not_switch_scheduling_on() {
    for (value, recorded, has_run, expected) in [
        (Some(""), None, false, Some(true)),
        (None, None, false, None),
        (Some(""), None, true, None),
        (Some(""), Some("true"), true, Some(true)),
        (Some(""), Some("false"), true, Some(false)),
        (Some("true"), None, true, Some(true)),
        (Some("false"), Some("true"), true, Some(false)),
    ] {
        let mut values = values(&json!({})).expect("good values");
        values.scheduling = value.map(str::to_owned);
        let before =
            Data::from_iter(recorded.map(|text| (super::SCHEDULING.to_owned(), text.to_owned())));
        let after = Data::from_iter(values.choose_scheduling(&before, has_run));
        assert_eq!(
            super::recorded_scheduling(&after),
            expected,
            "{value:?} after {recorded:?}"
        );
    }
}

/// Promise: only a new cluster gets `auto`, and only the values change a cluster's data path, however many upgrades follow.
#[test]
fn only_a_choice_changes_the_data_path() {
    let silent = values(&json!({})).expect("good values");
    let upgraded = |record: &Data| Data::from_iter(silent.choose_data_path(record, true));
    let new = Data::from_iter(silent.choose_data_path(&Data::new(), false));
    assert_eq!(new["BERTH_AGENT_DATA_PATH"], "auto");
    assert_eq!(upgraded(&new), new);
    assert_eq!(upgraded(&Data::new()), Data::new());
    for (path, before) in [("auto", &Data::new()), ("v1", &new), ("v2", &new)] {
        let mut chosen = values(&json!({})).expect("good values");
        chosen.data_path = Some(path.to_owned());
        let after = upgraded(&Data::from_iter(chosen.choose_data_path(before, true)));
        assert_eq!(after["BERTH_AGENT_DATA_PATH"], path);
    }
    let mut bridge = silent.record(&NetworkChoice::bridge(), None, &[]);
    bridge.extend(new);
    assert!(bridge.contains_key(super::IPAM_ONLY));
}

/// Promise: a new cluster records flows, an upgrade does not turn that on, and a choice in the values outlasts later upgrades.
#[test]
fn only_a_new_cluster_records_flows_by_default() {
    let after = |value: Option<&str>, record: &Data, has_run| {
        let mut values = values(&json!({})).expect("good values");
        values.flows = value.map(str::to_owned);
        Data::from_iter(values.choose_flows(record, has_run, &NetworkChoice::overlay()))
    };
    let new = after(None, &Data::new(), false);
    assert_eq!(new["BERTH_AGENT_FLOWS"], "true");
    assert_eq!(after(None, &new, true), new);
    assert_eq!(after(None, &Data::new(), true), Data::new());
    assert_eq!(after(Some("true"), &Data::new(), true), new);
    assert_eq!(
        after(None, &after(Some("false"), &new, true), true)["BERTH_AGENT_FLOWS"],
        "false"
    );
}

/// The record after an upgrade whose chart has this `beside.json`.
fn record_beside(more: &Value, setting: Option<&str>, before: &Data) -> Result<Data, String> {
    let mut values = values(more)?;
    let source = Data::from_iter(setting.map(|text| ("beside.json".into(), text.into())));
    let choice = values.choose(None, false);
    values.choose_beside(&source, before, &choice)?;
    Ok(values.record(&choice, None, &[]))
}

/// Promise: an upgrade that forgets `network.beside` takes no pods over, whatever else it sets. An explicit end does (the control).
#[test]
fn beside_lasts_until_it_is_ended() {
    let plain = json!({});
    let setting = r#"{"cidrs": ["10.244.0.1/16"], "namespaces": ["shop"]}"#;
    let first = record_beside(&plain, Some(setting), &Data::new()).expect("good values");
    assert_eq!(first["BERTH_AGENT_BESIDE_CIDRS"], "10.244.0.0/16");
    assert_eq!(main_plugin(&first)["beside"]["namespaces"], json!(["shop"]));
    assert_eq!(main_plugin(&first)["capabilities"]["bandwidth"], true);
    assert_eq!(record_beside(&plain, None, &first), Ok(first.clone()));
    for harmful in [
        json!({"choice": NetworkChoice::bridge()}),
        json!({"chained": [{"type": "tuning"}]}),
    ] {
        record_beside(&harmful, None, &first).expect_err("other pods would change");
    }
    assert_eq!(
        record_beside(&plain, Some("null\n"), &first),
        Ok(record(&plain, &[]))
    );
}

/// Promise: without subnets, nodes get no conflist before the decision. Afterwards single keys of the values complete it.
#[test]
fn values_complete_a_decision() {
    let network = json!({"name": "pods", "ipam": {}}).to_string();
    let data = |entries: &[(&str, &str)]| -> Data {
        entries
            .iter()
            .map(|&(key, value)| (key.into(), value.into()))
            .collect()
    };
    let source = data(&[
        ("network.json", &network),
        ("subnets.json", "[]"),
        ("automatic", "true"),
        ("beside.json", r#"{"cidrs": [], "namespaces": ["db"]}"#),
    ]);
    let mut values = Values::read(&source).expect("good values");
    let choice = values.choose(None, true);
    assert!(!values.record(&choice, None, &[]).contains_key("conflist"));
    values.apply_decision(&data(&[
        (
            "subnets.json",
            r#"[{"name": "pods", "zone": "default", "cidr": "10.144.0.0/16"}]"#,
        ),
        (
            "beside.json",
            r#"{"cidrs": ["10.244.0.0/16"], "optInNamespaces": ["*"]}"#,
        ),
    ]));
    values
        .choose_beside(&source, &Data::new(), &choice)
        .expect("good values");
    let plugin = main_plugin(&values.record(&choice, None, &[]));
    assert_eq!(
        plugin["ipam"]["routes"],
        json!([{"dst": "0.0.0.0/0"}, {"dst": "::/0"}])
    );
    let lists = ["cidrs", "namespaces", "optInNamespaces"].map(|key| &plugin["beside"][key][0]);
    assert_eq!(lists, ["10.244.0.0/16", "db", "*"]);
}

/// Promise: an install keeps its decisions when subnets are added, also a list of namespaces that
/// the operator has narrowed. A list that the user has set and then emptied is not filled again
/// (the control).
#[test]
fn added_subnets_keep_the_decisions() {
    let decision = Data::from([
        ("subnets.json".into(), json!([{"name": "pods", "zone": "default", "cidr": "10.144.0.0/16", "ipv6Cidr": "fd00:144::/64"}]).to_string()),
        ("beside.json".into(), json!({"cidrs": ["10.244.0.0/16"], "optInNamespaces": ["*"]}).to_string()),
    ]);
    let upgrade = |before: &Data, subnets: Value, beside: Value| {
        let mut source = Data::from([
            (
                "network.json".into(),
                json!({"name": "pods", "ipam": {"routes": [{"dst": "0.0.0.0/0"}]}}).to_string(),
            ),
            ("defaultRoutes".into(), "true".into()),
            ("subnets.json".into(), subnets.to_string()),
            ("beside.json".into(), beside.to_string()),
        ]);
        if subnets == json!([]) {
            source.insert("automatic".into(), "true".into());
        }
        let mut values = Values::read(&source).expect("good values");
        let choice = values.choose(None, false);
        values.apply_decision(&decision);
        values
            .choose_beside(&source, before, &choice)
            .expect("good values");
        values.record(&choice, None, &[])
    };
    let office = json!([{"name": "office", "cidr": "198.51.100.128/28"}]);
    let first = upgrade(&Data::new(), json!([]), json!({"namespaces": ["db"]}));
    let added = upgrade(&first, office.clone(), json!({"namespaces": ["db"]}));
    assert_eq!(main_plugin(&added), main_plugin(&first));

    let mut protected = added.clone();
    let setting = json!({"cidrs": ["10.244.0.0/16"], "optInNamespaces": ["bank"]});
    protected.insert("beside.json".into(), setting.to_string());
    let kept = upgrade(&protected, office.clone(), json!({"namespaces": ["db"]}));
    assert_eq!(
        main_plugin(&kept)["beside"]["optInNamespaces"],
        json!(["bank"])
    );

    let narrowed = upgrade(&added, office.clone(), json!({"optInNamespaces": ["shop"]}));
    let emptied = upgrade(&narrowed, office, json!({"namespaces": ["db"]}));
    assert_eq!(
        main_plugin(&emptied)["beside"]["optInNamespaces"],
        json!([])
    );
}
