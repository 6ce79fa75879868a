//! The pure parts, on made-up answers.

use super::callers::{NodeView, Sighting};
use super::holders::Holders;
use super::{NodeFlows, Record, gaps, summary};
use berth_proto::v1::{FlowGap, FlowGapCause, FlowStage, Holding, ListFlowsRequest};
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
        open: 0,
        is_coarse: false,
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
        node(),
    ])
}

fn node() -> Holding {
    Holding {
        kind: "node".into(),
        ..pod("node", NODE, "a", [0, 0])
    }
}

fn open(source: u8, destination: u8, second: u64) -> Record {
    Record {
        open: 2,
        ..record(source, destination, FlowStage::Passed, 0, second)
    }
}

fn gap(cause: FlowGapCause, until_second: u64) -> FlowGap {
    FlowGap {
        cause: cause.into(),
        until_wall_ms: until_second * 1_000,
        ..FlowGap::default()
    }
}

fn answers(on_a: Vec<Record>, on_b: Vec<Record>) -> [NodeFlows; 2] {
    [("a", on_a), ("b", on_b)].map(|(node, records)| NodeFlows {
        node: node.into(),
        records,
        ..NodeFlows::default()
    })
}

fn listed(on_a: Vec<Record>, on_b: Vec<Record>, by_workload: bool) -> Vec<String> {
    lines(&answers(on_a, on_b), by_workload)
}

/// Each flow's caller, verdict and counts, and each new gap's cause.
fn lines(answers: &[NodeFlows], by_workload: bool) -> Vec<String> {
    let request = ListFlowsRequest {
        by_workload,
        ..Default::default()
    };
    let (flows, gaps) = summary::flows(answers, &holders(), &summary::Wanted::All, &request);
    let lines = flows.into_iter().map(|flow| {
        let source = flow.source.unwrap_or_default();
        let mut names = [source.pod, source.workload, source.kind].into_iter();
        let name = names.find(|name| !name.is_empty()).unwrap_or_default();
        let open = "+".repeat(flow.open as usize);
        format!("{name} {} {}{open}", flow.verdict, flow.calls)
    });
    let lines = lines.chain(gaps.into_iter().map(|gap| gap.cause));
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
        (vec![], &["web1 unknown 5"]),
        (vec![calls(Passed, 3)], &["web1 allowed 3"]),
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
    let unnamed = |stage| vec![record(2, OUTSIDE, stage, 5, 50)];
    assert_eq!(
        listed(unnamed(Passed), unnamed(Denied), false),
        ["web1 denied 5"]
    );
    let mut both = answers(vec![calls(Passed, 5)], vec![calls(Passed, 3)]);
    both[1].gaps.push(gap(FlowGapCause::NotRecorded, 60));
    assert_eq!(lines(&both, false), ["web1 allowed 3", "web1 unknown 2"]);
    assert_eq!(lines(&both[..1], false), ["web1 unknown 5"]);
}

/// Promise: a caller that one node has masqueraded gets the verdict of the pod's node, unless that would be a guess.
#[test]
fn verdicts_cross_nat() {
    use FlowStage::{Denied, Passed};
    let sent = |source, second| Record {
        seen_as: Some(address(NODE)),
        ..record(source, 3, Passed, 1, second)
    };
    let arrived = |stage, second| record(NODE, 3, stage, 1, second);
    let joined = |second| {
        let on_a = vec![sent(OUTSIDE, 50), sent(2, second)];
        listed(
            on_a,
            vec![arrived(Denied, 50), arrived(Passed, second)],
            false,
        )
        .join(", ")
    };
    assert_eq!(joined(20), "outside denied 1, web1 allowed 1");
    assert_eq!(
        joined(50),
        "node denied 1, outside unknown 1, web1 unknown 1"
    );
}

/// Promise: open connections count once, and one that the pod's own node lacks is unknown, or dropped if it is older than the pod.
#[test]
fn open_connections_are_flows() {
    let pool = || vec![open(1, 3, 150), open(1, 3, 160)];
    assert_eq!(listed(pool(), pool(), false), ["job0 allowed 0++"]);
    assert_eq!(listed(Vec::new(), pool(), false), ["job0 unknown 0++"]);
    let older = Record {
        first_wall_ms: 128_000,
        ..open(1, 3, 133)
    };
    assert!(listed(Vec::new(), vec![older], false).is_empty());
}

/// Promise: a probe from the pods' gateway is the node's.
#[test]
fn probes_come_from_the_node() {
    let probe = Record {
        source: [169, 254, 1, 1].into(),
        ..record(0, 2, FlowStage::Passed, 1, 50)
    };
    assert_eq!(listed(vec![probe], Vec::new(), false), ["node allowed 1"]);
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
    let coarse = Record {
        is_coarse: true,
        ..across.clone()
    };
    assert_eq!(
        listed(vec![coarse], vec![call(1, 150)], false),
        ["coarse", "coarse", "pod allowed 1"]
    );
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

/// The candidates for a line of second 50. Uncertain ones end in a question mark.
fn candidates(records: Vec<Record>, gaps: Vec<FlowGap>, is_start: bool) -> String {
    candidates_behind(&node(), records, gaps, is_start)
}

fn candidates_behind(
    node: &Holding,
    records: Vec<Record>,
    gaps: Vec<FlowGap>,
    is_start: bool,
) -> String {
    let sighting = Sighting {
        address: address(NODE),
        from_wall_ms: 50_000,
        until_wall_ms: 50_999,
        margin_ms: 2_000,
        peers: vec![address(OUTSIDE)],
        ports: vec![80],
        is_start,
        source_port: 0,
        is_egress: false,
    };
    let announced = Holding {
        vswitch: "announced".into(),
        ..pod("vip", 9, "a", [0, 0])
    };
    let on_node = Vec::from_iter(holders().all().filter(|one| one.node == "a").cloned());
    let view = NodeView {
        holders: on_node.into_iter().chain([announced]).collect(),
        unmasqueraded: HashSet::from(["announced".into()]),
        flows: NodeFlows {
            records,
            gaps,
            ..NodeFlows::default()
        },
    };
    let callers = sighting.callers(view.suspects(&sighting, node, Some(0)).0, &[], 10);
    let names = callers
        .candidates
        .into_iter()
        .map(|one| one.holding.unwrap_or_default().pod + if one.certain { "" } else { "?" });
    Vec::from_iter(names).join("|")
}

/// Promise: a pod is certain only if it alone had a matching connection, and the records are whole. Otherwise all candidates remain.
#[test]
fn one_caller_is_named_only_without_doubt() {
    let call = |source: &u8| record(*source, OUTSIDE, FlowStage::Passed, 1, 50);
    let names =
        |sources: &[u8], gap| candidates(sources.iter().map(call).collect(), vec![gap], false);
    let earlier = || gap(FlowGapCause::NotRecorded, 40);
    assert_eq!(names(&[2], earlier()), "web1");
    assert_eq!(names(&[2, 1], earlier()), "web0?|web1?");
    assert_eq!(names(&[2, NODE], earlier()), "node|web1?");
    assert_eq!(names(&[NODE], earlier()), "node");
    assert_eq!(names(&[], earlier()), "node|web0?|web1?");
    for cause in [
        FlowGapCause::NotRecorded,
        FlowGapCause::Clock,
        FlowGapCause::OpenUnknown,
        FlowGapCause::Cut,
    ] {
        assert_eq!(names(&[2], gap(cause, 49)), "node|web1?|web0?", "{cause}");
    }
    let beside_pool =
        |is_start| candidates(vec![call(&2), open(1, OUTSIDE, 50)], Vec::new(), is_start);
    assert_eq!(beside_pool(false), "web0?|web1?");
    assert_eq!(beside_pool(true), "web1");
}

/// Promise: behind an egress claim, neither the node's probe nor an unknown caller rules a pod out. A pod's call does (the control).
#[test]
fn only_pods_are_behind_an_egress_claim() {
    let block = Holding {
        kind: "claim".into(),
        ..node()
    };
    let names = |sources: &[u8]| {
        let call = |source: &u8| record(*source, OUTSIDE, FlowStage::Passed, 1, 50);
        let records = sources.iter().map(call).collect();
        candidates_behind(&block, records, Vec::new(), false)
    };
    assert_eq!(names(&[2, NODE]), "web1");
    assert_eq!(names(&[NODE]), "vip?|web0?|web1?");
    assert_eq!(names(&[2, 77]), "web1?|vip?|web0?");
}

/// Promise: thousands of silent nodes make one sentence, and the gap lists all of them.
#[test]
fn many_gaps_become_one() {
    let silent = (0..2_000).map(|number| FlowGap {
        nodes: vec![format!("n{number:04}")],
        cause: FlowGapCause::NoAnswer.into(),
        ..FlowGap::default()
    });
    let [gap] = &gaps::with_messages(silent)[..] else {
        panic!("one gap")
    };
    assert_eq!(gap.nodes.len(), 2_000);
    assert!(
        gap.message.contains("n0004 and 1995 more gave no flows"),
        "{}",
        gap.message
    );
}
