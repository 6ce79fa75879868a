//! What NetworkPolicies cost in a cluster with 1,000 of them and 10,000 pods, beside the same overlay without any.
//!
//! Two nodes are real, with 110 pods each. The others are a stream each, and their pods only binds in the ledger.

use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use berth_client::Client;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::*;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section, percentile};
use parking_lot::Mutex;
use serde_json::json;

use super::{ROUNDS, exchanges_per_s, medians};
use crate::admin::{PATIENCE, until_within};
use crate::chain::Pod;
use crate::paths::World;
use crate::paths::kubernetes::{
    self, Kubernetes, NAMESPACE, app, gone, only, pod, policy, selector,
};
use crate::paths::node::Running;
use crate::paths::overlay::Underlay;
use crate::paths::packets::{PORT, connect};
use crate::runtime;
use crate::site::cloud::ZONE;

pub(super) const POLICIES: usize = 1_000;
const PODS: usize = 10_000;
pub(super) const PODS_PER_NODE: usize = 110;
const NODES: usize = PODS.div_ceil(PODS_PER_NODE);
const REAL_NODES: usize = 2;
/// Four policies select each pod, and each admits a group of 50 pods in both directions.
const APPS: usize = POLICIES / 4;
const GROUPS: usize = PODS / 50;
const CHANGES: usize = 200;
const LOADS: usize = 5;
const STARTS: usize = 31;
const TITLE: &str = "NetworkPolicies";

/// Datagrams that the policies forbid, unless a measurement allows them.
struct Probe {
    sender: UdpSocket,
    receiver: UdpSocket,
}

pub fn measure() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, super::NO_VXLAN);
    }
    let (mut worlds, sources) = clusters();
    let pods = worlds.each_ref().map(real_pods);
    let changed_at = watch_as_other_nodes(&sources[0]);
    let pair = |pods: &[Running]| {
        connect(
            &pods[0],
            &pods[PODS_PER_NODE],
            (pods[PODS_PER_NODE].addresses[0], PORT),
        )
    };
    let mut ends = pods.each_ref().map(|pods| pair(pods));
    let probe = Probe::new(&pods[0][1], &pods[0][PODS_PER_NODE + 1]);
    let rows = [
        cost(
            "round trip",
            "µs",
            medians(ROUNDS, |at| 1e6 / exchanges_per_s(&mut ends[at], 1)),
        ),
        cost("pod start", "ms", pod_start_ms(&worlds, &sources, 0)),
        Row::single(
            "a change holds on its node",
            "ms",
            change_ms(&sources[0], &probe),
        )
        .target(AtMost(50.0)),
        Row::single(
            "a policy has reached every node, p99",
            "ms",
            reached_all_ms(&sources[0], &probe, &changed_at),
        )
        .target(AtMost(1_000.0)),
        Row::single(
            "a new agent has all rules",
            "ms",
            percentile_ms(
                (0..LOADS).map(|_| load(&mut worlds[0], &probe)).collect(),
                50,
            ),
        )
        .target(AtMost(1_000.0)),
    ];
    Section::new(TITLE, rows).note(
        "Two real nodes of the overlay with 110 pods each, and 89 that only watch. Four policies select each pod, in both directions, \
         and a round trip matches the last rule. A pod's start is containerd's RunPodSandbox. The other times run from the operator's \
         report, or the agent's start, until a packet shows the new verdict. Figures are medians unless they say p99.",
    )
}

fn cost(name: &str, unit: &str, values: [f64; 2]) -> Row {
    let cases = ["1,000 policies", "none"];
    Row::new(name, unit, cases, values).ratio(cases[0], cases[1], AtMost(1.1))
}

/// Only a pod's start, so many times in the same clusters.
pub fn measure_pod_start(runs: usize) -> Section {
    let (worlds, sources) = clusters();
    let _pods = worlds.each_ref().map(real_pods);
    let _watchers = watch_as_other_nodes(&sources[0]);
    let rows = (0..runs).map(|run| cost("pod start", "ms", pod_start_ms(&worlds, &sources, run)));
    Section::new(TITLE, rows)
}

/// With policies, and without.
fn clusters() -> ([World; 2], Vec<Kubernetes>) {
    let mut worlds =
        [(); 2].map(|()| World::overlay(REAL_NODES as u8, Underlay::Ipv4, &[super::NO_TABLE]));
    worlds[0].switch_policies("enforce");
    let sources = [POLICIES, 0].into_iter().zip(&worlds);
    let sources = Vec::from_iter(sources.map(|(policies, world)| cluster(world, policies)));
    (worlds, sources)
}

pub(super) fn name(number: usize) -> String {
    format!("pod-{number}")
}

/// `place` is its number on its node.
fn pod_fact(number: usize) -> Report {
    let (app, group) = (
        format!("app-{}", number % APPS),
        (number % GROUPS).to_string(),
    );
    let place = (number % PODS_PER_NODE).to_string();
    let labels = [("app", &*app), ("group", &group), ("place", &place)];
    pod(number / PODS_PER_NODE, &name(number), &labels)
}

/// Each policy has a selector of its own, so nodes share no set between policies.
fn policy_fact(number: usize) -> Report {
    let (group, own) = (
        (GROUPS / 2 + 20 + number / APPS + number % 60).to_string(),
        number.to_string(),
    );
    let peer = PolicyPeer {
        pods: Some(selector(&[
            ("group", "In", &group),
            ("policy", "NotIn", &own),
        ])),
        ..PolicyPeer::default()
    };
    let selected = format!("app-{}", number % APPS);
    policy(
        &format!("policy-{number}"),
        &selected,
        only([peer.clone()]),
        only([peer]),
    )
}

/// For the pods in this place on every node, which may then talk to each other.
fn by_place(name: &str, place: &str) -> Report {
    let pods = Some(selector(&[("place", "In", place)]));
    let peer = PolicyPeer {
        pods: pods.clone(),
        ..app("")
    };
    match policy(name, "", only([peer.clone()]), only([peer])) {
        Report::NetworkPolicy(fact) => Report::NetworkPolicy(NetworkPolicyFact { pods, ..fact }),
        other => other,
    }
}

/// Reports all pods, and binds those of the nodes that are not real.
pub(super) fn cluster(world: &World, policies: usize) -> Kubernetes {
    let mut facts = Vec::from_iter(
        (0..PODS)
            .map(pod_fact)
            .chain((0..policies).map(policy_fact)),
    );
    facts.extend((REAL_NODES + 1..=NODES).map(kubernetes::node));
    facts.extend((policies > 0).then(|| by_place("z-measured", "0")));
    let kubernetes = Kubernetes::start(world, facts);
    world.berthctl(&format!(
        "vswitch create far --zone {ZONE}-far --cidr 10.90.0.0/16"
    ));
    let others = (REAL_NODES..NODES).map(|at| {
        kubernetes
            .runtime
            .spawn(bind_all(kubernetes.client.clone(), at))
    });
    for bound in Vec::from_iter(others) {
        kubernetes
            .runtime
            .block_on(bound)
            .expect("no panic")
            .expect("the server binds them");
    }
    kubernetes
}

async fn bind_all(client: Client, at: usize) -> Result<(), berth_client::Error> {
    let (client, node) = (client.within(PATIENCE), format!("node-{}", at + 1));
    let registered = RegisterNodeRequest {
        name: node.clone(),
        identity: node.clone(),
        zone: format!("{ZONE}-far"),
        ..RegisterNodeRequest::default()
    };
    client.register_node(registered).await?;
    for name in (at * PODS_PER_NODE..PODS.min((at + 1) * PODS_PER_NODE)).map(name) {
        let request = AllocateRequest {
            attachment: Some(AttachmentKey {
                cluster: "default".into(),
                network: "far".into(),
                container_id: name.clone(),
                interface: "eth0".into(),
            }),
            pod: Some(PodIdentity {
                namespace: NAMESPACE.into(),
                uid: format!("uid-{name}"),
                name,
            }),
            node: node.clone(),
            boot_id: "boot".into(),
            invoked_at_ms: 1,
            ..AllocateRequest::default()
        };
        client.allocate(request).await?;
    }
    Ok(())
}

fn real_pods(world: &World) -> Vec<Running> {
    let ipv4 = json!({"ip_stack": "ipv4"});
    let run = |number: usize| {
        world.nodes[number / PODS_PER_NODE].run_with(Pod::new(&name(number)), &ipv4)
    };
    (0..REAL_NODES * PODS_PER_NODE).map(run).collect()
}

/// When each of the other nodes last got a pod's rules.
type ChangedAt = Arc<Mutex<Vec<Option<Instant>>>>;

fn watch_as_other_nodes(kubernetes: &Kubernetes) -> ChangedAt {
    let changed_at = ChangedAt::new(Mutex::new(vec![None; NODES - REAL_NODES]));
    for at in 0..NODES - REAL_NODES {
        let (client, changed_at) = (kubernetes.client.clone(), Arc::clone(&changed_at));
        kubernetes.runtime.spawn(async move {
            let node = format!("node-{}", at + REAL_NODES + 1);
            // All these nodes ask for their snapshot at once.
            let updates = client
                .within(PATIENCE)
                .watch_policies(WatchPoliciesRequest {
                    node,
                    ..Default::default()
                })
                .await;
            let (mut updates, mut has_rules) = (updates.expect("a stream"), false);
            while let Ok(Some(update)) = updates.message().await {
                has_rules |= !update.pods.is_empty();
                if update.synced && std::mem::take(&mut has_rules) {
                    changed_at.lock()[at] = Some(Instant::now());
                }
            }
        });
    }
    last_change(&changed_at);
    changed_at
}

/// Waits until all have had a change, and forgets it.
fn last_change(changed_at: &ChangedAt) -> Instant {
    let all = || changed_at.lock();
    until_within(PATIENCE, "all nodes have the change", || {
        all().iter().all(Option::is_some)
    });
    let last = all().iter_mut().filter_map(Option::take).max();
    last.expect("there are nodes")
}

fn pod_start_ms(worlds: &[World; 2], sources: &[Kubernetes], run: usize) -> [f64; 2] {
    let mut number = 0;
    let runtimes = worlds.each_ref().map(|world| world.nodes[0].containerd());
    medians(STARTS, |at| {
        number += 1;
        let (name, cri) = (format!("started-{run}-{number}"), &runtimes[at].cri);
        let (app, group) = (
            format!("app-{}", APPS - 1 - number),
            (GROUPS - 40).to_string(),
        );
        let fact = pod(0, &name, &[("app", &app), ("group", &group)]);
        let begun = Instant::now();
        sources[at].report([fact.clone()]);
        let id = cri.run(&runtime::Pod::new(&name, &format!("uid-{name}"), 0));
        let took = begun.elapsed();
        cri.stop(&id.expect("a sandbox")).expect("it stops");
        sources[at].report([gone(fact)]);
        took.as_secs_f64() * 1e3
    })
}

/// Adds the policy in even rounds and deletes it in odd ones. Returns when that began, and when a packet showed it.
fn toggle(
    kubernetes: &Kubernetes,
    probe: &Probe,
    round: usize,
    fact: Report,
) -> (Instant, Instant) {
    let (is_allowed, begun) = (round.is_multiple_of(2), Instant::now());
    kubernetes.report([if is_allowed { fact } else { gone(fact) }]);
    (begun, probe.until(is_allowed))
}

fn change_ms(kubernetes: &Kubernetes, probe: &Probe) -> f64 {
    let [client, server] = [1, PODS_PER_NODE + 1].map(|number| format!("app-{number}"));
    kubernetes.report([policy("probe-out", &client, None, only([app(&server)]))]);
    let took = Vec::from_iter((0..CHANGES).map(|round| {
        let fact = policy("probe-in", &server, only([app(&client)]), None);
        let (begun, shown) = toggle(kubernetes, probe, round, fact);
        shown - begun
    }));
    percentile_ms(took, 50)
}

fn reached_all_ms(kubernetes: &Kubernetes, probe: &Probe, changed_at: &ChangedAt) -> f64 {
    let took = Vec::from_iter((0..CHANGES).map(|round| {
        changed_at.lock().fill(None);
        let (begun, shown) = toggle(kubernetes, probe, round, by_place("everywhere", "1"));
        shown.max(last_change(changed_at)) - begun
    }));
    percentile_ms(took, 99)
}

fn load(world: &mut World, probe: &Probe) -> Duration {
    let node = &mut world.nodes[1];
    node.agent.stop();
    std::fs::remove_file(node.agent.state().join("policies")).expect("it was saved");
    node.nft("delete table inet berth-policy");
    node.lift_guards();
    probe.until(true);
    let begun = Instant::now();
    node.restart_agent();
    probe.until(false) - begun
}

fn percentile_ms(all: Vec<Duration>, percent: usize) -> f64 {
    percentile(all.iter().map(Duration::as_secs_f64), percent) * 1e3
}

impl Probe {
    fn new(from: &Running, to: &Running) -> Self {
        let bind = |pod: &Running, address: IpAddr| {
            pod.inside(|| UdpSocket::bind((address, 0)))
                .expect("its address")
        };
        let (sender, receiver) = (bind(from, from.addresses[0]), bind(to, to.addresses[0]));
        receiver.set_nonblocking(true).expect("a socket");
        Self { sender, receiver }
    }

    /// Returns the first moment at which a datagram fares so. The kernel delivers it while it is sent.
    fn until(&self, is_allowed: bool) -> Instant {
        let (to, give_up) = (
            self.receiver.local_addr().expect("bound"),
            Instant::now() + PATIENCE,
        );
        loop {
            let sent_at = Instant::now();
            assert!(sent_at < give_up, "the verdict did not change");
            self.sender.send_to(&[1], to).expect("sent");
            std::thread::sleep(Duration::from_millis(1));
            let arrived = std::iter::from_fn(|| self.receiver.recv(&mut [0]).ok()).count();
            if (arrived > 0) == is_allowed {
                return sent_at;
            }
        }
    }
}
