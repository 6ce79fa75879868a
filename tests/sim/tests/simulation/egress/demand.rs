//! How the ports of an egress claim are shared out when nothing fails.

use super::{Cluster, contains};
use berth_domain::command::Command;
use berth_domain::row::{EGRESS_PORTS, PORTS_PER_NODE};
use berth_sim::make;
use berthd_leader::egress::{ClaimStatus, Verdict};

impl Cluster {
    /// Creates a cluster whose claim has its announcers, and starts a pod on each of the first `with_pods` nodes.
    fn running(nodes: usize, with_pods: usize) -> Self {
        let mut cluster = Self::new(1, nodes);
        cluster.come_to_rest();
        (0..with_pods).for_each(|at| cluster.start_pod(at));
        cluster.come_to_rest();
        cluster
    }

    /// Lets one second pass, in which every connected agent reports and follows its orders.
    fn round(&mut self) {
        self.now_ms += 1_000;
        let all = 0..self.agents.len();
        let connected =
            Vec::from_iter(all.filter(|at| self.now_ms >= self.agents[*at].cut_off_until_ms));
        for &at in &connected {
            self.report(at);
        }
        let plan = self.plan();
        for at in connected {
            let had_ports = self.open_ports(at) > 0;
            self.agents[at].answer = plan.node_config(self.node(at));
            self.follow(at);
            assert!(
                !had_ports || self.open_ports(at) > 0,
                "node {at} has lost all its ports"
            );
        }
        for command in plan.commands {
            self.apply(Command::SetEgress(command));
        }
        assert_eq!(self.judge(), Ok(()));
    }

    /// Runs rounds until the ledger has not changed for five seconds.
    fn come_to_rest(&mut self) {
        for _ in 0..40 {
            let before = self.ledger.revision();
            (0..5).for_each(|_| self.round());
            if self.ledger.revision() == before {
                return;
            }
        }
        panic!("the blocks keep changing");
    }

    fn status(&self) -> ClaimStatus {
        self.plan().claims.into_values().next().expect("a claim")
    }

    fn have_all_pods_started(&self) -> bool {
        let plan = self.plan();
        let mut pods = self.ledger.allocations_unordered();
        pods.all(|row| plan.verdict(row.generation) == Verdict::Start)
    }
}

/// Promise: a node starts with 2,016 ports and doubles them as far as it needs, up to all but the reserve. A new node then still starts
/// with 2,016, and the quiet node keeps its ports while nobody needs them.
#[test]
fn a_busy_node_doubles_its_ports() {
    let mut cluster = Cluster::running(3, 2);
    assert_eq!(cluster.open_ports(0), PORTS_PER_NODE);
    for doubled in [4_032, 8_064, 16_128, 32_256] {
        cluster.agents[0].wanted_ports = cluster.open_ports(0) + 1;
        cluster.come_to_rest();
        assert_eq!(
            [cluster.open_ports(0), cluster.open_ports(1)],
            [doubled, PORTS_PER_NODE]
        );
    }
    let has_port = |port| {
        cluster.agents[0]
            .blocks(0)
            .any(|block| contains(block, port))
    };
    assert!(
        (32_768..=60_999).all(has_port),
        "pods keep their own source ports"
    );

    cluster.agents[0].wanted_ports = EGRESS_PORTS;
    cluster.come_to_rest();
    assert!(cluster.open_ports(0) > 54_000, "{}", cluster.open_ports(0));
    cluster.start_pod(2);
    cluster.come_to_rest();
    assert_eq!([1, 2].map(|at| cluster.open_ports(at)), [PORTS_PER_NODE; 2]);
    assert_eq!(cluster.status().shortage, None);
}

/// Promise: with the default settings, 100 nodes get ports one after the other, and three busy ones get thousands, although every node has
/// long-lived connections. When other nodes become the busy ones, the ports follow.
#[test]
fn a_hundred_nodes_need_no_setting() {
    let mut cluster = Cluster::running(100, 0);
    for at in 0..100 {
        cluster.start_pod(at);
        cluster.round();
        (0..2).for_each(|_| cluster.connect(at.saturating_sub(2)));
    }
    (0..3).for_each(|_| cluster.round());
    assert!(cluster.have_all_pods_started());
    for busy in [0..3, 50..53] {
        for (at, agent) in cluster.agents.iter_mut().enumerate() {
            agent.wanted_ports = if busy.contains(&at) { 4_032 } else { 63 };
        }
        // Blocks with a long-lived connection first count as coming back, and only later as stuck.
        for _ in 0..3 {
            cluster.come_to_rest();
            cluster.now_ms += 200_000;
        }
        cluster.come_to_rest();
        let ports = Vec::from_iter((0..100).map(|at| cluster.open_ports(at)));
        assert!(ports[busy].iter().all(|own| *own >= 4_032), "{ports:?}");
        assert!(ports.iter().all(|own| *own >= 252), "{ports:?}");
    }
    assert_eq!(cluster.status().shortage, None);
}

/// Promise: two nodes that both want all ports end up with similar numbers, whichever came first.
#[test]
fn busy_nodes_share_the_ports() {
    let mut cluster = Cluster::running(2, 2);
    for at in 0..2 {
        cluster.agents[at].wanted_ports = EGRESS_PORTS;
        cluster.come_to_rest();
    }
    let ports = [0, 1].map(|at| cluster.open_ports(at));
    assert!(ports.iter().all(|own| *own > 14_000), "{ports:?}");
}

/// Promise: no value of `portsPerNode` takes a running pod's ports, and a higher one takes effect while ports are plentiful.
#[test]
fn a_new_setting_stops_no_pod() {
    let mut cluster = Cluster::running(4, 4);
    for ports_per_node in [EGRESS_PORTS, 32, 5_000] {
        cluster.declare(ports_per_node);
        cluster.come_to_rest();
        assert!(cluster.have_all_pods_started());
    }
    assert!((0..4).all(|at| cluster.open_ports(at) == 5_000));
}

/// Promise: a node uses a further block only once the announcers can forward its replies.
#[test]
fn a_further_block_waits_for_the_announcers() {
    let mut cluster = Cluster::running(2, 1);
    cluster.agents[1].cut_off_until_ms = cluster.now_ms + 6_000;
    cluster.agents[0].wanted_ports = 4_032;
    (0..5).for_each(|_| cluster.round());
    assert_eq!(cluster.agents[0].blocks(0).count(), 2);
    assert_eq!(cluster.open_ports(0), PORTS_PER_NODE);
    cluster.come_to_rest();
    assert_eq!(cluster.open_ports(0), 4_032, "control");
}

/// Promise: if long-lived connections keep all ports from draining, `check` warns. While the ports may still drain, there is no warning
/// (control).
#[test]
fn ports_that_never_drain_are_reported() {
    let mut cluster = Cluster::running(40, 1);
    cluster.agents[0].wanted_ports = EGRESS_PORTS;
    cluster.come_to_rest();
    cluster.agents[0].connections = (1_024..65_536)
        .step_by(16)
        .filter(|port| {
            cluster.agents[0]
                .blocks(0)
                .any(|block| contains(block, *port))
        })
        .collect();
    for at in 1..40 {
        cluster.start_pod(at);
        cluster.round();
    }
    (0..3).for_each(|_| cluster.round());
    assert_eq!(cluster.status().shortage, None);
    for _ in 0..3 {
        cluster.now_ms += 200_000;
        (0..3).for_each(|_| cluster.round());
    }
    assert!(cluster.status().shortage.is_some());
}

/// Promise: a dead node that holds most ports is named with its blocks and the command that frees them. It is not while it lives (control).
#[test]
fn a_dead_nodes_blocks_are_named() {
    let mut cluster = Cluster::running(4, 4);
    cluster.agents[3].wanted_ports = EGRESS_PORTS;
    cluster.come_to_rest();
    assert_eq!(cluster.status().shortage, None);
    cluster.agents[3].cut_off_until_ms = u64::MAX;
    (0..20).for_each(|_| cluster.round());
    let shortage = cluster.status().shortage.expect("a finding");
    let command = format!(
        "`berthctl node remove {} --confirmed-dead`",
        make::node_name(3)
    );
    assert!(
        shortage.contains(&command) && shortage.contains("-61503"),
        "{shortage}"
    );
}
