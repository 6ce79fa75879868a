//! The list of `berthctl cloud verify` against the simulator, under the published RAM policy.

use crate::deviations::DEVIATIONS;
use crate::direct::Direct;
use berth_cloud::call::Action;
use berth_cloud::eni::EniKind;
use berth_cloud::id::{CloudVSwitchId, InstanceId, ResourceGroupId, SecurityGroupId};
use berth_cloud::preflight::permission;
use berth_cloud::verify::{self, Api, BEHAVIOURS, Plan, Problem, Refusal, Report, Target};
use berth_cloud_sim::setup::{Reservation, SecurityGroup};
use berth_cloud_sim::{Fault, Request, Scripted, Setup};
use futures::FutureExt;
use std::collections::BTreeSet;

fn policy() -> BTreeSet<String> {
    let policy: serde_json::Value = include_str!("../../../../deploy/ram-policy.json")
        .parse()
        .expect("JSON");
    assert_eq!(policy["Statement"].as_array().map(Vec::len), Some(1));
    assert_eq!(policy["Statement"][0]["Effect"], "Allow");
    serde_json::from_value(policy["Statement"][0]["Action"].clone()).expect("a list of actions")
}

fn cloud(change: impl FnOnce(&mut Setup)) -> Direct {
    let mut setup = Setup::built_in();
    setup.security_groups.push(SecurityGroup {
        id: "sg-second".into(),
        vpc: "vpc-built-in".into(),
    });
    setup.keys[0].rights = Some(
        policy()
            .iter()
            .filter_map(|name| Some(name.split_once(':')?.1.to_owned()))
            .collect(),
    );
    change(&mut setup);
    Direct::new(setup)
}

/// No behaviour is skipped here, in `vsw-i`.
fn complete_cloud(change: impl FnOnce(&mut Setup)) -> Direct {
    let mut cloud = cloud(|setup| {
        setup.instances[0].vswitch = "vsw-small".into();
        change(setup);
    });
    cloud.resource_group = ResourceGroupId::new("rg-shop");
    cloud
}

fn plan_in(cloud: &Direct, instance: &str, vswitch: &str) -> Result<Plan, Refusal> {
    let target = Target {
        instance: InstanceId::new(instance).expect("an id"),
        vswitch: CloudVSwitchId::new(vswitch),
        security_groups: ["sg-built-in", "sg-second"]
            .into_iter()
            .filter_map(SecurityGroupId::new)
            .collect(),
    };
    Plan::new(
        Api {
            cloud,
            timer: cloud,
        },
        target,
    )
    .now_or_never()
    .expect("nothing waits")
}

fn plan_of(cloud: &Direct, behaviour: &str) -> Plan {
    let mut plan = plan_in(cloud, "i-g7", "vsw-i").expect("a plan");
    plan.behaviours.retain(|item| item.name == behaviour);
    plan
}

fn run_until(cloud: &Direct, plan: &Plan, calls: usize) -> Report {
    let is_interrupted = || cloud.account().calls.len() >= calls;
    verify::run(
        Api {
            cloud,
            timer: cloud,
        },
        plan,
        &is_interrupted,
        &|_| (),
    )
    .now_or_never()
    .expect("nothing waits")
}

fn run(cloud: &Direct, plan: &Plan) -> Report {
    run_until(cloud, plan, usize::MAX)
}

fn enis(cloud: &Direct) -> usize {
    cloud
        .account()
        .simulator
        .enis()
        .filter(|eni| eni.kind != EniKind::Primary)
        .count()
}

/// Promise: the RAM policy allows exactly the calls that Berth can make.
#[test]
fn the_ram_policy_is_our_calls() {
    assert_eq!(policy(), Action::ALL.map(permission).into());
}

/// Promise: under that policy the simulator shows every behaviour, also with lagging lists and throttling. Every call is made.
#[test]
fn the_simulator_is_as_assumed() {
    for lag_ms in [0, 2_000] {
        let cloud = complete_cloud(|setup| {
            (setup.faults.stale, setup.times.stale_ms) = (500, lag_ms);
            setup
                .faults
                .chances
                .entry("CreateNetworkInterface".into())
                .or_default()
                .throttled = 100;
        });
        let report = run(&cloud, &plan_in(&cloud, "i-g7", "vsw-i").unwrap());
        for (behaviour, result) in &report.results {
            assert_eq!(
                *result,
                Ok(()),
                "{} with a lag of {lag_ms} ms",
                behaviour.name
            );
        }
        assert!(
            report.is_success(),
            "{:?} {:?}",
            report.failure,
            report.left
        );
        assert_eq!((report.results.len(), enis(&cloud)), (BEHAVIOURS.len(), 0));
        assert_eq!(
            BTreeSet::from_iter(&cloud.account().calls).len(),
            Action::ALL.len()
        );
    }
}

/// Promise (negative control): for each behaviour, a cloud that deviates is found, and is left clean.
#[test]
fn every_deviation_is_found() {
    for behaviour in BEHAVIOURS {
        let rows = DEVIATIONS
            .iter()
            .filter(|row| behaviour.name.split("-ipv").next() == Some(row.0));
        assert!(
            rows.clone().count() > 0,
            "add a deviation for {}",
            behaviour.name
        );
        for &(_, actions, handler) in rows {
            let cloud = complete_cloud(|_| ());
            cloud.account().deviation = Some((actions, handler));
            let report = run(&cloud, &plan_of(&cloud, behaviour.name));
            assert!(
                matches!(report.results[..], [(_, Err(Problem::Differs(_)))]),
                "{} {actions}: {report:?}",
                behaviour.name
            );
            assert!(
                !report.is_success() && report.left.is_empty() && enis(&cloud) == 0,
                "{report:?}"
            );
        }
    }
}

/// Promise: what a small instance or a vSwitch without IPv6 cannot show is skipped, and is no difference.
#[test]
fn what_cannot_be_tried_is_skipped() {
    let cloud = cloud(|setup| {
        setup.vswitches[1].cidr = "10.2.0.0/27".parse().unwrap();
        setup.vswitches[1].ipv6_cidr = None;
    });
    let report = run(&cloud, &plan_in(&cloud, "i-g6", "").unwrap());
    assert!(report.is_success(), "{report:?}");
    for (behaviour, result) in report.results {
        let lacks = behaviour.name.ends_with("ipv6")
            || [
                "trunk",
                "trunk-detach",
                "members-listed",
                "fill-ipv4",
                "own-vswitch",
                "resource-group",
            ]
            .contains(&behaviour.name);
        assert_eq!(result.is_err(), lacks, "{}", behaviour.name);
    }
}

/// Promise: each missing permission is named with the remedy, before any ENI exists.
#[test]
fn a_missing_permission_creates_nothing() {
    let needed = Action::ALL
        .into_iter()
        .filter(|action| *action != Action::ListVSwitchCidrReservations);
    for action in needed {
        let cloud = cloud(|setup| setup.faults.denied = [action.name().to_owned()].into());
        let message = match plan_in(&cloud, "i-g7", "") {
            Ok(plan) => run(&cloud, &plan).failure.unwrap(),
            Err(refusal) => refusal.to_string(),
        };
        assert!(
            message.contains(action.name()) && message.contains("ram-policy.json"),
            "{message}"
        );
        let has_tried = cloud.account().calls.contains(&"CreateNetworkInterface");
        assert_eq!(has_tried, action == Action::CreateNetworkInterface);
    }
}

/// Promise: a run avoids reserved blocks, and holds under a policy that may not list them.
#[test]
fn reservations_fail_no_run() {
    let reserving = cloud(|setup| {
        setup.reservations.push(Reservation {
            vswitch: "vsw-i".into(),
            cidr: "10.1.15.0/24".parse().unwrap(),
        })
    });
    let older = cloud(|setup| setup.faults.denied = ["ListVSwitchCidrReservations".into()].into());
    for (cloud, behaviour) in [(reserving, "create"), (older, "reservations")] {
        let report = run(&cloud, &plan_of(&cloud, behaviour));
        assert!(
            report.is_success() && report.results.len() == 1,
            "{report:?}"
        );
    }
}

/// Promise: an instance or vSwitch that does not fit is refused by read-only calls.
#[test]
fn bad_input_is_refused() {
    let cloud = cloud(|setup| {
        setup.instances[1].status = "Stopped".into();
        setup.instances[2].instance_type = "ecs.t1.xsmall".into();
        let mut other = setup.vswitches[0].clone();
        (other.id, other.vpc) = ("vsw-other".into(), "vpc-other".into());
        setup.vswitches.push(other);
    });
    for (instance, vswitch, words) in [
        ("i-none", "", "no instance i-none"),
        ("i-u1", "", "start it"),
        ("i-g6", "", "no secondary ENIs"),
        ("i-g7", "vsw-none", "no vSwitch vsw-none"),
        ("i-g7", "vsw-j", "is in zone"),
        ("i-g7", "vsw-other", "is in VPC"),
        ("i-g7", "vsw-small", "free addresses"),
    ] {
        let message = plan_in(&cloud, instance, vswitch).unwrap_err().to_string();
        assert!(message.contains(words), "{message}");
    }
    assert!(
        cloud
            .account()
            .calls
            .iter()
            .all(|name| Action::named(name).is_some_and(Action::is_read_only))
    );
}

/// Promise: no ENI is left after an interruption at any call.
#[test]
fn an_interrupted_run_cleans_up() {
    let is_complete = |calls: &usize| {
        let cloud = cloud(|_| ());
        let report = run_until(&cloud, &plan_of(&cloud, "trunk"), *calls);
        assert_eq!(enis(&cloud), 0, "after {calls} calls");
        report.is_success()
    };
    assert!((0..200).find(is_complete).unwrap() > 30);
}

/// Promise: an ENI whose id never arrived is deleted, although lists lag. The failure is no difference.
#[test]
fn a_failed_run_cleans_up() {
    let cloud = cloud(|setup| {
        (setup.faults.stale, setup.times.stale_ms) = (1_000, 5_000);
        setup.faults.script.push(Scripted {
            action: "CreateNetworkInterface".into(),
            call: 2,
            fault: Fault::ErrorAfter,
        });
    });
    let report = run(&cloud, &plan_of(&cloud, "eni-limit"));
    assert!(
        report.failure.is_some() && report.results.is_empty(),
        "{report:?}"
    );
    assert_eq!(enis(&cloud), 0);
}

/// Promise: ENIs that stay are named. The next run on that instance deletes them, and a run on another does not. Anybody else's ENI
/// means that the instance is in use.
#[test]
fn only_own_leftovers_are_deleted() {
    let cloud = cloud(|_| ());
    cloud.account().deviation = Some(("Detach", |cloud, call| {
        cloud.handle(Request {
            version: String::new(),
            ..call
        })
    }));
    let report = run(&cloud, &plan_of(&cloud, "members-listed"));
    assert!(!report.is_success() && report.left.len() == 2, "{report:?}");
    cloud.account().deviation = None;

    let mut other = plan_in(&cloud, "i-u1", "").unwrap();
    other.behaviours.truncate(4);
    assert!(run(&cloud, &other).is_success());
    assert_eq!(enis(&cloud), 2);

    let trunk = cloud
        .account()
        .simulator
        .enis()
        .find(|eni| eni.kind == EniKind::Trunk)
        .unwrap()
        .id
        .clone();
    cloud
        .account()
        .simulator
        .retag(&trunk, &[("berth-cluster".into(), "one".into())]);
    let message = plan_in(&cloud, "i-g7", "").unwrap_err().to_string();
    assert!(
        message.contains("is in use") && message.contains(&trunk),
        "{message}"
    );
    cloud.account().simulator.retag(&trunk, &[]);

    cloud.account().simulator.setup().members_need_type = true;
    let plan = plan_of(&cloud, "eni-limit");
    assert_eq!(plan.leftovers.len(), 2);
    assert!(run(&cloud, &plan).is_success());
    assert_eq!(enis(&cloud), 0);
}
