//! Compares `enrich`, `flows` and the export with the calls that pods really made. `BERTH_SEED` draws the same steps again.

mod oracle;
pub mod witness;

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone, node_with, pod, policy};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::overlay::{Underlay, machine};
use berth_cni_tests::paths::packets::{PORT, scan, talk};
use berth_cni_tests::paths::{World, addresses};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::{ExportFlowsRequest, IpProtocol, ListFlowsRequest, PolicyPort, PolicyRule};
use berth_testkit::random::Random;
use berth_testkit::repetitions;
use serde_json::Value;

use super::{gap, list, until_all_answer};
use oracle::{Call, Truth};
use witness::{Connection, datagram, now_ms};

/// The policies allow the ports from a number upwards, so the lowest two are denied.
const PORTS: RangeInclusive<u16> = 7000..=7999;
const DENIED_ON_LEAVING: u16 = 7000;
const DENIED_ON_ARRIVAL: u16 = 7001;
/// The first of the few ports that all pods call.
const SHARED: u16 = 7010;
/// Each pod also calls a port of its own: this one plus its number.
const OWN: u16 = 7100;
const NO_FAULTS: [String; 0] = [];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Short,
    /// The connection stays open, and speaks in every round.
    Pooled,
    /// The connection stays open, and speaks only before its pod or the test ends.
    Idle,
    Datagram,
    ToPod,
    DeniedOnLeaving,
    DeniedOnArrival,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    ReplacePod,
    RestartAgent,
    KillAgent,
    KillServer,
    AddNode,
}

struct Caller {
    kept: Vec<(Kind, Connection)>,
    running: Running,
    node: usize,
    own_port: u16,
}

struct Run {
    random: Random,
    truth: Truth,
    /// The kinds of the next calls. Each kind comes once before any comes again.
    kinds: Vec<Kind>,
    /// The beginning of the last reading on all nodes.
    read_ms: u64,
    started: u16,
    host: Vec<IpAddr>,
    callers: Vec<Caller>,
    db: Running,
    kubernetes: Kubernetes,
    world: World,
}

/// Promise: while pods, agents, nodes and the server come and go, no line of a log omits its caller or blames another, and a lone
/// caller is named alone. The listed and the exported flows add up to the calls made, with their verdicts. A pod that gives another's
/// name fails these checks (control).
#[test]
fn answers_match_the_calls_made() {
    with_vxlan(|| {
        let chosen = std::env::var("BERTH_SEED").map(|seed| seed.parse().expect("a number"));
        for seed in chosen.map_or(1..=repetitions(1, 6), |seed| seed..=seed) {
            eprintln!("BERTH_SEED={seed}");
            play(seed);
        }
    });
}

fn play(seed: u64) {
    use Event::*;
    let mut run = Run::start(seed);
    let mut events = vec![
        ReplacePod,
        ReplacePod,
        RestartAgent,
        KillAgent,
        KillServer,
        AddNode,
    ];
    while !events.is_empty() {
        run.round();
        let event = draw(&mut run.random, &mut events);
        run.apply(event);
        run.read();
    }
    // This wait shows that running agents export, and lets the kept connections grow old.
    let size = |node: &Node| fs::metadata(stdout(node)).expect("its stdout").len();
    let before = size(&run.world.nodes[0]);
    until("the agent exports", || size(&run.world.nodes[0]) > before);
    run.read();
    run.round();
    (0..run.callers.len()).for_each(|at| run.speak(at, Kind::Idle));
    assert_eq!(run.wrong_names(), NO_FAULTS);
    assert_eq!(run.truth.wrong_sums(&run.listed()), NO_FAULTS);
    assert_export_includes_its_end(&run.kubernetes);
    let lone = run
        .truth
        .log
        .iter()
        .filter(|line| run.truth.is_lone(line))
        .count();
    eprintln!(
        "{} calls, {} lines, {lone} of lone callers",
        run.truth.calls.len(),
        run.truth.log.len()
    );
    assert!(lone > 0 || gap(&run.world, "clock").is_some());

    run.round();
    run.remove_node(1);
    run.round();
    assert_eq!(run.wrong_names(), NO_FAULTS);
    for flow in run.listed() {
        let is_denied = flow["port"] == DENIED_ON_LEAVING || flow["port"] == DENIED_ON_ARRIVAL;
        assert!(!is_denied || flow["verdict"] != "allowed", "{flow}");
    }

    let lie = SocketAddr::new(run.host[0], *PORTS.end());
    let mut connection = Connection::open(&run.callers[0].running, &run.world.outside, lie);
    run.truth
        .log
        .push(connection.say(&run.callers[1].running.pod.name));
    let names = run.wrong_names();
    for at in [0, 2] {
        run.world.nodes[at].agent.stop();
    }
    let exported = Vec::from_iter(run.world.nodes.iter().flat_map(exported));
    for faults in [names, run.truth.wrong_sums(&exported)] {
        let is_only_the_lie =
            matches!(&faults[..], [text] if text.contains(&lie.port().to_string()));
        assert!(is_only_the_lie, "{faults:#?}");
    }
}

/// Random calls hardly ever meet a period's last millisecond.
fn assert_export_includes_its_end(kubernetes: &Kubernetes) {
    let request = ListFlowsRequest {
        port: DENIED_ON_ARRIVAL.into(),
        ..Default::default()
    };
    let all = kubernetes.call(async |client| client.list_flows(request).await);
    let last_wall_ms = all.flows[0].last_wall_ms;
    let request = ExportFlowsRequest {
        node: "node-1".into(),
        from_wall_ms: last_wall_ms - 1,
        until_wall_ms: last_wall_ms,
    };
    let export = kubernetes.call(async |client| client.export_flows(request).await);
    let flows = export.listing.expect("a listing").flows;
    assert!(
        flows
            .iter()
            .any(|flow| flow.port == all.flows[0].port && flow.calls > 0)
    );
}

fn draw<T>(random: &mut Random, items: &mut Vec<T>) -> T {
    items.swap_remove(random.below(items.len() as u64) as usize)
}

fn stdout(node: &Node) -> PathBuf {
    node.agent.state().with_file_name("stdout")
}

/// The flows that the manual tells a reader to count.
fn exported(node: &Node) -> Vec<Value> {
    let text = fs::read_to_string(stdout(node)).expect("the agent's stdout");
    let lines = text
        .lines()
        .map(|line| line.parse::<Value>().expect("only JSON"));
    let counted = lines.filter(|line| line["duplicate"] == false);
    counted.map(|line| line["flow"].clone()).collect()
}

fn ports_above(port: u16) -> Option<Vec<PolicyRule>> {
    let range = |protocol: IpProtocol| PolicyPort {
        protocol: protocol.into(),
        number: u32::from(port) + 1,
        end: PORT.into(),
        name: String::new(),
    };
    Some(vec![PolicyRule {
        peers: Vec::new(),
        ports: [IpProtocol::Tcp, IpProtocol::Udp].map(range).into(),
    }])
}

/// Adds a node that records and exports, and returns its place.
fn join(world: &mut World, kubernetes: &Kubernetes, truth: &mut Truth) -> usize {
    let at = world.nodes.len();
    let machine = machine(&world.outside, at as u8 + 1);
    let fact = node_with(at + 1, &addresses(&machine), "");
    world.join_overlay(
        machine,
        &[
            "--overlay=vxlan",
            "--network-policy=enforce",
            "--flows=true",
        ],
    );
    kubernetes.report([fact]);
    let node = &mut world.nodes[at];
    let file = stdout(node);
    let script = "BERTH_TEST_PATIENT=1 exec \"$@\" >>\"$0\"";
    node.agent.stop();
    node.agent
        .run_through(&["sh", "-c", script, &file.to_string_lossy()]);
    node.agent.set_option("--flows-export", "true");
    node.restart_agent();
    until_all_answer(world);
    truth.gaps.push((at, 0..=now_ms()));
    at
}

impl Run {
    fn start(seed: u64) -> Self {
        let mut world = World::overlay(0, Underlay::Ipv4, &[]);
        let policies = vec![
            policy("db", "db", ports_above(DENIED_ON_ARRIVAL), None),
            policy("web", "web", None, ports_above(DENIED_ON_LEAVING)),
        ];
        let kubernetes = Kubernetes::start(&world, policies);
        let mut truth = Truth::default();
        for _ in 0..2 {
            join(&mut world, &kubernetes, &mut truth);
        }
        let mut run = Self {
            random: Random::new(seed),
            truth,
            kinds: Vec::new(),
            read_ms: 0,
            started: 0,
            host: addresses(&world.outside),
            callers: Vec::new(),
            db: kubernetes.run(&world, 0, "db", "db"),
            kubernetes,
            world,
        };
        for node in [0, 0, 0, 1, 1] {
            run.start_pod(node);
        }
        run
    }

    fn start_pod(&mut self, node: usize) {
        self.started += 1;
        let name = format!("web-{}", self.started);
        let running = self.kubernetes.run(&self.world, node, &name, "web");
        // These calls wait for the routes, on a port that does not count.
        for family in [0, 1] {
            talk(&running, &self.db, (self.db.addresses[family], PORT));
            talk(&running, &self.world.outside, (self.host[family], PORT));
        }
        self.callers.push(Caller {
            kept: Vec::new(),
            running,
            node,
            own_port: OWN + self.started,
        });
    }

    /// The pod leaves its connections open, as a killed one does.
    fn stop_pod(&mut self, at: usize) {
        self.speak(at, Kind::Idle);
        let caller = self.callers.remove(at);
        self.world.nodes[caller.node].stop(&caller.running);
        self.kubernetes
            .report([gone(pod(caller.node, &caller.running.pod.name, &[]))]);
    }

    fn remove_node(&mut self, node: usize) {
        while let Some(at) = self.callers.iter().position(|caller| caller.node == node) {
            // The last pod takes the node's sets of denials with it.
            self.call(at, Kind::DeniedOnLeaving);
            self.stop_pod(at);
        }
        self.world.nodes[node].agent.stop();
        self.kubernetes.report([gone(node_with(node + 1, &[], ""))]);
        self.world
            .berthctl(&format!("node remove node-{} --confirmed-dead", node + 1));
        self.truth.gaps.push((node, 0..=u64::MAX));
    }

    fn apply(&mut self, event: Event) {
        let at = self.random.below(self.callers.len() as u64) as usize;
        let node = self.callers[at].node;
        eprintln!("{} {event:?}, with node-{}", now_ms(), node + 1);
        match event {
            Event::ReplacePod => {
                self.stop_pod(at);
                self.start_pod(node);
            }
            Event::RestartAgent => {
                self.world.nodes[node].agent.stop();
                self.call_without_agent(node);
            }
            Event::KillAgent => {
                self.read();
                self.world.nodes[node].agent.kill();
                self.call_without_agent(node);
            }
            Event::KillServer => {
                self.world.cluster.members()[0].kill().expect("it ends");
                self.round();
                let World {
                    cluster, outside, ..
                } = &mut self.world;
                outside.inside(|| {
                    cluster.members()[0].restart().expect("it starts");
                    cluster.wait_until_ready().expect("it leads");
                });
            }
            Event::AddNode => {
                let node = join(&mut self.world, &self.kubernetes, &mut self.truth);
                self.start_pod(node);
                self.start_pod(node);
            }
        }
    }

    /// Each pod calls once, because a flow's unsaved calls count as one after a restart.
    fn call_without_agent(&mut self, node: usize) {
        // The next agent may count a flow of its predecessor's last moment once more.
        let last_round_ms = self.truth.calls.last().map(|call| call.from_ms);
        for call in &mut self.truth.calls {
            let is_seen = call.node == node || node == 0 && call.callee == "db";
            call.repeats += u64::from(is_seen && Some(call.from_ms) == last_round_ms);
        }
        for at in 0..self.callers.len() {
            let kind = *self
                .random
                .pick(&[Kind::Short, Kind::Pooled, Kind::Datagram]);
            self.call(at, kind);
            self.speak(at, Kind::Pooled);
        }
        self.world.nodes[node].restart_agent();
        until_all_answer(&self.world);
        self.truth.gaps.push((node, self.read_ms..=now_ms()));
    }

    /// Makes all agents read their kernels, which a question about the present does.
    fn read(&mut self) {
        self.read_ms = now_ms();
        until_all_answer(&self.world);
        for call in &mut self.truth.calls {
            call.until_ms.get_or_insert_with(now_ms);
        }
    }

    fn round(&mut self) {
        use Kind::*;
        for at in 0..self.callers.len() {
            for _ in 0..self.random.below(4) {
                if self.kinds.is_empty() {
                    self.kinds = vec![
                        Short,
                        Short,
                        Short,
                        Pooled,
                        Idle,
                        Datagram,
                        ToPod,
                        DeniedOnLeaving,
                        DeniedOnArrival,
                    ];
                }
                let kind = draw(&mut self.random, &mut self.kinds);
                self.call(at, kind);
            }
            self.speak(at, Kind::Pooled);
        }
    }

    fn call(&mut self, at: usize, kind: Kind) {
        let caller = &mut self.callers[at];
        let from = &caller.running;
        let family = self.random.below(2) as usize;
        let port = match kind {
            Kind::DeniedOnLeaving => DENIED_ON_LEAVING,
            Kind::DeniedOnArrival => DENIED_ON_ARRIVAL,
            _ => *self
                .random
                .pick(&[SHARED, SHARED + 1, SHARED + 2, caller.own_port]),
        };
        let (callee, addresses) = match kind {
            Kind::ToPod | Kind::DeniedOnArrival => ("db", &self.db.addresses),
            _ => ("", &self.host),
        };
        let server = SocketAddr::new(addresses[family], port);
        let mut call = Call {
            pod: from.pod.name.clone(),
            node: caller.node,
            server,
            callee,
            verdict: "allowed",
            repeats: 0,
            from_ms: self.read_ms,
            until_ms: (kind != Kind::Short).then_some(u64::MAX),
        };
        eprintln!("{} {} {kind:?} {server}", now_ms(), call.pod);
        let host = &self.world.outside;
        match kind {
            Kind::DeniedOnLeaving | Kind::DeniedOnArrival => {
                scan(from, server.ip(), port..=port);
                call.verdict = "denied";
            }
            Kind::Datagram => self.truth.log.push(datagram(from, host, server, &call.pod)),
            Kind::ToPod => call.repeats = Connection::open(from, &self.db, server).repeats,
            Kind::Short | Kind::Pooled | Kind::Idle => {
                let mut connection = Connection::open(from, host, server);
                call.repeats = connection.repeats;
                if kind == Kind::Short {
                    self.truth.log.push(connection.say(&call.pod));
                } else {
                    caller.kept.push((kind, connection));
                }
            }
        }
        self.truth.calls.push(call);
    }

    fn speak(&mut self, at: usize, kind: Kind) {
        let caller = &mut self.callers[at];
        for (_, connection) in caller.kept.iter_mut().filter(|(its, _)| *its == kind) {
            self.truth
                .log
                .push(connection.say(&caller.running.pod.name));
        }
    }

    fn wrong_names(&mut self) -> Vec<String> {
        self.read();
        // An agent that stalls for seconds takes the leader's time for a wrong clock, and rightly leaves doubt then.
        if gap(&self.world, "clock").is_some() {
            self.truth
                .gaps
                .extend((0..3).map(|node| (node, 0..=now_ms())));
        }
        self.truth.wrong_names(&self.world)
    }

    fn listed(&self) -> Vec<Value> {
        list(&self.world.berthctl("flows"), "items")
    }
}
