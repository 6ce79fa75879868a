//! Preflight against the simulator, by the shipped wire.

use crate::direct::Direct;
use berth_cloud::call::Action;
use berth_cloud::id::{CloudVSwitchId, InstanceId, SecurityGroupId};
use berth_cloud::preflight::{Question, Seen, inspect};
use berth_cloud_sim::Setup;
use futures::FutureExt;

fn denying(action: Option<Action>) -> Direct {
    let mut setup = Setup::built_in();
    setup
        .faults
        .denied
        .extend(action.map(|action| action.name().to_owned()));
    Direct::new(setup)
}

fn question(instance: &str, vswitches: &[&str], group: &str) -> Question {
    let vswitches = vswitches
        .iter()
        .map(|id| CloudVSwitchId::new(*id).expect("an id"));
    Question {
        instances: vec![InstanceId::new(instance).expect("an id")],
        vswitches: vswitches.collect(),
        security_groups: vec![SecurityGroupId::new(group).expect("an id")],
    }
}

fn asked(cloud: &Direct, question: &Question) -> (Seen, Vec<String>) {
    let seen = inspect(cloud, question)
        .now_or_never()
        .expect("no call waits");
    let missing = seen.findings(question).into_iter();
    let missing = missing.filter(|finding| finding.is_missing);
    let missing = missing.map(|finding| finding.message).collect();
    (seen, missing)
}

/// Promise: where everything is there nothing is missing, every look is tried, and nothing but looks goes out.
#[test]
fn all_is_there() {
    let cloud = denying(None);
    let (seen, missing) = asked(&cloud, &question("i-g7", &["vsw-i"], "sg-built-in"));
    assert_eq!(missing, Vec::<String>::new());
    let looks = Action::ALL
        .into_iter()
        .filter(|action| action.is_read_only());
    assert_eq!(seen.rights.len(), looks.count());
    assert!(seen.rights.iter().all(|(_, ended)| ended.is_ok()));
    assert_eq!(seen.eni_quota, Some(Setup::built_in().limits.enis as u64));
    assert!(seen.types[0].enis > 1);
    let calls = &cloud.account().calls;
    assert!(
        calls
            .iter()
            .all(|name| Action::named(name).is_some_and(Action::is_read_only)),
        "{calls:?}"
    );
    let untried = Seen::untried().count();
    assert_eq!(untried + seen.rights.len(), Action::ALL.len());
}

/// Promise: what is not there, is elsewhere, or may not be seen is named.
#[test]
fn what_is_missing_is_named() {
    let none = denying(None);
    let (_, missing) = asked(&none, &question("i-none", &["vsw-none"], "sg-none"));
    for word in [
        "instance i-none",
        "vSwitch vsw-none",
        "security group sg-none",
    ] {
        assert!(
            missing.iter().any(|said| said.contains(word)),
            "{missing:?}"
        );
    }
    let (seen, missing) = asked(&none, &question("i-g7", &["vsw-j"], "sg-built-in"));
    assert_eq!(seen.vswitches.len(), 1);
    assert!(
        missing.iter().any(|said| said.contains("is in zone")),
        "{missing:?}"
    );
    let forbidden = denying(Some(Action::DescribeSecurityGroups));
    let (_, missing) = asked(&forbidden, &question("i-g7", &["vsw-i"], "sg-none"));
    assert_eq!(
        missing.len(),
        1,
        "what could not be seen is not called absent: {missing:?}"
    );
    assert!(
        missing[0].contains("ecs:DescribeSecurityGroups"),
        "{missing:?}"
    );
}

/// Promise: machines that could have more ENIs than the account are said.
#[test]
fn a_small_quota_is_said() {
    let said = |quota| {
        let cloud = denying(None);
        let question = question("i-g7", &["vsw-i"], "sg-built-in");
        let (mut seen, _) = asked(&cloud, &question);
        seen.eni_quota = Some(quota);
        let findings = seen.findings(&question);
        findings.iter().any(|one| one.message.contains("quota is"))
    };
    assert!(said(2) && !said(3), "a g7.xlarge has room for three");
}

/// Promise: without vSwitches named, those of the instances' VPCs are shown.
#[test]
fn vswitches_are_found() {
    let cloud = denying(None);
    let (seen, _) = asked(&cloud, &question("i-g7", &[], "sg-built-in"));
    assert!(seen.vswitches.len() > 1);
}

/// Promise: more instances and security groups than one call may name are all looked up.
#[test]
fn long_lists_take_several_calls() {
    let mut question = question("i-g7", &["vsw-i"], "sg-built-in");
    for number in 0..100 {
        let instance = InstanceId::new(format!("i-absent{number}")).expect("an id");
        question.instances.insert(0, instance);
        let group = SecurityGroupId::new(format!("sg-absent{number}")).expect("an id");
        question.security_groups.insert(0, group);
    }
    let (seen, missing) = asked(&denying(None), &question);
    assert_eq!((seen.instances.len(), seen.security_groups.len()), (1, 1));
    assert!(
        missing.iter().all(|one| one.contains("-absent")),
        "{missing:?}"
    );
}

/// Promise: an instance's advanced group is named with the CIDRs to admit, and so is a mix of types. Control: basic groups are not.
#[test]
fn advanced_groups_are_named() {
    let advice = |advanced: &[&str], named: &[&str]| {
        let mut setup = Setup::built_in();
        setup.security_groups[1].vpc = "vpc-built-in".into();
        setup.advanced_groups = advanced.iter().map(ToString::to_string).collect();
        let mut question = question("i-g7", &["vsw-i"], "sg-elsewhere");
        question
            .security_groups
            .extend(named.iter().filter_map(|id| SecurityGroupId::new(*id)));
        let (seen, missing) = asked(&Direct::new(setup), &question);
        assert_eq!(missing, [""; 0]);
        let said = format!("{:?}", seen.findings(&question));
        [
            "sg-built-in is an advanced one",
            "10.1.0.0/20",
            "of one type",
        ]
        .map(|words| said.contains(words))
    };
    assert_eq!(advice(&[], &["sg-built-in"]), [false, false, false]);
    assert_eq!(advice(&["sg-built-in"], &[]), [true, true, false]);
    assert_eq!(
        advice(&["sg-built-in"], &["sg-built-in"]),
        [true, true, true]
    );
}
