//! Pods send their names to the partner while everything around them changes. `BERTH_SEED` draws the same steps again.

mod datagrams;
mod judge;
mod second_card;

use std::net::{IpAddr, TcpStream};

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, ShortCalls, ports_of, spec};
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone, node_with, pod};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::office::{node_number, on_lan};
use berth_cni_tests::paths::packets::{connect, round_trip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{EgressSpec, PortBlock};
use berth_testkit::random::Random;
use berth_testkit::repetitions;
use serde_json::Value;

use self::datagrams::Receiver;
use self::judge::Call;
use crate::flows::truth::witness::{Connection, Line, datagram, now_ms};
use crate::restore::{back_up, restore, start_until};

const AGENT_OPTIONS: [&str; 2] = ["--overlay=vxlan", "--flows=true"];
/// This pod has a static address, so its successor is that address' next holder.
const STATIC_POD: &str = "db-0";
/// The values of `ports_per_node`. They are small, so that a few calls make a node's blocks grow.
const FIRST_PORTS: [u32; 2] = [128, 64];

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
    ChangeFirstPorts,
    Burst,
    LoseSecondCard,
    Restore,
}

struct Caller {
    running: Running,
    node: usize,
    is_selected: bool,
    /// A connection to the partner. It stays open for as long as the same claim selects the pod.
    lasting: Option<(TcpStream, TcpStream)>,
}

struct Run {
    random: Random,
    calls: Vec<Call>,
    shared: Vec<IpAddr>,
    /// Every block that the claim's status has listed so far.
    seen_blocks: Vec<PortBlock>,
    /// True if the address is announced on the nodes' second cards instead of their uplinks.
    has_second_cards: bool,
    started: u32,
    restores: u32,
    /// The static pod is first.
    callers: Vec<Caller>,
    kubernetes: Kubernetes,
    world: World,
}

/// Promise: while pods, labels, claims, agents and nodes come and go, blocks grow, a second card
/// fails and the server is restored, the partner sees the claim's address of all selected pods and
/// of no other. Open connections go on, and `enrich` and `whohas` name the callers of the past. A
/// pod that gives another's name fails the checks (control).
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

/// Plays every kind of event, in an order that the seed decides. Seed 1 is the one that runs for
/// every change, so it is the shortest. Every third seed announces on the uplink.
fn play(seed: u64) {
    use Event::*;
    let mut run = Run::start(seed, !seed.is_multiple_of(3));
    let mut events = vec![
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
        ChangeFirstPorts,
        Burst,
        Restore,
    ];
    events.extend(run.has_second_cards.then_some(LoseSecondCard));
    if seed != 1 {
        events.extend_from_within(..);
    }
    while !events.is_empty() {
        let event = events.swap_remove(run.random.below(events.len() as u64) as usize);
        run.step(event);
    }
    run.assert_calls_are_right(0);
    run.assert_a_liar_is_found();
}

fn with_first_ports(ports_per_node: u32) -> EgressSpec {
    EgressSpec {
        ports_per_node,
        ..spec()
    }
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
    fn start(seed: u64, has_second_cards: bool) -> Self {
        let world = World::office(2, &AGENT_OPTIONS[1..]);
        if has_second_cards {
            second_card::announce(&world);
        } else {
            world.announce_on_link();
        }
        world.berthctl(&format!("claim create shop/{STATIC_POD} --vswitch pods"));
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let mut run = Self {
            random: Random::new(seed),
            calls: Vec::new(),
            shared: kubernetes.set_egress(CLAIM, with_first_ports(FIRST_PORTS[0])),
            seen_blocks: Vec::new(),
            has_second_cards,
            started: 0,
            restores: 0,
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
        self.note(line, node, is_selected);
        let place = if name.is_some() {
            0
        } else {
            self.callers.len()
        };
        let caller = Caller {
            running,
            node,
            is_selected,
            lasting: None,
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

    /// Returns the place of a selected pod on this node. Starts one if the node has none.
    fn selected_pod_on(&mut self, node: usize) -> usize {
        let is_wanted = |caller: &Caller| caller.is_selected && caller.node == node;
        self.callers.iter().position(is_wanted).unwrap_or_else(|| {
            let place = self.start_pod(node, None, true);
            self.round();
            place
        })
    }

    fn note(&mut self, line: Line, node: usize, is_selected: bool) {
        self.calls.push(Call {
            line,
            node,
            shared: self.shared.clone(),
            is_selected,
            is_in_history: true,
            is_from_new_port: false,
        });
    }

    fn step(&mut self, event: Event) {
        eprintln!("{event:?}");
        self.apply(event);
        self.round();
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
                caller.lasting = None;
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
                for caller in &mut self.callers {
                    caller.lasting = None;
                }
                self.world.delete_egress_claim();
                self.shared = self
                    .kubernetes
                    .set_egress(CLAIM, with_first_ports(FIRST_PORTS[0]));
            }
            Event::AddNode => {
                let new = self.world.nodes.len();
                let machine = self.world.lan_host("node", node_number(new));
                if self.has_second_cards {
                    second_card::plug(&self.world, &machine, new);
                }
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
            Event::ChangeFirstPorts => {
                let current = self.kubernetes.egress().spec.expect("a spec");
                let other = FIRST_PORTS[usize::from(current.ports_per_node == FIRST_PORTS[0])];
                self.kubernetes.set_egress(CLAIM, with_first_ports(other));
                self.call_all();
            }
            Event::Burst => self.burst(node),
            Event::LoseSecondCard => self.lose_second_card(),
            Event::Restore => self.restore(),
        }
    }

    /// Makes short calls from a node until it uses a port that it did not have before.
    fn burst(&mut self, node: usize) {
        let place = self.selected_pod_on(node);
        let partner = self.random.pick(&self.world.partner()).ip();
        let server = ShortCalls::listen(self.world.far(), partner, patience());
        let pod = &self.callers[place].running;
        let mut lines = Vec::new();
        pod.inside(|| {
            self.kubernetes.call_until_ports_grow(node, || {
                let client = server.call().expect("the partner answers");
                lines.push(Line {
                    wall_ms: now_ms(),
                    client,
                    server: server.address,
                    name: pod.pod.name.clone(),
                });
                client.port()
            });
        });
        for line in lines {
            self.note(line, node, true);
        }
        self.calls
            .last_mut()
            .expect("it has called")
            .is_from_new_port = true;
    }

    /// Restores a backup that lacks a pod and the ports that a node got in a burst. Every node must
    /// keep the ports that it had.
    fn restore(&mut self) {
        let backup = back_up(&self.world);
        let first_lost = self.calls.len();
        self.step(Event::ReplacePod);
        self.step(Event::Burst);
        // The restore loses the history since the backup, so these calls must be judged now.
        self.assert_calls_are_right(first_lost);
        for call in &mut self.calls[first_lost..] {
            call.is_in_history = false;
        }
        let before = self.kubernetes.egress().blocks;
        self.restores += 1;
        restore(
            &mut self.world,
            &backup,
            &format!("dev-restored-{}", self.restores),
        );
        std::fs::remove_file(backup).expect("it is ours");
        self.assert_connections_last(None);
        self.round();
        let after = self.kubernetes.egress().blocks;
        let selected = self.callers.iter().filter(|caller| caller.is_selected);
        for node in selected.map(|caller| caller.node) {
            let is_kept = ports_of(&before, node).is_subset(&ports_of(&after, node));
            assert!(is_kept, "{before:?} became {after:?}");
        }
    }

    /// Until the agent has repaired its rules, a selected pod may lose packets or show its private
    /// address, but never its node's.
    fn flush(&mut self, node: usize) {
        let place = self.start_pod(node, None, true);
        let pod = &self.callers[place].running;
        let world = &self.world;
        let tables = || world.nodes[node].nft("list tables").lines().count();
        let before = tables();
        world.nodes[node].nft("flush ruleset");
        let receiver = Receiver::on_partner(world);
        let partner = world.partner()[0].ip();
        until("the rules are back", || {
            let sources = receiver.send_and_collect(pod, partner);
            for source in &sources {
                assert!(
                    [pod.addresses[0], self.shared[0]].contains(source),
                    "{source}"
                );
            }
            sources.contains(&self.shared[0]) && tables() >= before
        });
    }

    fn round(&mut self) {
        let selected = self.callers.iter().filter(|caller| caller.is_selected);
        let names = Vec::from_iter(selected.map(|caller| caller.running.pod.name.as_str()));
        self.kubernetes.wait_for_egress(&names);
        let first_call = self.calls.len();
        self.call_all();
        self.assert_ports_have_one_holder(first_call);
    }

    /// Makes a new call from every pod, and uses the open connections.
    fn call_all(&mut self) {
        for place in 0..self.callers.len() {
            let partner = *self.random.pick(&self.world.partner());
            let caller = &mut self.callers[place];
            let mut connection = Connection::open(&caller.running, self.world.far(), partner);
            let line = connection.say(&caller.running.pod.name);
            if caller.is_selected && caller.lasting.is_none() {
                caller.lasting = Some(connect(&caller.running, self.world.far(), partner));
            }
            let node = caller.node;
            let is_selected = caller.is_selected;
            self.note(line, node, is_selected);
        }
        self.assert_connections_last(None);
    }

    /// Sends data both ways over the open connections of all nodes but `skipped_node`.
    fn assert_connections_last(&self, skipped_node: Option<usize>) {
        let callers = self
            .callers
            .iter()
            .filter(|caller| Some(caller.node) != skipped_node);
        for ends in callers.filter_map(|caller| caller.lasting.as_ref()) {
            for end in [&ends.0, &ends.1] {
                end.set_read_timeout(Some(patience())).expect("a timeout");
            }
            round_trip(ends, &mut [7; 100]);
        }
    }
}
