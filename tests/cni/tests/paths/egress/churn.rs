//! Pods send their names to the partner while everything around them changes. `BERTH_SEED` draws the same steps again.

use std::net::IpAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, spec};
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone, node_with, pod};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::office::{node_number, on_lan};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::facts_report::Report;
use berth_testkit::berthctl::{Answer, command};
use berth_testkit::random::Random;
use berth_testkit::repetitions;
use serde_json::{Value, json};

use crate::flows::truth::witness::{Connection, Line, datagram};
use crate::restore::start_until;

const AGENT_OPTIONS: [&str; 2] = ["--overlay=vxlan", "--flows=true"];
/// This pod has a static address, so its successor is that address' next holder.
const STATIC_POD: &str = "db-0";

#[derive(Clone, Copy, Debug)]
enum Event {
    ReplacePod,
    PassAddressOn,
    Relabel,
    KillAgent,
    FlushRules,
    RecreateClaim,
    AddNode,
    KillServer,
}

struct Caller {
    running: Running,
    node: usize,
    is_selected: bool,
}

/// The partner's line, and what its pod was promised.
struct Call {
    line: Line,
    /// The claim's addresses at the time.
    shared: Vec<IpAddr>,
    is_selected: bool,
}

struct Run {
    random: Random,
    calls: Vec<Call>,
    shared: Vec<IpAddr>,
    started: u32,
    /// The static pod is first.
    callers: Vec<Caller>,
    kubernetes: Kubernetes,
    world: World,
}

/// Promise: while pods, labels, claims, agents and nodes come and go, the partner sees the claim's address of all selected pods and of no
/// other, and `enrich` omits no caller. A pod that gives another's name fails both checks (control).
#[test]
fn the_partner_sees_only_selected_pods() {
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
        PassAddressOn,
        PassAddressOn,
        Relabel,
        Relabel,
        KillAgent,
        FlushRules,
        RecreateClaim,
        AddNode,
        KillServer,
    ];
    while !events.is_empty() {
        let event = events.swap_remove(run.random.below(events.len() as u64) as usize);
        eprintln!("{event:?}");
        run.apply(event);
        run.round();
    }
    assert_eq!(run.wrong_sources(), [""; 0]);
    assert_eq!(run.omitted_callers(), [""; 0]);
    run.assert_whohas();

    let unselected = run.callers.iter().position(|caller| !caller.is_selected);
    let honest = unselected.unwrap_or_else(|| run.start_pod(0, None, false));
    let mut line = datagram(
        &run.callers[honest].running,
        run.world.far(),
        run.world.partner()[0],
        "liar",
    );
    line.client.set_port(1);
    run.calls.push(Call {
        line,
        shared: run.shared.clone(),
        is_selected: true,
    });
    assert_eq!(run.wrong_sources().len(), 1);
    assert_eq!(run.omitted_callers().len(), 1);
}

fn fact(caller: &Pod, node: usize, is_selected: bool) -> Report {
    let app = if is_selected { SELECTED } else { "web" };
    let mut report = pod(node, &caller.name, &[("app", app)]);
    if let Report::Pod(fact) = &mut report {
        fact.uid = caller.uid.clone();
    }
    report
}

impl Run {
    fn start(seed: u64) -> Self {
        let world = World::office(2, &AGENT_OPTIONS[1..]);
        world.announce_on_link();
        world.berthctl(&format!("claim create shop/{STATIC_POD} --vswitch pods"));
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let mut run = Self {
            random: Random::new(seed),
            calls: Vec::new(),
            shared: kubernetes.set_egress(CLAIM, spec()),
            started: 0,
            callers: Vec::new(),
            kubernetes,
            world,
        };
        run.start_pod(0, Some(STATIC_POD), true);
        run.start_pod(1, None, true);
        run.start_pod(1, None, false);
        run.round();
        run
    }

    /// The pod calls as soon as its ADD has returned. Returns its place.
    fn start_pod(&mut self, node: usize, name: Option<&str>, is_selected: bool) -> usize {
        self.started += 1;
        let container = format!("pod-{}", self.started);
        let sandbox = Pod::of(name.unwrap_or(&container), &container);
        // The labels race with the ADD, as they do in Kubernetes.
        self.kubernetes.send([fact(&sandbox, node, is_selected)]);
        let running = self.world.nodes[node].add(sandbox, &Value::Null);
        let line = datagram(
            &running,
            self.world.far(),
            self.world.partner()[0],
            &running.pod.name,
        );
        self.note(line, is_selected);
        let place = if name.is_some() {
            0
        } else {
            self.callers.len()
        };
        let caller = Caller {
            running,
            node,
            is_selected,
        };
        self.callers.insert(place, caller);
        place
    }

    fn stop_pod(&mut self, place: usize) -> Caller {
        let caller = self.callers.remove(place);
        self.world.nodes[caller.node].stop(&caller.running);
        let fact = fact(&caller.running.pod, caller.node, false);
        self.kubernetes.report([gone(fact)]);
        caller
    }

    fn note(&mut self, line: Line, is_selected: bool) {
        self.calls.push(Call {
            line,
            shared: self.shared.clone(),
            is_selected,
        });
    }

    fn apply(&mut self, event: Event) {
        let node = self.random.below(self.world.nodes.len() as u64) as usize;
        let place = 1 + self.random.below(self.callers.len() as u64 - 1) as usize;
        match event {
            Event::ReplacePod => {
                let former = self.stop_pod(place);
                self.start_pod(node, None, former.is_selected);
            }
            Event::PassAddressOn => {
                let former = self.stop_pod(0);
                self.start_pod(former.node, Some(STATIC_POD), !former.is_selected);
                assert_eq!(self.callers[0].running.addresses, former.running.addresses);
            }
            Event::Relabel => {
                let caller = &mut self.callers[place];
                caller.is_selected = !caller.is_selected;
                let fact = fact(&caller.running.pod, caller.node, caller.is_selected);
                self.kubernetes.report([fact]);
            }
            Event::KillAgent => {
                self.world.nodes[node].agent.kill();
                self.call_all();
                start_until(&mut self.world, node, "session is open");
            }
            Event::FlushRules => self.flush(node),
            Event::RecreateClaim => {
                self.world.berthctl(&format!("claim delete {CLAIM}"));
                self.shared = self.kubernetes.set_egress(CLAIM, spec());
            }
            Event::AddNode => {
                let new = self.world.nodes.len();
                let machine = self.world.lan_host("node", node_number(new));
                self.world.join_overlay(machine, &AGENT_OPTIONS);
                self.kubernetes
                    .report([node_with(new + 1, &on_lan(node_number(new)), "")]);
                self.start_pod(new, None, true);
            }
            Event::KillServer => {
                self.world.cluster.members()[0].kill().expect("it ends");
                self.call_all();
                let server = &mut self.world.cluster.members()[0];
                self.world
                    .outside
                    .inside(|| server.restart())
                    .expect("it starts");
            }
        }
    }

    /// Until the agent has repaired its rules, a selected pod may show its private address, but never its node's.
    fn flush(&mut self, node: usize) {
        let place = self.start_pod(node, None, true);
        let pod = &self.callers[place].running;
        let world = &self.world;
        let tables = || world.nodes[node].nft("list tables").lines().count();
        let before = tables();
        world.nodes[node].nft("flush ruleset");
        until("the rules are back", || {
            let source = datagram(pod, world.far(), world.partner()[0], "")
                .client
                .ip();
            assert!(
                [pod.addresses[0], self.shared[0]].contains(&source),
                "{source}"
            );
            source == self.shared[0] && tables() >= before
        });
    }

    fn round(&mut self) {
        let selected = self.callers.iter().filter(|caller| caller.is_selected);
        let names = Vec::from_iter(selected.map(|caller| caller.running.pod.name.as_str()));
        self.kubernetes.wait_for_egress(&names);
        self.call_all();
    }

    fn call_all(&mut self) {
        for place in 0..self.callers.len() {
            let partner = *self.random.pick(&self.world.partner());
            let caller = &self.callers[place];
            let mut connection = Connection::open(&caller.running, self.world.far(), partner);
            let line = connection.say(&caller.running.pod.name);
            self.note(line, caller.is_selected);
        }
    }

    fn wrong_sources(&self) -> Vec<String> {
        let is_wrong =
            |call: &&Call| call.shared.contains(&call.line.client.ip()) != call.is_selected;
        let wrong = self.calls.iter().filter(is_wrong);
        wrong.map(|call| format!("{:?}", call.line)).collect()
    }

    /// The lines of selected pods for which `enrich` does not name the pod.
    fn omitted_callers(&self) -> Vec<String> {
        let selected = self.calls.iter().filter(|call| call.is_selected);
        let lines = Vec::from_iter(selected.map(|call| &call.line));
        let log = String::from_iter(lines.iter().map(|line| {
            let event = json!({
                "time": line.wall_ms,
                "src_ip": line.client.ip(), "src_port": line.client.port(),
                "dst_ip": line.server.ip(), "dst_port": line.server.port(),
            });
            format!("{event}\n")
        }));
        let mut enrich = command(&self.world.cluster.endpoints());
        enrich.args(["enrich", "--timeout=100s"]);
        let answer = self
            .world
            .outside
            .inside(|| Answer::with_input(&mut enrich, &log));
        let enriched = answer.lines();
        assert_eq!(enriched.len(), lines.len(), "{}", answer.stderr);
        let omits = |(line, enriched): &(&&Line, Value)| {
            let mut names = enriched["berth"].as_array().into_iter().flatten();
            !names.any(|holder| holder["pod"] == line.name)
        };
        let omitted = lines.iter().zip(enriched).filter(omits);
        omitted.map(|both| format!("{both:?}")).collect()
    }

    /// The port alone leads to the pod's node, so no pod of another node is named.
    fn assert_whohas(&mut self) {
        let places = [0, 1].map(|node| self.start_pod(node, None, true));
        let line = &self.calls.last().expect("it has called").line;
        let question = format!("whohas {} --at {}", line.client, line.wall_ms / 1_000);
        let answer = self.world.berthctl(&question).to_string();
        let named = places
            .map(|place| answer.contains(&format!("\"{}\"", self.callers[place].running.pod.name)));
        assert_eq!(named, [false, true], "{answer}");
    }
}
