//! Pods that start while the operator is away.

use super::shared::template;
use super::world::{Play, told};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::*;
use berth_domain::version::V13;
use berth_proto::v1::{self, facts_report::Report};
use berthd_facts::OPERATOR_EPOCH_MIN;
use berthd_replica::request::Allocate;
use berthd_replica::samples::*;

/// The setting that may concern the pod web/web-0.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Concern {
    Nothing,
    HiddenAnnotations,
    ScaleDown,
    Template,
    RuleForAnyNamespace,
    RuleForItsNamespace,
    VirtualMachine,
}

fn set_rule(play: &mut Play, namespaces: Option<&str>) {
    let selector = |text| LabelSelector::parse(text).expect("a selector");
    let spec = PodNetworkingSpec {
        selector: PodSelector {
            pods: Some(selector("app=pay")),
            namespaces: namespaces.map(selector),
            ..PodSelector::default()
        },
        vswitches: vec![VSwitchId(2)],
        ..PodNetworkingSpec::default()
    };
    let name = PodNetworkingName::new("pay").expect("a name");
    let answer = play.apply(Command::SetPodNetworking(SetPodNetworking { name, spec }));
    answer.result.expect("set");
}

/// Returns a cluster whose operator stopped a day ago under another leader, and the pod's ADD.
fn without_operator(concern: Concern, needed_namespace: &str) -> (Play, Allocate) {
    let mut play = Play::new();
    play.apply(Command::SetClusterVersion(SetClusterVersion { to: V13 }));
    let mut session = play.begin_facts_in(OPERATOR_EPOCH_MIN);
    let webhook = v1::WorkloadFact {
        name: "Finding/WebhookBlocksStart/rules".into(),
        finding: Some(v1::FindingFact {
            needed_namespace: needed_namespace.into(),
            ..v1::FindingFact::default()
        }),
        ..v1::WorkloadFact::default()
    };
    play.say(&mut session, Report::Workload(webhook));
    play.say(&mut session, Report::Synced(v1::FactsSynced {}));
    for command in play.facts.sync_reporters(play.view.reporters()) {
        play.apply(command).result.expect("recorded");
    }
    session.end();

    let mut request = add_pod("c1", "n1", "web-0");
    request.annotations = Some([].into());
    match concern {
        Concern::Nothing => {}
        Concern::HiddenAnnotations => request.annotations = None,
        Concern::ScaleDown => {
            let annotation = ("berth.io/static-address".into(), "scale-down".into());
            request.annotations = Some([annotation].into());
        }
        Concern::Template => {
            let set = SetClaimTemplate {
                template: template(1, Overflow::Wait),
                addresses: vec![ip("10.0.0.50")],
                adopted: Vec::new(),
            };
            let answer = play.apply(Command::SetClaimTemplate(set));
            answer.result.expect("set");
        }
        Concern::RuleForAnyNamespace => set_rule(&mut play, None),
        Concern::RuleForItsNamespace => {
            set_rule(&mut play, Some("kubernetes.io/metadata.name=web"))
        }
        Concern::VirtualMachine => {
            request.pod.name = PodName::new("virt-launcher-db-x7k2p").expect("a name");
        }
    }
    play.elect();
    assert!(play.facts.sync_reporters(play.view.reporters()).is_empty());
    play.clock.advance(86_400_000);
    (play, request)
}

/// Promise: a pod waits for the operator if a setting may apply to it, and its error names the
/// command that ends the wait. Control: any other pod starts.
#[test]
fn a_pod_waits_until_the_operator_is_dismissed() {
    let (mut play, request) = without_operator(Concern::Nothing, "");
    let _added = play.add(request);
    assert_eq!(play.asks().len(), 1);

    for concern in [
        Concern::HiddenAnnotations,
        Concern::ScaleDown,
        Concern::Template,
        Concern::RuleForAnyNamespace,
        Concern::RuleForItsNamespace,
        Concern::VirtualMachine,
    ] {
        let (mut play, request) = without_operator(concern, "");
        let mut added = play.add(request.clone());
        assert!(play.asks().is_empty(), "{concern:?}");
        play.clock.advance(9_500);
        play.wake();
        let error = told(&mut added).expect("answered").expect_err("it waits");
        let command = "`berthctl operator dismiss --cluster one`";
        assert!(error.to_string().contains(command), "{concern:?}: {error}");

        play.facts.dismiss(&request.key.cluster).expect("dismissed");
        let mut added = play.add(request);
        play.grant_all(&["10.0.0.9"]);
        play.settle();
        told(&mut added).expect("answered").expect("it starts");
        let is_static = play.ledger.claim_with(ip("10.0.0.9")).is_some();
        assert_eq!(is_static, concern == Concern::ScaleDown, "{concern:?}");
    }
}

/// Promise: a webhook that must admit the operator's pod starts without the operator, unless a
/// setting was written for its namespace (the controls).
#[test]
fn a_pod_that_the_operator_needs_starts() {
    for (concern, starts) in [
        (Concern::HiddenAnnotations, true),
        (Concern::RuleForAnyNamespace, true),
        (Concern::RuleForItsNamespace, false),
        (Concern::Template, false),
    ] {
        let (mut play, request) = without_operator(concern, "web");
        let _added = play.add(request);
        assert_eq!(play.asks().len(), usize::from(starts), "{concern:?}");
    }
}
