//! Made-up lines about sessions, in the layouts of real programs: when they began, and whom they
//! called.

use berth_proto::v1;

use super::super::calendar::LogWarning;
use super::super::parser::Layout;
use super::{Run, THEN_MS, pod};

/// Each session began at 2026-01-31T14:02:11Z, when `web` had the address, and was logged five
/// minutes later.
const LATE: &str = r#"date=2026-01-31 time=14:07:11 tz="+0000" srcip=10.0.3.7 dstip=192.0.2.1 action="timeout" duration=300
Jan 31 2026 14:07:11 fw : %ASA-6-302014: Teardown TCP connection 7 for outside:192.0.2.1/443 to inside:10.0.3.7/40000 duration 0:05:00 bytes 0
Jan 31 2026 14:07:11 %ASA-4-113019: IP = 10.0.3.7, Session disconnected. Duration: 0h:05m:00s, Bytes xmt: 1
2026-01-31T14:07:11Z %FTD-1-430003: SrcIP: 10.0.3.7, DstIP: 192.0.2.1, ConnectionDuration: 300
<14>1 2026-01-31T14:07:11Z srx RT_FLOW_SESSION_CLOSE [junos source-address="10.0.3.7" destination-address="192.0.2.1" elapsed-time="300"]
<14>1 2026-01-31T15:07:11+01:00 pa - - - 1,2026/01/31 15:07:11,0001,TRAFFIC,end,1,2026/01/31 15:07:11,10.0.3.7,192.0.2.1,2026/01/31 15:02:11,1
1,2026/01/31 14:07:11,0001,TRAFFIC,end,1,2026/01/31 14:07:11,10.0.3.7,192.0.2.1,2026/01/31 14:02:11,1
CEF:0|a|b|1|2|end|5|rt=1769868431000 src=10.0.3.7 dst=192.0.2.1 start=Jan 31 2026 14:02:11 GMT
Jan 31 14:07:11 lb haproxy[7]: 10.0.3.7:40000 [31/Jan/2026:14:02:11.250] in out/db 0/0/300000 212 --
1769868431.250 300000 10.0.3.7 TCP_TUNNEL/200 4512 CONNECT example.org:443 - HIER_DIRECT/192.0.2.1 -
2026-01-31T14:07:11Z level=info peer=10.0.3.7 duration=4m59.5s
2026-01-31 14:07:11.250 UTC [77] LOG:  disconnection: session time: 0:05:00.000 user=a database=b host=10.0.3.7 port=5512
{"timestamp":"2026-01-31 14:07:11.250 UTC","remote_host":"10.0.3.7","message":"disconnection: session time: 0:05:00.000 user=a"}
{"time":"2026-01-31T14:09:00Z","log":"2026-01-31 14:07:11 UTC [77] LOG:  disconnection: session time: 0:05:00.000 host=10.0.3.7"}
tls 2.0 2026-01-31T14:07:11 net/lb/c6e7 g3d4 10.0.3.7:5512 192.0.2.1:443 300000 2 98 246 - - - - tlsv12 - - h2 h2 "h2","http/1.1" 2026-01-31T14:02:11
tls 1.0 2026-01-31T14:07:11 net/lb/c6e7 g3d4 10.0.3.7:5512 192.0.2.1:443 300000 2 98 246 - - - - tlsv12 - -
wss 2026-01-31T14:07:11.2Z app/lb/50dc 10.0.3.7:5512 192.0.2.1:80 0.0 0.0 0.0 101 101 2 7 "GET / HTTP/1.1" "-" - - - "-" "-" "-" 1 2026-01-31T14:02:11.2Z "forward"
{"jsonPayload":{"connection":{"dest_ip":"192.0.2.1","src_ip":"10.0.3.7"},"end_time":"2026-01-31T14:02:12Z","start_time":"2026-01-31T14:02:11Z"},"timestamp":"2026-01-31T14:07:11Z"}
{"@timestamp":"2026-01-31T14:07:11Z","event":{"duration":300000000000},"source":{"ip":"10.0.3.7"}}
{"time":"2026-01-31T14:07:11Z","log":"{\"src_addr\":\"10.0.3.7\",\"dst_addr\":\"192.0.2.1\",\"time_flow_start_ns\":1769868131000000000}"}
{"time":"2026-01-31T14:07:11Z","flowRecords":{"flows":[{"flowGroups":[{"flowTuples":["1769868131000,10.0.3.7,192.0.2.1,40000,443,6,O,B"]}]}]}}"#;

/// Each was logged five minutes after `web` had gone, and its other times and numbers say nothing
/// about its address.
const ON_TIME: &str = r#"2026-01-31T14:07:11Z level=info peer=10.0.3.7 duration=300
2026-01-31T14:07:11Z srcip=10.0.3.7 dstip=192.0.2.1 duration=300ms
2026-01-31T14:07:11Z src=10.0.3.7 dst=192.0.2.1 duration=300
2026-01-31T14:07:11Z msg=ban ip=10.0.3.7 duration=4h
2026-01-31T14:07:11Z 192.0.2.1 "GET /q?start_time=1769868131&duration=299s" 10.0.3.7:9090
{"time":"2026-01-31T14:07:11Z","client":"10.0.3.7","host":"192.0.2.1","params":{"start":1769868131}}
{"ts":1769868431.2,"id.orig_h":"10.0.3.7","id.resp_h":"192.0.2.1","duration":300}
{"time":"2026-01-31T14:07:11Z","client":"10.0.3.7","object":{"startTime":"2026-01-31T14:02:11Z"}}
{"time":"2026-01-31T14:07:11Z","certificates":[{"address":"10.0.3.7","issued":"2026-01-31T14:02:11Z"}]}"#;

/// Promise: a session that was logged after its pod had gone names that pod. A line that is about
/// no session does not (control).
#[test]
fn a_late_line_names_the_pod_that_began_its_session() {
    let table = "Receive Time,Source address,Destination address,Elapsed Time (sec)\n2026/01/31 14:07:11,10.0.3.7,192.0.2.1,300";
    for log in LATE.lines().chain([table]) {
        let output = Run::new(Layout::default()).text(log);
        assert!(
            output.contains("shop/web") && !output.contains("shop/old"),
            "{output}"
        );
    }
    for log in ON_TIME.lines() {
        let output = Run::new(Layout::default()).text(log);
        assert!(
            output.contains("shop/new") && !output.contains("shop/web"),
            "{output}"
        );
    }
}

/// Promise: an unknown layout's duration counts in the unit that the user gives. Without one, a
/// note names its key (control).
#[test]
fn the_user_gives_an_unknown_unit() {
    for (unit_ns, doubt) in [
        (Some(1_000_000), LogWarning::SessionKey("elapsed".into())),
        (None, LogWarning::UnusedDuration("elapsed".into())),
    ] {
        let mut run = Run::new(Layout::default());
        run.parser.calendar.duration_unit_ns = unit_ns;
        let output = run.text("2026-01-31T14:07:11Z 10.0.3.7 192.0.2.1 elapsed=300000");
        assert_eq!(output.contains("shop/web"), unit_ns.is_some(), "{output}");
        assert_eq!(run.parser.calendar.doubts, [doubt]);
    }
}

/// Promise: each event of a record has its own time, also where the user names the fields.
#[test]
fn packed_events_have_their_own_times() {
    let named = |time: &str, address: &str| Layout {
        format: None,
        time_fields: vec![time.into()],
        address_fields: vec![address.into()],
    };
    for (layout, log) in [
        (
            Layout::default(),
            r#"{"logEvents":[{"timestamp":1769868131000,"message":"10.0.3.7"},{"timestamp":1769868431000,"message":"10.0.3.7"}]}"#,
        ),
        (
            Layout::default(),
            r#"{"time":1769869000,"records":[{"tuples":["1769868131,10.0.3.7,192.0.2.1","1769868431,10.0.3.7,192.0.2.1"]}]}"#,
        ),
        (
            named("all.at", "all.who"),
            r#"{"all":[{"at":1769868131,"who":"10.0.3.7"},{"at":1769868431,"who":"10.0.3.7"}]}"#,
        ),
    ] {
        let output: serde_json::Value =
            serde_json::from_str(&Run::new(layout).text(log)).expect("JSON");
        let names = output["berth"].as_array().expect(log).iter();
        let names =
            Vec::from_iter(names.map(|one| format!("{} {}", one["name"], one["candidates"])));
        assert_eq!(names, [r#""shop/web" 1"#, r#""shop/new" 1"#], "{log}");
        assert_eq!(output["berth"][1]["from"], "2026-01-31T14:07:11.000Z");
    }
}

/// Promise: an address without a holder names its last pod, as uncertain. After ten minutes it
/// names nobody (control).
#[test]
fn the_last_holder_is_named_for_a_while() {
    let mut run = Run::new(Layout::default());
    run.history.holdings.remove(0);
    assert_eq!(run.names_at(THEN_MS + 300_000), "shop/web?");
    assert_eq!(run.names_at(THEN_MS + 620_000), "");
}

fn behind_a_node() -> Run {
    let mut run = Run::new(Layout::default());
    run.history.holdings = vec![v1::Holding {
        kind: "node".into(),
        node: "worker-1".into(),
        ..pod("", 1, 0)
    }];
    run
}

/// Promise: the servers are asked about a node's address with the other end that the line names,
/// and not at all if the node is the server.
#[test]
fn the_other_end_is_found() {
    for (line, expected) in [
        (
            "fw ACCEPT SRC=10.0.3.7 DST=192.0.2.1 LEN=60 SPT=40000 DPT=443",
            "192.0.2.1 443",
        ),
        (
            "fw DROP SRC=192.0.2.1 DST=10.0.3.7 SPT=443 DPT=40000",
            "192.0.2.1 443",
        ),
        (
            "fw DROP SRC=10.0.3.7 DST=192.0.2.1 PROTO=ICMP",
            "192.0.2.1 ",
        ),
        ("fw ACCEPT SRC=10.0.3.7 DPT=8080", " 8080"),
        (
            "Built for outside:192.0.2.1/80 to inside:10.0.3.7/40000",
            "192.0.2.1 80",
        ),
        (
            "IP 10.0.3.7.40000 > 192.0.2.1.443: Flags [S]",
            "192.0.2.1 443",
        ),
        (
            "2 1 eni-1 10.0.3.7 192.0.2.1 40000 443 6 1 60",
            "192.0.2.1 443",
        ),
        (
            "1 vsw-1 eni-1 10.0.3.7 40000 192.0.2.1 443 6 out",
            "192.0.2.1 443",
        ),
        (
            r#"{"src_ip":"10.0.3.7","src_port":40000,"dest_ip":"192.0.2.1","dest_port":"443"}"#,
            "192.0.2.1 443",
        ),
        (r#"10.0.3.7 - - "GET /?host=192.0.2.1" 200 443"#, " "),
        (
            "from 10.0.3.7 port 40000 on 192.0.2.1 port 22",
            "192.0.2.1 22",
        ),
        (r#"{"source":{"ip":"10.0.3.7","port":40000}}"#, " "),
        ("fw DROP SRC=192.0.2.1 DST=10.0.3.7 DPT=22", "the server"),
        ("192.0.2.1:40000 -> 10.0.3.7:10250", "the server"),
    ] {
        assert_eq!(asked_end(behind_a_node(), line), expected, "{line}");
    }
    let mut run = behind_a_node();
    run.text(&format!("time,dst_port,src_ip\n{THEN_MS},443,10.0.3.7"));
    assert_eq!(run.sightings[0].ports, [443]);
}

fn asked_end(mut run: Run, line: &str) -> String {
    run.text(&format!("{THEN_MS} {line}"));
    let Some(one) = run.sightings.pop() else {
        return "the server".into();
    };
    let ports = Vec::from_iter(one.ports.iter().map(ToString::to_string));
    format!("{} {}", one.peers.join(","), ports.join(","))
}

/// Promise: `--peer` wins over a line's addresses and ports. A node that was called stays the
/// server (control).
#[test]
fn the_given_peer_wins() {
    let proxy = "10.0.3.7 GET / upstream 10.7.0.4:8080";
    for (peer, line, expected) in [
        ("192.0.2.1:443", proxy, "192.0.2.1 443"),
        ("192.0.2.1", proxy, "192.0.2.1 "),
        ("443", proxy, " 443"),
        ("192.0.2.1", "SRC=10.0.3.7 DPT=80", "192.0.2.1 80"),
        ("2049", "mount request from 10.0.3.7:812", " 2049"),
        ("443", "192.0.2.9 GET / upstream 10.0.3.7:80", "the server"),
    ] {
        let mut run = behind_a_node();
        run.peer = peer.parse().expect("a peer");
        assert_eq!(asked_end(run, line), expected, "{peer} {line}");
    }
}

/// Promise: flows are asked only about a known start, and only a firewall's TCP session rules out
/// older connections. A flow log's window and an unknown layout's duration are asked about as a
/// whole (control).
#[test]
fn a_session_is_asked_about_by_its_start() {
    for (keys, expected) in [
        (
            "srcip=10.0.3.7 dstip=192.0.2.1 proto=6 action=close duration=300",
            "handshake",
        ),
        (
            "srcip=10.0.3.7 dstip=192.0.2.1 proto=17 action=accept duration=300",
            "start",
        ),
        (
            "haproxy[7]: 10.0.3.7:40000 [31/Jan/2026:14:02:11.250]",
            "start",
        ),
        (
            "src=10.0.3.7 dst=192.0.2.1 start=1769868131 end=1769868431",
            "whole",
        ),
        ("peer=10.0.3.7 duration=300.5s", "whole"),
    ] {
        let mut run = behind_a_node();
        run.text(&format!("2026-01-31T14:07:11Z {keys}"));
        let asked = &run.sightings[0];
        assert!((asked.from_wall_ms..asked.until_wall_ms).contains(&THEN_MS));
        assert_eq!(
            asked.until_wall_ms > THEN_MS + 3_000,
            expected == "whole",
            "{keys}"
        );
        assert_eq!(asked.is_start, expected == "handshake", "{keys}");
    }
}

/// Promise: no line gets the answer to another time, peer or port. Equal lines share one (control).
#[test]
fn each_call_has_its_own_answer() {
    let line = |time_ms, peer| format!("{time_ms} 10.0.3.7:40000 > {peer}\n");
    let log = [
        line(THEN_MS, "192.0.2.1:80"),
        line(THEN_MS, "192.0.2.1:80"),
        line(THEN_MS, "192.0.2.1:81"),
        line(THEN_MS, "192.0.2.2:80"),
        line(THEN_MS + 1, "192.0.2.1:80"),
    ];
    let mut run = behind_a_node();
    run.bytes(log.concat().as_bytes(), 4_096);
    assert_eq!(run.sightings.len(), 4);
}

/// Promise: a line shows how many candidates are behind a node's address, also those that it does
/// not list.
#[test]
fn candidates_behind_a_node_are_counted() {
    let mut run = behind_a_node();
    let candidate = |holding, certain| v1::Candidate {
        holding: Some(holding),
        certain,
        called: false,
    };
    run.callers = v1::Callers {
        candidates: vec![
            candidate(run.history.holdings[0].clone(), true),
            candidate(pod("web", 2, 0), false),
        ],
        count: 30,
    };
    assert_eq!(run.names_at(THEN_MS), "node:worker-1|shop/web?|+28");
    let object = run.text(&format!(r#"{{"ts":{THEN_MS},"src":"10.0.3.7"}}"#));
    assert!(
        object.contains(r#""name":"shop/web","certain":false,"candidates":30,"masqueraded":true,"#),
        "{object}"
    );
}
