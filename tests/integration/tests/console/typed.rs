//! Input as people type it: flags in refusals, and the values of annotations.

use crate::world::*;
use berth_proto::v1;

/// Promise: a refusal begins with the flag and the value that caused it, and with no other.
#[test]
fn a_refusal_names_what_was_typed() {
    let world = World::new("10.0.3.0/24");
    for (line, expected) in [
        (
            "vswitch set pods --cooling 3d",
            "--cooling 3d: the duration is out of range; it must be from 1ms to 1day",
        ),
        (
            "vswitch create b --zone a --cidr nope",
            "--cidr nope: \"nope\" is not a CIDR",
        ),
        (
            "vswitch set pods --add-exclude 10.0.3.9 --add-exclude x",
            "--add-exclude x: ",
        ),
        (
            "vswitch set pods --ipv6-gateway fd00::1",
            "--ipv6-gateway fd00::1: is set, but --ipv6-cidr is not",
        ),
        ("vswitch show a␣b", "NAME 'a b': "),
        ("vswitch show gone", "vSwitch gone does not exist"),
        (
            "claim template set shop/web --vswitch pods --slots 2 --workload web",
            "--workload web: \"web\" is not",
        ),
        ("claim create shop/db --vswitch gone", "--vswitch gone: "),
        (
            "claim create shop/db --vswitch pods --cluster a@b",
            "--cluster a@b: ",
        ),
        (
            "history --until 2999-01-01",
            "--until 2999-01-01: the time is beyond",
        ),
        ("forecast --prefix /33", "--prefix /33: "),
        ("node list --sort-by zome", "--sort-by zome: "),
        ("node list --endpoint a␣b", "--endpoint 'a b': "),
    ] {
        world.refuses(line, &format!("berthctl: {expected}"));
    }
    world.refuses("reservation delete 10.0.3.8/30", "RANGE 10.0.3.8/30: ");
    world.refuses("history --limit 0", "it must be from 1 to 500");
}

/// Promise: a slip's refusal names the flag or the command that helps.
#[test]
fn a_slip_names_its_remedy() {
    let world = World::new("10.0.3.0/24");
    world.ctl("reservation set 10.0.3.200-220 --owner it");
    world.ctl("vswitch set pods --add-exclude 10.0.3.100-110");
    for (line, expected) in [
        (
            "vswitch create v --zone a --cidr fd00:7::/64",
            "use --ipv6-cidr",
        ),
        (
            "vswitch create v --zone a --ipv6-cidr fd00:7::/64 --gateway fd00:7::1",
            "use --ipv6-gateway",
        ),
        (
            "pool set p --max-idle 5",
            "node pool p does not exist; add --vswitch",
        ),
        ("pool show p", "see `berthctl pool list`"),
        (
            "claim template set shop/t --policy never",
            "shop/t does not exist",
        ),
        (
            "allocation release shop/nope",
            "pod shop/nope has no address",
        ),
        (
            "reservation delete 10.0.3.205",
            "10.0.3.200-10.0.3.204 and 10.0.3.206-10.0.3.220",
        ),
        (
            "reservation delete 10.0.3.105",
            "--remove-exclude 10.0.3.105",
        ),
    ] {
        world.refuses(line, expected);
    }
}

/// Promise: annotation values take any letter case and spaces. A name that exists as typed wins, and an ambiguous one is refused.
#[test]
fn annotation_values_take_any_case_and_spaces() {
    let world = World::new("10.0.3.0/24");
    for (name, third) in [("dmz", 4), ("lab", 5), ("Lab", 6)] {
        world.ctl(&format!(
            "vswitch create {name} --zone a --cidr 10.0.{third}.0/24"
        ));
    }
    world.ctl("claim create shop/key=vip --vswitch pods --address 10.0.3.77");
    let annotated = |pod: &str, key: &str, value: &str| {
        let own = [(format!("berth.io/{key}"), value.to_owned())].into();
        let request = v1::AllocateRequest {
            annotations: Some(v1::PodAnnotations { own }),
            ..add(&format!("shop/{pod}"), "worker-1")
        };
        match world.runtime.block_on(world.client.allocate(request)) {
            Ok(mut answer) => answer.addresses.swap_remove(0).address,
            Err(error) => error.to_string(),
        }
    };
    for (pod, value, policy) in [("a", " Never\n", "never"), ("b", "TTL = 10m", "ttl=10m")] {
        annotated(pod, "static-address", value);
        assert_eq!(
            world.json(&format!("claim show shop/{pod}"))["policy"],
            policy
        );
    }
    for (pod, key, value, expected) in [
        ("c", "claim", " VIP ", "10.0.3.77"),
        ("d", "vswitch", " DMZ ", "10.0.4."),
        ("e", "vswitch", "Lab", "10.0.6."),
        ("f", "vswitch", "LAB", "LAB does not exist"),
        ("g", "interfaces", " storage @ NET1 = Dmz ", "10.0."),
    ] {
        let answer = annotated(pod, key, value);
        assert!(answer.contains(expected), "{value}: {answer}");
    }
    let interfaces = world.ctl("allocation show shop/g");
    assert!(
        interfaces.contains("net1") && interfaces.contains("dmz"),
        "{interfaces}"
    );
}
