//! Tells when all packets have arrived or were dropped, so that silence needs no timeout.

use std::net::UdpSocket;

use berth_cni_tests::paths::packets::receive;
use berth_testkit::namespace::Namespace;
use berth_testkit::polling::PATIENCE;
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};

/// More than the links that a call's packets and their answers cross, one after the other.
const HOPS: usize = 64;

/// Virtual links queue a packet on the processor that sent it. So the thread stays on one, and sends datagrams to itself through
/// the same queue.
pub struct Barrier(UdpSocket);

impl Barrier {
    /// Runs `work` on a thread of its own, which begins in this namespace.
    pub fn with<T: Send>(host: &Namespace, work: impl FnOnce(&Self) -> T + Send) -> T {
        host.inside(|| {
            let mut only = CpuSet::new();
            only.set(sched_getcpu());
            sched_setaffinity(None, &only).expect("it runs there");
            let socket = UdpSocket::bind("127.0.0.1:1999").expect("a free port");
            socket.connect("127.0.0.1:1999").expect("a route");
            socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
            work(&Self(socket))
        })
    }

    pub fn wait(&self) {
        for _ in 0..HOPS {
            self.0
                .send(&[0])
                .and_then(|_| receive(&self.0, &mut [0]))
                .expect("the loopback delivers");
        }
    }
}
