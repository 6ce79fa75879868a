//! Who reaches whom, by real packets.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use berth_testkit::namespace::Namespace;
use berth_testkit::socket::retry_if_interrupted;

use crate::admin::patience;

/// Where everybody listens.
pub const PORT: u16 = 8080;
/// Long enough for a second SYN.
const SILENT_FOR: Duration = Duration::from_millis(1_500);
/// An attempt that began while the network was changing may never succeed, so it must not use up all patience.
const ATTEMPT: Duration = Duration::from_secs(4);

fn try_connect(
    from: &Namespace,
    to: &Namespace,
    at: SocketAddr,
    limit: Duration,
) -> Option<(TcpStream, TcpStream)> {
    let listener = to.inside(listen);
    let client = from
        .inside(|| TcpStream::connect_timeout(&at, limit))
        .ok()?;
    rustix::net::sockopt::set_socket_timeout(
        &listener,
        rustix::net::sockopt::Timeout::Recv,
        Some(limit),
    )
    .expect("a timeout");
    Some((client, listener.accept().ok()?.0))
}

/// On [`PORT`]. A process that another thread is just starting may still hold the last listener.
pub fn listen() -> TcpListener {
    let mut listener = None;
    crate::admin::until("the port is free", || {
        listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, PORT)).ok();
        listener.is_some()
    });
    listener.expect("it was waited for")
}

/// Both ends of a TCP connection that dials `at` and must arrive in `to`.
pub fn connect(
    from: &Namespace,
    to: &Namespace,
    at: impl Into<SocketAddr>,
) -> (TcpStream, TcpStream) {
    let (at, mut ends) = (at.into(), None);
    // The VPC learns of a new address a moment after the cloud has answered.
    crate::admin::until(
        &format!("{} reaches {} at {at}", from.name(), to.name()),
        || {
            ends = try_connect(from, to, at, ATTEMPT);
            ends.is_some()
        },
    );
    ends.expect("it was waited for")
}

/// Sends more than an MTU each way, and returns the source address that `to` sees.
pub fn talk(from: &Namespace, to: &Namespace, at: impl Into<SocketAddr>) -> IpAddr {
    let (client, server) = connect(from, to, at);
    for (mut sender, mut receiver) in [(&client, &server), (&server, &client)] {
        receiver
            .set_read_timeout(Some(patience()))
            .expect("a timeout");
        sender.write_all(&[7; 4_000]).expect("sent");
        receiver
            .read_exact(&mut [0; 4_000])
            .expect("full packets arrive");
    }
    server.peer_addr().expect("a peer").ip().to_canonical()
}

/// Sends the buffer there and back. No iterators: benchmarks call this unoptimised, and time that all cases share flatters their ratios.
pub fn round_trip(ends: &(TcpStream, TcpStream), buffer: &mut [u8]) {
    let mut client = &ends.0;
    let mut server = &ends.1;
    client.write_all(buffer).expect("sent");
    server.read_exact(buffer).expect("received");
    server.write_all(buffer).expect("sent");
    client.read_exact(buffer).expect("received");
}

/// Whether no connection comes about.
pub fn is_cut_off(from: &Namespace, to: &Namespace, address: IpAddr) -> bool {
    try_connect(from, to, (address, PORT).into(), SILENT_FOR).is_none()
}

/// Whether a datagram arrives; it needs no way back.
pub fn arrives(from: &Namespace, source: IpAddr, to: &Namespace, address: IpAddr) -> bool {
    let (sender, receiver) = (datagrams(from, source), datagrams(to, address));
    passes(&sender, &receiver)
}

fn datagrams(host: &Namespace, address: IpAddr) -> UdpSocket {
    let socket = host
        .inside(|| UdpSocket::bind((address, 0)))
        .expect("it has the address");
    socket
        .set_read_timeout(Some(SILENT_FOR))
        .expect("a timeout");
    socket
}

/// Calls `recv_from`, and repeats the call if a signal interrupts it.
pub fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
    retry_if_interrupted(|| socket.recv_from(buffer))
}

/// Waits until the peer has closed its half of the connection. Panics if data arrive instead.
#[track_caller]
pub fn wait_for_fin(mut stream: &TcpStream) {
    stream
        .set_read_timeout(Some(patience()))
        .expect("a timeout");
    let bytes = retry_if_interrupted(|| stream.read(&mut [0]));
    assert_eq!(bytes.expect("the FIN arrives"), 0);
}

fn passes(sender: &UdpSocket, receiver: &UdpSocket) -> bool {
    sender
        .send_to(&[1], receiver.local_addr().expect("bound"))
        .is_ok()
        && receive(receiver, &mut [0]).is_ok()
}

/// How many datagrams are lost between two hosts during `work`. One goes each way every two milliseconds.
pub fn lost_during(namespace: &Namespace, other: &Namespace, work: impl FnOnce() + Send) -> u32 {
    lost_in_family(0, [namespace, other], work)
}

/// The same over IPv4 and IPv6 at once.
pub fn lost_in_both_families(
    namespace: &Namespace,
    other: &Namespace,
    work: impl FnOnce() + Send,
) -> u32 {
    let mut ipv6 = 0;
    let ipv4 = lost_during(namespace, other, || {
        ipv6 = lost_in_family(1, [namespace, other], work)
    });
    ipv4 + ipv6
}

fn lost_in_family(family: usize, hosts: [&Namespace; 2], work: impl FnOnce() + Send) -> u32 {
    let [udp_socket, other] = hosts.map(|host| datagrams(host, super::addresses(host)[family]));
    let has_begun = AtomicBool::new(false);
    thread::scope(|scope| {
        let working = scope.spawn(|| {
            crate::admin::until("packets flow", || has_begun.load(Ordering::Relaxed));
            work();
        });
        let mut lost = 0;
        loop {
            let is_last = working.is_finished();
            lost +=
                u32::from(!passes(&udp_socket, &other)) + u32::from(!passes(&other, &udp_socket));
            has_begun.store(true, Ordering::Relaxed);
            if is_last {
                return lost;
            }
            thread::sleep(Duration::from_millis(2));
        }
    })
}

/// Returns the number of SYNs that the calling thread's network namespace has sent again.
pub fn repeated_syns() -> u64 {
    let table = std::fs::read_to_string("/proc/thread-self/net/netstat").expect("Linux has it");
    let rows = Vec::from_iter(table.lines());
    let mut pairs = rows[0].split(' ').zip(rows[1].split(' '));
    let found = pairs.find(|(name, _)| *name == "TCPSynRetrans");
    found.expect("the counter").1.parse().expect("a number")
}

/// Sends one datagram to each of these ports.
pub fn scan(from: &Namespace, address: IpAddr, ports: RangeInclusive<u16>) {
    let socket = from.inside(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)));
    let socket = socket.expect("a free port");
    for port in ports {
        socket.send_to(&[7], (address, port)).expect("sent");
    }
}
