use crate::apply::testing::jobs::*;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::{
    AllocationType, EniType, LabelSelector, PodNetworkingSpec, PodSelector, Policy, VSwitchChoice,
};

fn set(text: &str, spec: PodNetworkingSpec) -> Command {
    Command::SetPodNetworking(SetPodNetworking {
        name: name(text, PodNetworkingName::new),
        spec,
    })
}

fn selector(text: &str) -> Option<LabelSelector> {
    Some(LabelSelector::parse(text).expect(text))
}

/// Everything that can be said, in a cloud's vSwitch.
fn whole(vswitch: VSwitchId) -> PodNetworkingSpec {
    PodNetworkingSpec {
        priority: -3,
        selector: PodSelector {
            pods: selector("app=db,tier in (b,a)"),
            namespaces: selector("!legacy"),
            match_all: false,
        },
        vswitches: vec![vswitch],
        choice: VSwitchChoice::MostFree,
        security_groups: vec![
            name("sg-2", SecurityGroup::new),
            name("sg-1", SecurityGroup::new),
        ],
        eni_type: EniType::Eni,
        allocation: AllocationType::Fixed(Policy::Ttl { ttl_ms: 300_000 }),
    }
}

/// Promise: a rule is made, changed and ended under one id; the same again takes no revision; its vSwitch stays as long as it does.
#[test]
fn a_rule_comes_and_goes() {
    let (mut cloud, _) = Cloudy::pooled();
    let spec = whole(cloud.vswitch);
    cloud.world.done(set("db", spec.clone()));
    let rule = |cloud: &Cloudy| {
        let found = name("db", PodNetworkingName::new);
        cloud.world.ledger.pod_networking_named(&found).cloned()
    };
    let made = rule(&cloud).expect("made");
    assert_eq!(made.spec.security_groups[0].as_str(), "sg-1", "in order");
    let revision = cloud.world.ledger.revision();
    cloud.world.done(set("db", spec.clone()));
    assert_eq!(cloud.world.ledger.revision(), revision);

    let restored = crate::Ledger::from_records(cloud.world.ledger.records()).expect("whole");
    assert_eq!(restored.digest(), cloud.world.ledger.digest());
    assert!(restored.pod_networkings().eq([&made]));

    let spec = PodNetworkingSpec {
        priority: 7,
        ..spec
    };
    cloud.world.done(set("db", spec));
    let changed = rule(&cloud).expect("there");
    assert_eq!((changed.id, changed.spec.priority), (made.id, 7));
    let pool = DeleteNodePool {
        name: name("web", NodePoolName::new),
    };
    cloud.world.done(Command::DeleteNodePool(pool));
    let vswitch = Command::DeleteVSwitch(DeleteVSwitch {
        name: name("vsw-pods", VSwitchName::new),
    });
    let said = cloud.world.refused(vswitch.clone()).to_string();
    assert!(said.contains("PodNetworking db"), "{said}");
    let delete = Command::DeletePodNetworking(DeletePodNetworking {
        name: name("db", PodNetworkingName::new),
    });
    cloud.world.done(delete.clone());
    assert_eq!(rule(&cloud), None);
    let said = cloud.world.refused(delete);
    assert!(matches!(said, Refusal::NotFound { .. }), "{said}");
    cloud.world.done(vswitch);
}

/// Promise: what cannot be, and what is for everybody by accident, is refused with the field and what to do.
#[test]
fn what_cannot_be_is_refused() {
    let (mut cloud, _) = Cloudy::pooled();
    let routed = cloud.world.vswitch;
    let ours = cloud.vswitch;
    let nowhere = cloud.world.vswitch(CreateVSwitch {
        zone: name("", Zone::new),
        ..create_vswitch("vsw-nowhere", subnet("10.9.0.0/24", None), None)
    });
    type Change = Box<dyn Fn(&mut PodNetworkingSpec)>;
    let select = |pods: &'static str| -> Change {
        Box::new(move |spec| spec.selector.pods = selector(pods))
    };
    let elastic = |spec: &mut PodNetworkingSpec| {
        spec.security_groups.clear();
        spec.eni_type = EniType::Default;
    };
    let cases: [(Change, &str); 15] = [
        (
            Box::new(|spec| spec.vswitches.push(VSwitchId(999))),
            "vSwitch 999 does not exist",
        ),
        (
            Box::new(move |spec| spec.vswitches.push(ours)),
            "vsw-pods is listed twice",
        ),
        (
            Box::new(move |spec| spec.vswitches = vec![ours; 65]),
            "vswitches: has 65 entries",
        ),
        (
            Box::new(move |spec| spec.vswitches = vec![routed]),
            "is a routed network without ENIs",
        ),
        (
            Box::new(move |spec| {
                elastic(spec);
                spec.vswitches = vec![routed, nowhere];
            }),
            "vsw-nowhere has no zone",
        ),
        (
            Box::new(|spec| {
                let group = spec.security_groups[0].clone();
                spec.security_groups.push(group);
            }),
            "security_groups: sg-2 is listed twice",
        ),
        (
            Box::new(|spec| {
                let under = Policy::Ttl { ttl_ms: 299_999 };
                spec.allocation = AllocationType::Fixed(under);
            }),
            "release: a TTL of 299 s is below the minimum of 300 s",
        ),
        (
            Box::new(|spec| {
                spec.selector.pods = selector("");
                spec.selector.namespaces = None;
            }),
            "match_all: an empty selector would match every pod",
        ),
        (
            Box::new(|spec| spec.selector.match_all = true),
            "match_all: cannot be combined",
        ),
        (
            select("/app=x"),
            "pod_selector: \"/app\" is not a valid label key",
        ),
        (select("a/b/c"), "\"a/b/c\" is not a valid label key"),
        (select("-app"), "\"-app\" is not a valid label key"),
        (select("app=x-"), "x- is not a valid value for label app"),
        (
            Box::new(|spec| {
                let mut pods = selector("app=x").expect("one");
                pods.requirements[0].values.clear();
                spec.selector.pods = Some(pods);
            }),
            "label app: the operators In and NotIn need at least one value",
        ),
        (
            Box::new(|spec| {
                let values = (0..400).map(|n| format!("a-value-of-some-length-{n}"));
                let list: Vec<String> = values.collect();
                spec.selector.pods = selector(&format!("app in ({})", list.join(",")));
            }),
            "bytes of labels (at most 8192)",
        ),
    ];
    for (change, expected) in cases {
        let mut spec = whole(ours);
        change(&mut spec);
        let said = cloud.world.refused(set("db", spec)).to_string();
        assert!(said.contains(expected), "{expected}: {said}");
    }
    cloud.world.done(set("db", whole(ours)));
    let everybody = PodNetworkingSpec {
        selector: PodSelector {
            match_all: true,
            ..PodSelector::default()
        },
        ..PodNetworkingSpec::default()
    };
    cloud.world.done(set("everybody", everybody));
}
