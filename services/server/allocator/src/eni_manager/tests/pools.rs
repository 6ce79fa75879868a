//! A node in a pool: its pods wait for addresses on ENIs.

use super::world::Play;
use crate::eni_manager::state::Effect;
use crate::term::CloudErrors;
use berth_domain::address::NetworkKind;
use berth_domain::capacity::NodeMode;
use berth_domain::command::{
    self, AdvanceJob, BeginJob, Bind, BindClaim, Command, Plan, SetNodePool,
};
use berth_domain::id::*;
use berth_domain::outcome::Outcome;
use berth_domain::row::{Cause, EniKind, IdleSettings, Job, Policy, Step, VSwitchChoice, Work};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_replica::samples::{add, add_pod, create_vswitch, ip, key, register_node};
use std::net::IpAddr;

fn apply(play: &mut Play, command: Command) -> Outcome {
    play.apply(command).result.expect("applied")
}

/// Nodes n1 and n2 in a pool with one vSwitch. Nothing is warm there.
fn pooled() -> Play {
    pooled_with_slots(2)
}

fn pooled_with_slots(eni_slots: u32) -> Play {
    pooled_in(NodeMode::Shared, eni_slots)
}

pub(super) fn pooled_in(mode: NodeMode, eni_slots: u32) -> Play {
    let mut play = Play::new();
    let mut create = create_vswitch("pods", "10.2.0.0/24", 1_000).command;
    if let Command::CreateVSwitch(create) = &mut create {
        create.kind = NetworkKind::Vpc;
        create.cloud = Some(CloudVSwitchId::new("vsw-1").expect("a name"));
    }
    let Outcome::VSwitch(vswitch) = apply(&mut play, create) else {
        panic!("no vSwitch");
    };
    let name = NodePoolName::new("web").expect("a name");
    let set = SetNodePool {
        name: name.clone(),
        mode,
        vswitches: vec![vswitch],
        draining: Vec::new(),
        choice: VSwitchChoice::Ordered,
        security_groups: vec![SecurityGroup::new("sg-1").expect("a name")],
        idle: IdleSettings::default(),
        blocked: Vec::new(),
        eni_tags: Vec::new(),
        acceleration: false,
        network_policy: false,
        network_policy_exempt: false,
    };
    apply(&mut play, Command::SetNodePool(set));
    let pool = play.ledger.node_pool_named(&name).expect("made").id;
    for node in ["n1", "n2"] {
        let mut register = register_node(node, 0).command;
        if let Command::RegisterNode(register) = &mut register {
            register.eni_slots = eni_slots;
            register.addresses_per_eni = if mode.shares_enis() { 10 } else { 1 };
            register.pool = Some(pool);
        }
        apply(&mut play, register);
    }
    play
}

/// One that was to bring addresses to this node.
fn job(node: NodeId) -> Job {
    Job {
        id: JobId(1),
        node,
        vswitch: VSwitchId(1),
        eni: EniNumber(1),
        work: Work::CreateEni,
        addresses: Vec::new(),
        step: Step::Create,
        attempt: 0,
        began_ms: 0,
        step_since_ms: 0,
        doubt_until_ms: None,
        trouble: None,
        claim: None,
        left: Vec::new(),
        from: None,
        nonce: 0,
    }
}

/// Promise: what the cloud refused is asked for again as soon as it may be, as long as a pod waits, though nothing has changed by then.
#[test]
fn a_pod_that_waits_is_tried_for_again() {
    let mut play = pooled();
    let name = NodeName::new("n1").expect("a name");
    let node = play.view.node(&name).expect("there").id;
    let mut troubles = CloudErrors::default();
    troubles.record_refusal(Cause::SecurityGroup, &job(node), "no".into(), 0);
    play.troubles = Some(troubles);
    let _waits = play.add(add("c1", "n1"));
    assert!(play.asks().is_empty());
    assert!(play.wakes().contains(&2_000));
    play.clock.advance(2_000);
    play.wake();
    assert_eq!(play.asks().len(), 1);
}

/// Promise: a node without pods wakes by itself when its empty ENI is old enough, and deletes it; not earlier.
#[test]
fn a_quiet_node_deletes_its_empty_eni() {
    let mut play = pooled();
    play.troubles = Some(CloudErrors::default());
    attach(&mut play, "n1", vec![ip("10.2.0.8")]);
    let deletes = |out: &Effect| {
        let Effect::Propose { proposal, .. } = out else {
            return false;
        };
        matches!(
            &proposal.command,
            Command::BeginJob(BeginJob {
                plan: Plan::DeleteEni { .. },
                ..
            })
        )
    };
    play.wake();
    while !play.out.iter().any(deletes) {
        let next_ms = play.wakes().into_iter().min().expect("it wakes again");
        play.clock.advance(next_ms - play.now_ms());
        play.wake();
    }
    assert_eq!(play.now_ms(), 600_000);
}

/// Promise: a pod that waits on a full node makes the agent return its lent addresses. With room for another ENI, the agent keeps them.
#[test]
fn a_full_node_recalls_its_lent_addresses() {
    for (eni_slots, is_recalled) in [(1, true), (2, false)] {
        let mut play = pooled_with_slots(eni_slots);
        play.troubles = Some(CloudErrors::default());
        let addresses: Vec<_> = (10..20)
            .map(|last| IpAddr::from([10, 2, 0, last]))
            .collect();
        let (node, vswitch, _) = attach(&mut play, "n1", addresses.clone());
        let session = super::claims::open(&mut play, node.0);
        let lend = command::Lend {
            node,
            session,
            addresses,
            returned: None,
        };
        apply(&mut play, Command::Lend(lend));
        let _waits = play.add(add("c1", "n1"));
        play.clock.advance(100);
        play.wake();
        let name = NodeName::new("n1").expect("a name");
        assert_eq!(play.sessions.is_recalled(&name, vswitch), is_recalled);
    }
}

/// Promise: the pods of a rule with security groups wait for missing facts, because they would
/// otherwise start in the pool's groups.
#[test]
fn a_rules_groups_are_never_passed_over() {
    let mut play = pooled();
    play.troubles = Some(CloudErrors::default());
    attach(&mut play, "n1", vec![ip("10.2.0.8"), ip("10.2.0.9")]);
    let _starts = play.add(add_pod("c1", "n1", "web"));
    assert_eq!(play.proposed().len(), 1, "without a rule");
    let mut spec = berth_domain::row::PodNetworkingSpec::default();
    spec.selector.match_all = true;
    spec.security_groups = vec![SecurityGroup::new("sg-db").expect("a name")];
    let name = PodNetworkingName::new("db").expect("a name");
    apply(
        &mut play,
        Command::SetPodNetworking(command::SetPodNetworking { name, spec }),
    );
    let _waits = play.add(add_pod("c2", "n1", "db"));
    assert!(play.proposed().is_empty());
}

/// The node gets an ENI with these addresses.
fn attach(play: &mut Play, node: &str, addresses: Vec<IpAddr>) -> (NodeId, VSwitchId, EniId) {
    let name = NodeName::new(node).expect("a name");
    let node = play.view.node(&name).expect("there").id;
    let vswitch = play.view.vswitch_of(addresses[0]).expect("there").id;
    let plan = Plan::CreateEni {
        vswitch,
        kind: EniKind::Secondary,
        security_groups: vec![SecurityGroup::new("sg-1").expect("a name")],
        addresses: addresses.clone(),
        has_own_groups: false,
    };
    let begin = Command::BeginJob(BeginJob { node, plan });
    let Outcome::Job(job) = apply(play, begin) else {
        panic!("no job");
    };
    let eni = EniId::new(&format!("eni-{name}")).expect("a name");
    let made = command::Report::Created {
        eni: eni.clone(),
        mac: MacAddress::new("00:16:3e:00:00:01").expect("a name"),
        addresses,
    };
    for report in [made, command::Report::Accepted, command::Report::Attached] {
        let row = play.ledger.job(job).expect("under way");
        let (step, attempt) = (row.step, row.attempt);
        let advance = AdvanceJob {
            job,
            step,
            attempt,
            report,
        };
        apply(play, Command::AdvanceJob(advance));
    }
    (node, vswitch, eni)
}

/// A pod on n2 has a static address, on an ENI there.
fn bound_on_n2(play: &mut Play, pod: PodIdentity) {
    let (node, vswitch, eni) = attach(play, "n2", vec![ip("10.2.0.8"), ip("10.2.0.9")]);
    let key = key("c2");
    let claim = ClaimName::of_pod(key.cluster.clone(), pod.namespace.clone(), pod.name.clone());
    let bind = Bind {
        key: key.into(),
        node,
        boot: add("c2", "n2").boot,
        invoked_at_ms: 1,
        pod,
        vswitch,
        eni: Some(eni),
        addresses: vec![ip("10.2.0.9")],
        claim: BindClaim::New {
            name: claim,
            policy: Policy::Never,
        },
        parameters: [0; 16],
        session: None,
        owners: None,
        machine: None,
    };
    apply(play, Command::Bind(bind));
}

fn takes_over(play: &mut Play) -> bool {
    let is_it = |command: &Command| match command {
        Command::BeginJob(begin) => matches!(begin.plan, Plan::TakeOver { .. }),
        _ => false,
    };
    play.proposed()
        .iter()
        .any(|(proposal, _)| is_it(&proposal.command))
}

/// Promise (A2): an address is taken from a pod on another node only if Kubernetes has said, since that one got it, that the pod is here. What
/// was said before may be of an older pod, whose ADD comes late.
#[test]
fn old_facts_take_nothing_over() {
    let mut play = pooled();
    play.troubles = Some(CloudErrors::default());
    let mut late = add_pod("c1", "n1", "db-0");
    late.deadline_ms = 60_000;
    let mut source = play.begin_facts();
    let here = v1::PodFact {
        namespace: "web".into(),
        name: "db-0".into(),
        uid: "uid-c1".into(),
        node: "n1".into(),
        ..v1::PodFact::default()
    };
    play.say(&mut source, Report::Pod(here));
    play.say(&mut source, Report::Synced(v1::FactsSynced {}));
    play.clock.advance(1_000);
    let uid = PodUid::new("uid-new").expect("a name");
    let newer = PodIdentity {
        uid,
        ..late.pod.clone()
    };
    bound_on_n2(&mut play, newer);
    attach(&mut play, "n1", vec![ip("10.2.0.20")]);

    let _waits = play.add(late);
    play.clock.advance(3_000);
    play.wake();
    assert!(!takes_over(&mut play), "the source was silent since");
    play.say(
        &mut source,
        Report::Heartbeat(v1::FactsHeartbeat::default()),
    );
    play.clock.advance(3_000);
    play.wake();
    assert!(takes_over(&mut play));
}
