use std::net::IpAddr;

use berth_address::{address, number};
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::{Value, from_value, json};

use super::{BerthState, Definition, Records, Survey, only_plan};
use berth_testkit_fuzz::{mutated, seeded};

const STATUS: &str = "k8s.v1.cni.cncf.io/network-status";
const TOKENS: &[&str] = &["", "\"", "\\", "[", "{", ",", "-", "/", ":", "0", "9", "é"];
const EXTREMES: &[&str] = &[
    "",
    "::/0",
    "::/64",
    "::/128",
    "0.0.0.0/0",
    "0.0.0.0/32",
    "255.255.255.255/31",
    "::ffff:10.5.0.0/120",
    "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128",
    "10.5.0.9-10.5.0.2/24",
    "fd00::1-10.5.0.9/24",
    "10.5.0.0/25",
    "10.5.0.2",
    "fd00::2",
    "::",
    "/255",
    "-1",
    "340282366920938463463374607431768211454",
    "shop/p2",
    "berth-cni",
];

/// A consistent cluster, with one pod for each offset in the range.
#[derive(Clone, Debug)]
struct Cluster {
    network: IpAddr,
    length: u8,
    offsets: Vec<u128>,
}

fn clusters() -> impl Strategy<Value = Cluster> {
    let range = prop_oneof![
        (Just("10.5.0.0"), 16..=24_u8),
        (Just("fd00::"), 48..=120_u8)
    ];
    (range, btree_set(2..200_u128, 1..4)).prop_map(|((network, length), offsets)| Cluster {
        network: network.parse().expect("an address"),
        length,
        offsets: Vec::from_iter(offsets),
    })
}

impl Cluster {
    fn at(&self, offset: u128) -> IpAddr {
        address(number(self.network) + offset)
    }

    /// The JSON that Kubernetes keeps in strings is still a tree here, so that mutations reach into it.
    fn objects(&self) -> Value {
        let range = format!("{}/{}", self.network, self.length);
        let (mut allocations, mut reservations, mut pods) = (json!({}), Vec::new(), Vec::new());
        for offset in &self.offsets {
            let (name, at) = (format!("p{offset}"), self.at(*offset).to_string());
            let entry = json!({"id": name, "podref": format!("shop/{name}"), "ifname": "net1"});
            reservations.push(json!({"metadata": {"name": at.replace(':', "-")}, "spec": entry}));
            allocations[offset.to_string()] = entry;
            let status = json!([{"name": "shop/a", "interface": "net1", "ips": [at]}]);
            pods.push(json!({"metadata": {"namespace": "shop", "name": name, "annotations": {STATUS: status}}}));
        }
        let limits = json!({"range": range, "range_start": self.at(2), "range_end": self.at(250), "exclude": [self.at(201)]});
        let a = json!({"cniVersion": "0.3.1", "ipam": {"type": "whereabouts", "ipRanges": [limits], "gateway": self.at(1)}});
        let b = json!({"cniVersion": "0.3.1", "plugins": [{"ipam": {"type": "whereabouts", "range": range, "network_name": "", "node_slice_size": ""}}]});
        let definition = |name, config| json!({"metadata": {"namespace": "shop", "name": name}, "spec": {"config": config}});
        let pool = json!({"metadata": {"name": range.replace([':', '/'], "-")}, "spec": {"range": range, "allocations": allocations}});
        json!([
            [definition("a", a), definition("b", b)],
            [pool],
            reservations,
            pods
        ])
    }
}

/// Visits every value, children first.
fn walk(value: &mut Value, visit: &mut dyn FnMut(&mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|one| walk(one, visit)),
        Value::Object(fields) => fields.values_mut().for_each(|one| walk(one, visit)),
        _ => {}
    }
    visit(value);
}

/// Replaces one value. A string that meets an object renames its first key instead, because a pool's keys are parsed too.
fn replace(objects: &mut Value, at: Index, new: &Value) {
    let mut count = 0;
    walk(objects, &mut |_| count += 1);
    let chosen = at.index(count);
    walk(objects, &mut |value| {
        count -= 1;
        match (value, new) {
            _ if count != chosen => {}
            (Value::Object(fields), Value::String(key)) => {
                let first = fields.keys().next().cloned().unwrap_or_default();
                let moved = fields.remove(&first).unwrap_or_default();
                fields.insert(key.clone(), moved);
            }
            (value, _) => *value = new.clone(),
        }
    });
}

/// None if an object does not have its kind's shape.
fn survey(mut objects: Value) -> Option<Survey> {
    walk(&mut objects, &mut |value| {
        for key in ["config", STATUS] {
            if let Some(inner) = value.get_mut(key).filter(|inner| !inner.is_string()) {
                *inner = inner.to_string().into();
            }
        }
    });
    let (definitions, pools, reservations, pods): (Vec<_>, _, _, _) = from_value(objects).ok()?;
    let mut findings = Vec::new();
    Some(Survey {
        definitions: definitions
            .iter()
            .flat_map(Definition::read)
            .flatten()
            .collect(),
        records: Records::from_objects(pools, reservations, &mut findings),
        pods,
        findings,
    })
}

/// Plans grow with the objects and not with their ranges, and adopt only addresses of their own subnets.
fn check(objects: Value) {
    let Some(Ok((plans, _))) = survey(objects).map(|one| one.plans(&[], &BerthState::default()))
    else {
        return;
    };
    for (_, plan) in plans {
        assert!(plan.outside_ranges.len() + plan.attachments.len() + plan.findings.len() < 50);
        let mut adopted = plan.attachments.iter().flat_map(|one| &one.addresses);
        let is_inside = |at: &IpAddr| plan.subnets.iter().any(|one| one.contains(*at));
        assert!(plan.is_blocked() || adopted.all(is_inside), "{plan:?}");
    }
}

fn values() -> impl Strategy<Value = Value> {
    prop_oneof![
        8 => select(EXTREMES).prop_map(Value::from),
        1 => "\\PC{0,12}".prop_map(Value::from),
        1 => select(vec![json!(null), json!(-1), json!([]), json!({}), "[".repeat(10_000).into()]),
    ]
}

proptest! {
    #![proptest_config(seeded())]

    /// Promise: each pod of a consistent cluster is adopted with its address and sandbox, and nothing is reported.
    #[test]
    fn fuzz_whereabouts_round_trip(cluster in clusters()) {
        let mut plan = only_plan(survey(cluster.objects()).unwrap(), &BerthState::default());
        prop_assert!(plan.findings.is_empty(), "{:?}", plan.findings);
        prop_assert_eq!(plan.subnets[0].cidr.prefix_len(), cluster.length);
        plan.attachments.sort_by_key(|one| one.addresses[0]);
        let adopted = plan.attachments.into_iter().map(|one| (one.container_id, one.addresses));
        let expected = cluster.offsets.iter().map(|at| (format!("p{at}"), vec![cluster.at(*at)]));
        prop_assert_eq!(Vec::from_iter(adopted), Vec::from_iter(expected));
    }

    /// Promise: objects with extreme values or wrong types in any field are refused or planned.
    #[test]
    fn fuzz_whereabouts_fields(cluster in clusters(), edits in vec((any::<Index>(), values()), 1..8)) {
        let mut objects = cluster.objects();
        for (at, new) in edits {
            replace(&mut objects, at, &new);
            check(objects.clone());
        }
    }

    /// Promise: a definition whose configuration is damaged text is refused or planned.
    #[test]
    fn fuzz_whereabouts_config(
        cluster in clusters(),
        config in mutated(select(EXTREMES).prop_map(|range| {
            json!({"ipam": {"type": "whereabouts", "range": range, "exclude": ["10.5.0.8/30"]}}).to_string().into()
        }), TOKENS),
    ) {
        let mut objects = cluster.objects();
        objects[0][0]["spec"]["config"] = String::from_utf8_lossy(&config).into();
        check(objects);
    }
}
