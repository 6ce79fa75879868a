//! A connection between the open pods of the two nodes. It shows when an agent has followed a change of its node's settings.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use berth_cni_tests::paths::packets::{PORT, connect};
use berth_testkit::polling::wait_for;
use nix::sys::socket::{getsockopt, sockopt::TcpMaxSeg};
use rustix::net::sockopt::set_socket_linger;

use crate::barrier::Barrier;
use crate::cluster::Cluster;
use crate::sequence::Host;

/// Nearly a full segment of the overlay.
const BYTES: usize = 1_390;
/// Enough for both ends to learn a path MTU, and to use it.
const EXCHANGES: usize = 3;

pub struct Witness([TcpStream; 2]);

impl Witness {
    pub fn open(cluster: &Cluster) -> Self {
        let [client, server] = [0, 1].map(|at| cluster.namespace(Host::Open(at)));
        let address = cluster.addresses(Host::Open(1))[0];
        let ends: [TcpStream; 2] = connect(client, server, (address, PORT)).into();
        for end in &ends {
            end.set_nodelay(true).expect("TCP");
            end.set_nonblocking(true).expect("a socket");
            set_socket_linger(end, Some(Duration::ZERO)).expect("a socket");
        }
        Self(ends)
    }

    /// Waits for one that arrives without either node's VXLAN device, so that nothing is left of an earlier setting.
    pub fn open_fast(cluster: &Cluster, barrier: &Barrier) -> Self {
        wait_for("a new connection is fast", || {
            let witness = Self::open(cluster);
            witness.segment_sizes(barrier)?;
            let before = cluster.vxlan_counters();
            witness.segment_sizes(barrier)?;
            (cluster.vxlan_counters() == before).then_some(witness)
        })
    }

    /// Of both ends, after some exchanges. None if data were lost.
    pub fn segment_sizes(&self, barrier: &Barrier) -> Option<[u32; 2]> {
        let [client, server] = &self.0;
        for (mut sender, mut receiver) in [(client, server), (server, client)].repeat(EXCHANGES) {
            sender.write_all(&[0; BYTES]).ok()?;
            barrier.wait();
            receiver.read_exact(&mut [0; BYTES]).ok()?;
        }
        Some([client, server].map(|end| getsockopt(end, TcpMaxSeg).expect("TCP")))
    }
}
