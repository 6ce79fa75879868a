//! Begins SCTP associations with hand-made packets, because not every kernel has SCTP sockets.

use std::net::{SocketAddr, UdpSocket};

use berth_cni_tests::admin::patience;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, slice};
use berth_cni_tests::paths::packets::{PORT, receive};
use berth_cni_tests::paths::services::Backend;
use berth_proto::v1::IpProtocol;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;

use super::{Exposed, apply};
use crate::outside::routes::socket;

const SCTP: u32 = 132;
/// The types of the first two chunks of an association; see RFC 9260.
const INIT: u8 = 1;
const INIT_ACK: u8 = 2;
const TAG: u32 = 7;
const PACKET_BYTES: usize = 32;

/// Asserts that an INIT to each address of a Service reaches the backend, and that the answer
/// seems to come from that address.
pub fn is_translated(world: &World, kubernetes: &Kubernetes, pod: &Namespace, backend: &Backend) {
    let service = Exposed(132);
    let mut fact = service.fact();
    let mut slice = slice(&fact.name, &fact.name, backend.ready());
    fact.ports.truncate(1);
    fact.ports[0].protocol = IpProtocol::Sctp.into();
    slice.ports.truncate(1);
    slice.ports[0].protocol = IpProtocol::Sctp.into();
    let facts = [Report::Service(fact), Report::EndpointSlice(slice)];
    apply(world, kubernetes, facts);
    let node = &world.nodes[0];
    let mut own_port = 5_000;
    for from in [pod, &node.namespace, &world.outside] {
        for at in service.everywhere(node) {
            own_port += 1;
            let client = raw_socket(from, at);
            let server = raw_socket(&backend.pod, at);
            send(&client, own_port, at, INIT);
            let caller = expect(&server, PORT, INIT);
            send(&server, PORT, caller, INIT_ACK);
            assert_eq!(expect(&client, own_port, INIT_ACK), at);
        }
    }
}

fn raw_socket(host: &Namespace, like: SocketAddr) -> UdpSocket {
    let socket = socket(host, like.is_ipv6().into(), SCTP);
    let limit = Some(patience());
    socket.set_read_timeout(limit).expect("a timeout");
    socket
}

fn send(socket: &UdpSocket, own_port: u16, to: SocketAddr, chunk: u8) {
    let verification_tag = if chunk == INIT { 0 } else { TAG };
    let mut packet = [
        &own_port.to_be_bytes()[..],
        &to.port().to_be_bytes(),
        &verification_tag.to_be_bytes(),
        &[0; 4],
        &[chunk, 0, 0, 20],
        &TAG.to_be_bytes(),
        // The window, one stream in each direction, and the first sequence number.
        &[0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1],
    ]
    .concat();
    let sum = checksum(&packet);
    packet[8..12].copy_from_slice(&sum);
    socket.send_to(&packet, (to.ip(), 0)).expect("sent");
}

/// Waits for a chunk of this type, checks its packet, and returns the sender.
#[track_caller]
fn expect(socket: &UdpSocket, own_port: u16, chunk: u8) -> SocketAddr {
    let mut buffer = [0; 100];
    loop {
        let (length, sender) = receive(socket, &mut buffer).expect("an SCTP packet arrives");
        // An IPv4 socket also returns the IP header.
        let packet = &buffer[if sender.is_ipv4() { 20 } else { 0 }..length];
        // A kernel that has SCTP adds an ABORT of its own.
        if packet.len() == PACKET_BYTES && packet[12] == chunk {
            assert_eq!(packet[2..4], own_port.to_be_bytes());
            assert_eq!(packet[8..12], checksum(packet));
            return (sender.ip(), u16::from_be_bytes([packet[0], packet[1]])).into();
        }
    }
}

/// Returns the CRC32c of the packet, in which the checksum's own field counts as zero.
fn checksum(packet: &[u8]) -> [u8; 4] {
    let mut sum = u32::MAX;
    for byte in [&packet[..8], &[0; 4], &packet[12..]].concat() {
        sum ^= u32::from(byte);
        for _ in 0..8 {
            sum = (sum >> 1) ^ ((sum & 1) * 0x82f6_3b78);
        }
    }
    (!sum).to_le_bytes()
}
