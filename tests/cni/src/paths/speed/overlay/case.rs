//! One way from a client to a server, and the processor time that its calls take.

use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;

use berth_testkit::namespace::{Namespace, apart};
use berth_testkit_core::measurement::median;

use crate::admin::patience;
use crate::paths::addresses;
use crate::paths::packets::{PORT, listen, round_trip};
use crate::paths::speed::{call, processor_us};

/// Many short rounds, so that all cases meet the same changes of the machine's speed.
const ROUNDS: usize = 301;
const CALLS_PER_ROUND: u32 = 30;

/// A host or a pod.
#[derive(Clone, Copy)]
pub struct Place<'a> {
    pub namespace: &'a Namespace,
    /// Sockets run the programs of the cgroup in which they were made. Those of V2 must not slow the other cases.
    pub cgroup: &'a Path,
}

pub struct Case<'a> {
    pub name: String,
    /// The connection of the round trips.
    pub ends: (TcpStream, TcpStream),
    client: Place<'a>,
    address: SocketAddr,
    listener: TcpListener,
}

impl Place<'_> {
    pub fn enter_cgroup(self) {
        std::fs::write(self.cgroup.join("cgroup.procs"), "0").expect("root may enter it");
    }
}

impl<'a> Case<'a> {
    /// The client dials the server's own address.
    pub fn direct(name: &str, client: Place<'a>, server: Place<'_>) -> Self {
        let address = SocketAddr::new(addresses(server.namespace)[0], PORT);
        Self::new(name, client, server, address)
    }

    /// A server can be in only one case at a time.
    pub fn new(name: &str, client: Place<'a>, server: Place<'_>, address: SocketAddr) -> Self {
        server.enter_cgroup();
        let listener = server.namespace.inside(listen);
        client.enter_cgroup();
        let dial = || TcpStream::connect_timeout(&address, patience());
        let dialled = client.namespace.inside(dial);
        let dialled = dialled.unwrap_or_else(|error| panic!("{name}, at {address}: {error}"));
        let ends = (dialled, listener.accept().expect("it has arrived").0);
        for end in [&ends.0, &ends.1] {
            end.set_nodelay(true).expect("TCP");
        }
        Self {
            name: name.to_owned(),
            ends,
            client,
            address,
            listener,
        }
    }

    /// Makes so many new connections. The thread stays in the client's network namespace.
    pub fn call(&self, times: u32) {
        self.client.enter_cgroup();
        self.client.namespace.enter();
        for _ in 0..times {
            call(self.address, &self.listener).expect("it answers");
        }
    }

    /// The source address that the server sees.
    pub fn caller(&self) -> IpAddr {
        self.ends.1.peer_addr().expect("a peer").ip().to_canonical()
    }
}

/// Each case's time for so many bytes there and back.
pub fn exchange_us(cases: &[Case<'_>], bytes: usize) -> Vec<f64> {
    let mut buffer = vec![0; bytes];
    medians(cases, |case| {
        cost_us(|| round_trip(&case.ends, &mut buffer))
    })
}

/// Each case's time for a connection that makes one round trip.
pub fn connection_us(cases: &[Case<'_>]) -> Vec<f64> {
    // The thread moves between network namespaces.
    apart(|| {
        medians(cases, |case| {
            case.client.enter_cgroup();
            case.client.namespace.enter();
            cost_us(|| call(case.address, &case.listener).expect("it answers"))
        })
    })
}

fn medians(cases: &[Case<'_>], mut measure: impl FnMut(&Case<'_>) -> f64) -> Vec<f64> {
    let rounds = (0..ROUNDS).map(|_| Vec::from_iter(cases.iter().map(&mut measure)));
    let rounds = Vec::from_iter(rounds);
    (0..cases.len())
        .map(|at| median(rounds.iter().map(|round| round[at])))
        .collect()
}

/// The first calls only warm the caches.
fn cost_us(mut work: impl FnMut()) -> f64 {
    (0..CALLS_PER_ROUND / 2).for_each(|_| work());
    let begun_us = processor_us();
    (0..CALLS_PER_ROUND).for_each(|_| work());
    (processor_us() - begun_us) / f64::from(CALLS_PER_ROUND)
}
