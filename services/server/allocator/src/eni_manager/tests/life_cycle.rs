//! However a claim was made, the same rules keep and end it.

mod cloud;
mod story;

use crate::claims::{Kind, note_from_history};
use berth_domain::capacity::NodeMode;
use berth_domain::command::{Command, DeleteClaim, ExtendClaim, SetClusterVersion, TransferClaim};
use berth_domain::repair;
use berth_domain::row::Policy;
use berth_domain::version::{V7, V12};
use story::{Story, claim_name};
use {Event::*, Owner::*};

const TTL_MS: u64 = 300_000;
const TTL: Policy = Policy::Ttl { ttl_ms: TTL_MS };
/// Longer than any policy waits.
const LONG_MS: u64 = TTL_MS + 60_000;
const POLICIES: [Policy; 4] = [Policy::Never, Policy::Delete, TTL, Policy::OnScaleDown];
const OWNERS: [Owner; 5] = [Nobody, StatefulSet, Deployment, Job, VirtualMachineInstance];
/// Each way to make a claim, with the policies and owners that it takes.
const WAYS: [(Way, &[Policy], &[Owner]); 10] = [
    (Way::Annotation, &POLICIES, &OWNERS),
    (Way::NamedAddress, &POLICIES, &OWNERS),
    (Way::Key, &[Policy::Never, TTL], &OWNERS),
    (Way::Rule, &POLICIES, &[Nobody, StatefulSet]),
    (
        Way::Template,
        &[Policy::Never, TTL, Policy::OnScaleDown],
        &[StatefulSet, Deployment, Job],
    ),
    (Way::IpClaim, &[Policy::Never], &OWNERS),
    (Way::IpamClaim, &[Policy::Delete], &OWNERS),
    (Way::Command, &POLICIES, &OWNERS),
    // A machine has a claim from its start.
    (
        Way::CommandForRunningPod,
        &POLICIES,
        &[Nobody, StatefulSet, Deployment, Job],
    ),
    (Way::Import, &POLICIES, &OWNERS),
];
const ORDINARY: Case = Case {
    way: Way::Annotation,
    policy: Policy::Delete,
    owner: StatefulSet,
    has_agent: true,
    mode: None,
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Annotation,
    NamedAddress,
    Key,
    Rule,
    Template,
    /// The operator sends the same command as `berthctl`.
    IpClaim,
    IpamClaim,
    Command,
    CommandForRunningPod,
    Import,
}

/// A DaemonSet is like a Job here: it renames its pods, and has no replicas.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Owner {
    Nobody,
    StatefulSet,
    Deployment,
    Job,
    VirtualMachineInstance,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    /// The kubelet's DEL reaches the leader.
    Del,
    /// The pod's status says that it has ended.
    Terminated,
    /// The pod is deleted, with its machine, IPAMClaim or place in its workload.
    Deleted,
    /// The operator falls silent.
    OutageBegins,
    /// It reports to a new leader.
    OutageEnds,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    way: Way,
    policy: Policy,
    owner: Owner,
    has_agent: bool,
    /// Of the node's pool; none = a routed network.
    mode: Option<NodeMode>,
}

fn cases() -> Vec<Case> {
    let mut all = Vec::new();
    for (way, policies, owners) in WAYS {
        for &policy in policies {
            for &owner in owners {
                let has_ordinals =
                    owner == StatefulSet || owner == Deployment && way == Way::Template;
                if policy != Policy::OnScaleDown || has_ordinals {
                    all.extend([true, false].map(|has_agent| Case {
                        way,
                        policy,
                        owner,
                        has_agent,
                        mode: None,
                    }));
                }
            }
        }
    }
    all
}

/// Every order in which an outage begins before it ends. `Terminated` after `Deleted` is a deletion by force.
fn orders() -> Vec<Vec<Event>> {
    let mut all = vec![vec![OutageBegins, OutageEnds]];
    for event in [Del, Terminated, Deleted] {
        let insert = |order: Vec<Event>| {
            (0..=order.len()).map(move |at| [&order[..at], &[event], &order[at..]].concat())
        };
        all = all.into_iter().flat_map(insert).collect();
    }
    // Nobody reports the status of a deleted pod.
    for order in &mut all {
        if order
            .iter()
            .rfind(|event| matches!(event, Terminated | Deleted))
            == Some(&Terminated)
        {
            order.retain(|event| *event != Terminated);
        }
    }
    all.sort_by_key(|order| format!("{order:?}"));
    all.dedup();
    all
}

/// The rules. They know neither the way, nor the owner, nor the agent.
fn is_due(policy: Policy, past: &[Event]) -> bool {
    let has = |event| past.contains(&event);
    let is_over = match policy {
        Policy::Never => false,
        Policy::Ttl { .. } => has(Terminated) || has(Deleted),
        Policy::Delete | Policy::OnScaleDown => has(Deleted),
    };
    is_over && has(Del) && has(OutageBegins) == has(OutageEnds)
}

/// Whether the claim is there after each event just as the rules say.
fn follows_the_rules(story: &mut Story, order: &[Event]) -> bool {
    for event in order {
        story.happen(*event);
        let is_kept = story.pass(LONG_MS);
        if is_due(story.case.policy, &story.past) {
            return !is_kept;
        }
        if !is_kept {
            return false;
        }
    }
    true
}

fn started(case: Case) -> Story {
    let mut story = Story::new(case);
    story.start();
    story
}

fn set_policy(story: &mut Story, policy: Policy) {
    story.apply(Command::ExtendClaim(ExtendClaim {
        claim: story.claim().id,
        policy: Some(policy),
        for_ms: None,
    }));
}

/// Promise: each policy keeps and ends a claim by the same rules, for each way and owner, in each order, with and without an agent.
/// A claim that stays gets a warning just if no later pod can use it. `old_claims_end_only_on_proof` has the negative control.
#[test]
fn one_life_cycle() {
    let orders = orders();
    assert_eq!(orders.len(), 42);
    // The cases share the orders out, except in the long run. Each policy has at least 16 cases in
    // a row, so it meets every order. The stride is odd because cases with and without an agent
    // alternate.
    let stride = std::env::var_os("BERTH_LONG").map_or(15, |_| 1);
    let mut by_policy = cases();
    by_policy.sort_by_key(|case| POLICIES.iter().position(|policy| *policy == case.policy));
    for (number, case) in by_policy.into_iter().enumerate() {
        let mut story = started(case);
        story.pass(1);
        let claim = story.claim();
        assert_eq!(claim.policy, case.policy, "{case:?}");
        let is_renamed = claim.name.pod().is_some() && matches!(case.owner, Deployment | Job);
        let warning = (is_renamed && case.policy != Policy::Delete).then_some(Kind::Unusable);
        assert_eq!(story.warning(), warning, "{case:?}");
        let running = story.play.ledger.clone();
        for order in orders.iter().skip(number % stride).step_by(stride) {
            story.play.ledger = running.clone();
            story.past.clear();
            story.elect();
            assert!(
                follows_the_rules(&mut story, order),
                "{case:?} after {:?}",
                story.past
            );
            assert_eq!(
                story.warning(),
                warning.filter(|_| case.policy == Policy::Never),
                "{case:?} after {order:?}"
            );
        }
    }
}

/// Promise: in each ENI mode, every way gives the pod its address, and the same rules end the claim. The cases share the orders out.
#[test]
fn one_life_cycle_on_enis() {
    let orders = orders();
    let mut orders = orders.iter().cycle();
    for mode in [NodeMode::Shared, NodeMode::Exclusive, NodeMode::SharedTrunk] {
        for case in cases() {
            // An import brings its ENIs along, and the first pod of a shared ENI has the primary address, which no claim can have.
            if case.way == Way::Import
                || case.way == Way::CommandForRunningPod && mode.shares_enis()
            {
                continue;
            }
            let mode = Some(mode);
            let mut story = Story::new(Case { mode, ..case });
            story.start();
            story.pass(1);
            assert_eq!(story.claim().policy, case.policy, "{:?}", story.case);
            let order = orders.next().expect("it cycles");
            story.play.troubles = None;
            story.elect();
            let follows = follows_the_rules(&mut story, order);
            assert!(follows, "{:?} after {:?}", story.case, story.past);
        }
    }
}

/// Promise: a claim that a node's report makes again gets its policy back, and follows the rules. If its pod goes first, it is listed.
#[test]
fn a_restored_claim_is_like_any_other() {
    let restored = |case| {
        let mut story = Story::new(case);
        let backup = story.play.ledger.clone();
        story.start();
        story.restore(backup);
        story
    };
    // Neither nodes nor pods know what an administrator typed after the backup.
    for case in cases()
        .into_iter()
        .filter(|case| !matches!(case.way, Way::Import | Way::CommandForRunningPod))
    {
        let mut story = restored(case);
        story.pass(1);
        assert_eq!(story.claim().policy, case.policy, "{case:?}");
        assert!(follows_the_rules(&mut story, &[Del, Deleted]), "{case:?}");
    }
    let mut story = restored(ORDINARY);
    story.happen(Del);
    story.happen(Deleted);
    assert!(story.pass(LONG_MS));
    assert_eq!(story.warning(), Some(Kind::InDoubt));
    set_policy(&mut story, Policy::Never);
    assert_eq!(story.warning(), None);
}

/// Promise: a claim waits for its first pod, also with a new policy, after a transfer, and in a repair.
#[test]
fn unused_claims_wait() {
    for case in cases()
        .into_iter()
        .filter(|case| matches!(case.way, Way::Command | Way::Template))
    {
        let mut story = Story::new(case);
        story.happen(Deleted);
        assert!(story.pass(LONG_MS), "{case:?}");
        assert_eq!(story.warning(), None);
        assert_eq!(repair::plan(&story.play.ledger, &|_| true, 1), []);
    }
    for policy in POLICIES {
        let mut story = started(Case { policy, ..ORDINARY });
        story.happen(Del);
        story.apply(Command::TransferClaim(TransferClaim {
            claim: story.claim().id,
            to: claim_name("db-7"),
            override_holder: false,
        }));
        assert!(story.pass(LONG_MS), "{policy:?}");
        set_policy(&mut story, TTL);
        assert!(story.pass(LONG_MS), "{policy:?}");
    }
}

/// Promise: facts that are older than a pod do not end its claim when its sandbox restarts. Newer ones do (control).
#[test]
fn old_facts_end_nothing() {
    let mut story = Story::new(ORDINARY);
    story.happen(OutageBegins);
    story.pod = "db-1";
    story.start();
    assert!(follows_the_rules(&mut story, &[Del, Deleted, OutageEnds]));
}

/// Promise: `keep` or a recovery stops an end that the leader has already proposed. Without them it goes through (control).
#[test]
fn an_overtaken_end_changes_nothing() {
    let survives = |overtake: fn(&mut Story)| {
        let mut story = started(ORDINARY);
        story.happen(Del);
        overtake(&mut story);
        story.apply(Command::DeleteClaim(DeleteClaim {
            claim: story.claim().id,
            override_holder: false,
            policy_fired: true,
        }));
        story.pass(0)
    };
    assert!(survives(|story| set_policy(story, Policy::Never)));
    assert!(survives(Story::begin_recovery));
    assert!(!survives(|_| {}));
}

/// Promise: a `delete` claim from cluster version 7 ends if its row or its history proves a holder. Until then it is listed.
#[test]
fn old_claims_end_only_on_proof() {
    let raise = || Command::SetClusterVersion(SetClusterVersion { to: V12 });
    let mut settled = Story::at_version(
        Case {
            has_agent: false,
            ..ORDINARY
        },
        V7,
    );
    settled.start();
    settled.happen(Del);
    settled.apply(raise());
    assert!(follows_the_rules(&mut settled, &[Deleted]));

    let mut leaked = Story::at_version(ORDINARY, V7);
    leaked.start();
    leaked.happen(Del);
    leaked.happen(Deleted);
    let mut unused = Story::at_version(
        Case {
            way: Way::Command,
            ..ORDINARY
        },
        V7,
    );
    unused.apply(Command::TransferClaim(TransferClaim {
        claim: unused.claim().id,
        to: claim_name("db-7"),
        override_holder: false,
    }));
    for (mut story, is_kept) in [(leaked, false), (unused, true)] {
        story.apply(raise());
        assert!(story.pass(LONG_MS));
        assert_eq!(story.warning(), Some(Kind::InDoubt));
        assert_eq!(note_from_history(&story.claim(), &[]), None);
        story.play.history.reverse();
        story.apply(note_from_history(&story.claim(), &story.play.history).expect("recorded"));
        assert_eq!(story.pass(1), is_kept);
        assert_eq!(story.warning(), None);
    }
}

/// Promise: a claim whose pod the facts never named gets a warning if that pod's name was generated.
#[test]
fn a_generated_name_is_noticed() {
    for (pod, is_generated) in [
        ("report-29-x7k2p", true),
        ("db-pgsql", false),
        ("db-24567", false),
    ] {
        let mut story = Story::new(Case {
            policy: Policy::Never,
            ..ORDINARY
        });
        story.pod = pod;
        story.start();
        story.happen(Del);
        assert_eq!(
            story.warning(),
            is_generated.then_some(Kind::Unusable),
            "{pod}"
        );
    }
}
