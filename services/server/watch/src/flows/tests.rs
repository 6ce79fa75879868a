//! The pure parts, on made-up answers.

use super::callers::{NodeView, Sighting};
use super::holders::Holders;
use super::{NodeFlows, Record, gaps, summary};
use berth_proto::v1::{FlowGap, FlowStage, Holding, ListFlowsRequest};
use std::collections::HashSet;
use std::net::IpAddr;

const NODE: u8 = 200;
const OUTSIDE: u8 = 250;

fn address(host: u8) -> IpAddr {
    [10, 0, 0, host].into()
}

/// `seconds`: from when until when; 0 = it is still held.
fn pod(name: &str, host: u8, node: &str, seconds: [u64; 2]) -> Holding {
    Holding {
        address: address(host).to_string(),
        kind: "pod".into(),
        pod: name.into(),
        workload: name
            .trim_end_matches(|letter: char| letter.is_ascii_digit())
            .into(),
        node: node.into(),
        vswitch: "pods".into(),
        from_wall_ms: seconds[0] * 1_000,
        until_wall_ms: seconds[1] * 1_000,
        ..Holding::default()
    }
}

fn record(source: u8, destination: u8, stage: FlowStage, calls: u64, second: u64) -> Record {
    Record {
        source: address(source),
        destination: address(destination),
        seen_as: None,
        protocol: "TCP".into(),
        port: 80,
        stage,
        calls,
        first_wall_ms: second * 1_000,
        last_wall_ms: second * 1_000,
        selector: 0,
    }
}

fn holders() -> Holders {
    Holders::from_iter([
        pod("web0", 1, "a", [0, 100]),
        pod("job0", 1, "a", [130, 0]),
        pod("web1", 2, "a", [0, 0]),
        pod("db0", 3, "b", [0, 0]),
    ])
}

fn listed(on_a: Vec<Record>, on_b: Vec<Record>, by_workload: bool) -> Vec<String> {
    let answers = [("a", on_a), ("b", on_b)].map(|(node, records)| NodeFlows {
        node: node.into(),
        records,
        gaps: Vec::new(),
    });
    let request = ListFlowsRequest {
        by_workload,
        ..Default::default()
    };
    let lines = summary::flows(&answers, &holders(), None, &request)
        .into_iter()
        .map(|flow| {
            let source = flow.source.unwrap_or_default();
            let name = if by_workload {
                source.workload
            } else {
                source.pod
            };
            format!("{name} {} {}", flow.verdict, flow.calls)
        });
    let mut lines = Vec::from_iter(lines);
    lines.sort();
    lines
}

/// Promise: a call that both nodes have recorded counts once, and the destination's verdict overrides the source's.
#[test]
fn a_call_counts_once_with_its_verdict() {
    use FlowStage::{Audited, Denied, Passed};
    let calls = |stage, calls| record(2, 3, stage, calls, 50);
    for (on_b, expected) in [
        (vec![calls(Passed, 5)], &["web1 allowed 5"][..]),
        (vec![], &["web1 allowed 5"]),
        (vec![calls(Denied, 4)], &["web1 denied 4"]),
        (
            vec![calls(Passed, 2), calls(Denied, 3)],
            &["web1 allowed 2", "web1 denied 3"],
        ),
        (
            vec![calls(Passed, 5), calls(Audited, 5)],
            &["web1 audited 5"],
        ),
    ] {
        assert_eq!(listed(vec![calls(Passed, 5)], on_b, false), expected);
    }
}

/// Promise: a reused address gets the name of each call's moment, and a sum across the hand-over is asked for again. Others are not
/// (control).
#[test]
fn names_are_those_of_the_moment() {
    let call = |source, second| record(source, OUTSIDE, FlowStage::Passed, 1, second);
    let calls = vec![call(1, 50), call(1, 150), call(2, 150)];
    assert!(holders().changes(&calls).is_empty());
    let across = Record {
        first_wall_ms: 50_000,
        ..call(1, 150)
    };
    let changes = holders().changes(&[across]);
    assert_eq!(
        Vec::from_iter(changes.iter().map(|one| one.wall_ms)),
        [100_000, 130_000]
    );
    assert_eq!(
        listed(calls.clone(), Vec::new(), false),
        ["job0 allowed 1", "web0 allowed 1", "web1 allowed 1"]
    );
    assert_eq!(
        listed(calls, Vec::new(), true),
        ["job allowed 1", "web allowed 2"]
    );
}

/// Promise: a pod is certain only if it alone made a matching call, and the records are whole. Otherwise all candidates remain.
#[test]
fn one_caller_is_named_only_without_doubt() {
    let node = Holding {
        kind: "node".into(),
        ..pod("node", NODE, "a", [0, 0])
    };
    let sighting = Sighting {
        address: address(NODE),
        from_wall_ms: 50_000,
        until_wall_ms: 50_999,
        margin_ms: 2_000,
        peers: vec![address(OUTSIDE)],
        ports: vec![80],
    };
    let names = |sources: &[u8], gap_second: u64| {
        let announced = Holding {
            vswitch: "announced".into(),
            ..pod("vip", 9, "a", [0, 0])
        };
        let on_node = Vec::from_iter(holders().all().filter(|one| one.node == "a").cloned());
        let view = NodeView {
            holders: on_node
                .into_iter()
                .chain([announced, node.clone()])
                .collect(),
            unmasqueraded: HashSet::from(["announced".into()]),
            flows: NodeFlows {
                node: "a".into(),
                records: sources
                    .iter()
                    .map(|source| record(*source, OUTSIDE, FlowStage::Passed, 1, 50))
                    .collect(),
                gaps: vec![FlowGap {
                    until_wall_ms: gap_second * 1_000,
                    ..FlowGap::default()
                }],
            },
        };
        let callers = sighting.callers(view.suspects(&sighting, &node, Some(0)), &[], 10);
        let names = callers
            .candidates
            .into_iter()
            .map(|one| one.holding.unwrap_or_default().pod + if one.certain { "" } else { "?" });
        Vec::from_iter(names).join("|")
    };
    assert_eq!(names(&[2], 40), "web1");
    assert_eq!(names(&[2, 1], 40), "web0?|web1?");
    assert_eq!(names(&[2, NODE], 40), "node|web1?");
    assert_eq!(names(&[NODE], 40), "node");
    assert_eq!(names(&[], 40), "node|web0?|web1?");
    assert_eq!(names(&[2], 49), "node|web1?|web0?");
}

/// Promise: thousands of silent nodes make one sentence, and the gap lists all of them.
#[test]
fn many_gaps_become_one() {
    let silent = (0..2_000).map(|number| FlowGap {
        nodes: vec![format!("n{number:04}")],
        cause: gaps::NO_ANSWER.into(),
        ..FlowGap::default()
    });
    let [gap] = &gaps::explained(silent)[..] else {
        panic!("one gap")
    };
    assert_eq!(gap.nodes.len(), 2_000);
    assert!(
        gap.message.contains("n0004 and 1995 more gave no flows"),
        "{}",
        gap.message
    );
}
