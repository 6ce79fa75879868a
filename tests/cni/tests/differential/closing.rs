//! Compares what conntrack keeps of a connection after each way of closing it.

use std::net::{Shutdown, SocketAddr, TcpStream};

use berth_cni_tests::paths::packets::{PORT, connect, round_trip, wait_for_fin};
use berth_testkit::polling::wait_for;
use berth_testkit::shell::run;
use rustix::net::connect_unspec;
use rustix::process::Signal;

use crate::cluster::Cluster;
use crate::sequence::Host;
use Step::{Fin, Reset};

/// Each step names the end that takes it. Every way is played with the client as end 0, and with the server.
#[derive(Clone, Copy, Debug)]
enum Step {
    Fin(usize),
    Reset(usize),
}

/// Each way's steps, and the state in which V1 leaves its entries.
const WAYS: [(&[Step], &str); 5] = [
    (&[Fin(0)], "CLOSE_WAIT"),
    (&[Fin(0), Fin(1)], "TIME_WAIT"),
    (&[Fin(0), Reset(0)], "CLOSE"),
    (&[Fin(0), Reset(1)], "CLOSE"),
    (&[Reset(0)], "CLOSE"),
];

#[derive(Debug)]
struct Connection {
    client: SocketAddr,
    ends: [TcpStream; 2],
    /// The steps before the agents see the connection.
    early: &'static [Step],
    late: &'static [Step],
    final_state: &'static str,
}

impl Connection {
    fn take(&self, steps: &[Step]) {
        for step in steps {
            match *step {
                Fin(end) => {
                    self.ends[end].shutdown(Shutdown::Write).expect("closed");
                    wait_for_fin(&self.ends[1 - end]);
                }
                Reset(end) => connect_unspec(&self.ends[end]).expect("reset"),
            }
        }
    }
}

/// Both data paths must reach the states of [`WAYS`]. The manual lists the one difference, which also shows that V2 was fast: a
/// connection that ends before the agent sees it keeps its SYN's entry.
pub fn check(cluster: &Cluster) {
    let signal_agents = |signal| (0..2).for_each(|at| cluster.signal_agent(at, signal));
    cluster.flush_conntrack();
    signal_agents(Signal::STOP);
    let connections = open_all(cluster);
    connections
        .iter()
        .for_each(|connection| connection.take(connection.early));
    signal_agents(Signal::CONT);
    wait_for_trackers(cluster);
    connections
        .iter()
        .for_each(|connection| connection.take(connection.late));
    let mut tables = Tables::default();
    for connection in &connections {
        let is_unseen =
            cluster.has_v2 && connection.late.is_empty() && connection.final_state != "CLOSE_WAIT";
        let state = if is_unseen {
            "SYN_SENT"
        } else {
            connection.final_state
        };
        let what = format!("{connection:?} is in {state} (V2: {})", cluster.has_v2);
        tables.wait_for(cluster, &what, connection.client, state);
    }
}

fn open(cluster: &Cluster, from: usize, family: usize) -> (SocketAddr, [TcpStream; 2]) {
    let [client, server] = [from, 1 - from].map(|at| cluster.namespace(Host::Open(at)));
    let address = cluster.addresses(Host::Open(1 - from))[family];
    let ends = connect(client, server, (address, PORT));
    round_trip(&ends, &mut [0]);
    (ends.0.local_addr().expect("bound"), ends.into())
}

fn open_all(cluster: &Cluster) -> Vec<Connection> {
    let mut all = Vec::new();
    for (steps, final_state) in WAYS {
        for seen_after in 0..=steps.len() {
            for [family, first_end] in [[0, 0], [0, 1], [1, 0], [1, 1]] {
                let (client, mut ends) = open(cluster, 0, family);
                ends.rotate_left(first_end);
                let (early, late) = steps.split_at(seen_after);
                all.push(Connection {
                    client,
                    ends,
                    early,
                    late,
                    final_state,
                });
            }
        }
    }
    all
}

/// The second connection gets its entries in a later round than the first, so both agents have finished a whole one.
fn wait_for_trackers(cluster: &Cluster) {
    for family in [0, 1] {
        let (client, _ends) = open(cluster, 1, family);
        Tables::default().wait_for(
            cluster,
            "a new connection is tracked",
            client,
            "ESTABLISHED",
        );
    }
}

/// Both nodes' TCP entries, as they were last listed.
#[derive(Default)]
struct Tables([String; 2]);

impl Tables {
    fn wait_for(&mut self, cluster: &Cluster, what: &str, client: SocketAddr, state: &str) {
        let source = format!(" {state} src={} ", client.ip());
        let ports = format!(" sport={} dport={PORT} ", client.port());
        let list = |family| run("conntrack", &["-L", "-p", "tcp", "-f", family]);
        for (at, table) in self.0.iter_mut().enumerate() {
            wait_for(&format!("on node {at}, {what}"), || {
                let is_listed = table
                    .lines()
                    .any(|line| line.contains(&source) && line.contains(&ports));
                if !is_listed {
                    let node = cluster.namespace(Host::Node(at));
                    *table = node.inside(|| ["ipv4", "ipv6"].map(list).join("\n"));
                }
                is_listed
            });
        }
    }
}
