//! Backends of Services that say who they are, and callers who ask them.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{ServiceEndpoint, ServiceFact};
use berth_testkit::namespace::Namespace;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::World;
use super::kubernetes::{self, Kubernetes, endpoint, slice};
use super::node::Running;
use super::packets::{PORT, listen, receive};
use crate::admin::until;

/// Of every Service.
pub const SERVICE_PORT: u16 = 80;
/// Long enough for a third SYN, and for an emulated machine.
const SILENT_FOR: Duration = Duration::from_secs(5);

/// A pod that answers on [`PORT`], by TCP and UDP, with its name and the caller's address.
pub struct Backend {
    pub pod: Running,
    /// Counted from 0.
    pub node: usize,
    /// The server runs while this exists.
    alive: Option<Arc<()>>,
    server: Option<JoinHandle<()>>,
}

/// What a [`Backend`] said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Its pod's name.
    pub backend: String,
    /// The source address that it saw.
    pub caller: IpAddr,
    /// Where the caller's socket says that the answer came from.
    pub peer: SocketAddr,
}

impl World {
    /// Switches to DataPath V2 without the table for Services, so that on a node without kube-proxy
    /// eBPF translates every call. Reports a cluster whose only Service is that of [`is_translated`].
    pub fn translate(&mut self) -> Kubernetes {
        for node in &mut self.nodes {
            node.agent.set_option("--replace-kube-proxy", "off");
        }
        self.switch_data_path("v2");
        let kubernetes = Kubernetes::start(self, vec![Report::Service(service("empty", 1))]);
        for node in &self.nodes {
            until("the node translates", || {
                // Beside kube-proxy no socket of the node shows it.
                is_translated(&node.namespace)
                    || ["load-balanced", "shop/empty"]
                        .iter()
                        .all(|part| node.inspect().contains(part))
            });
        }
        kubernetes
    }
}

/// IPv4 first. They are inside the pods' `node_cidrs`.
pub fn cluster_ips(number: u16) -> [IpAddr; 2] {
    let [high, low] = number.to_be_bytes();
    let ipv6 = Ipv6Addr::new(0xfd00, 0x16, 0, 0, 0, 0, 0, number);
    [[172, 16, high, low].into(), ipv6.into()]
}

/// The same with the port.
pub fn frontends(number: u16) -> [SocketAddr; 2] {
    cluster_ips(number).map(|address| (address, SERVICE_PORT).into())
}

/// With the cluster IPs of this number.
pub fn service(name: &str, number: u16) -> ServiceFact {
    kubernetes::service(name, &cluster_ips(number), SERVICE_PORT)
}

/// The only slice of a Service.
pub fn endpoints(
    service: &str,
    endpoints: impl IntoIterator<Item = Vec<ServiceEndpoint>>,
) -> Report {
    let all = endpoints.into_iter().flatten().collect();
    Report::EndpointSlice(slice(service, service, all))
}

/// Whether the host's sockets pass the translation, which refuses a Service without endpoints. No packet is sent.
/// It is false where kube-proxy gets the UDP sockets.
pub fn is_translated(host: &Namespace) -> bool {
    is_refused(host, frontends(1)[0])
}

/// Whether the translation refuses this address.
pub fn is_refused(host: &Namespace, at: SocketAddr) -> bool {
    let connected = udp_socket(host, at).connect(at);
    connected.is_err_and(|error| error.kind() == refusal())
}

/// What a call of a Service without endpoints gets, on a node without kube-proxy.
pub fn refusal() -> io::ErrorKind {
    if super::bpf::kernel_is_at_least(6, 0) {
        io::ErrorKind::ConnectionRefused
    } else {
        io::ErrorKind::PermissionDenied
    }
}

/// Not connected; of the family of `like`.
pub fn udp_socket(host: &Namespace, like: SocketAddr) -> UdpSocket {
    let any: IpAddr = match like {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = host.inside(|| UdpSocket::bind((any, 0))).expect("a port");
    // The answer comes from a thread of this process, which a busy machine may delay by seconds.
    socket
        .set_read_timeout(Some(crate::admin::patience() / 3))
        .expect("a timeout");
    socket
}

/// By a new TCP connection.
pub fn ask(from: &Namespace, at: SocketAddr) -> io::Result<Answer> {
    let mut stream = from.inside(|| TcpStream::connect_timeout(&at, SILENT_FOR))?;
    stream.set_read_timeout(Some(crate::admin::PATIENCE))?;
    let (peer, mut text) = (stream.peer_addr()?, Vec::new());
    stream.read_to_end(&mut text)?;
    parse(&text, peer)
}

/// By a datagram; without an address, to the socket's peer.
pub fn ask_by_udp(socket: &UdpSocket, at: Option<SocketAddr>) -> io::Result<Answer> {
    match at {
        Some(at) => socket.send_to(&[1], at)?,
        None => socket.send(&[1])?,
    };
    let mut text = [0; 200];
    let (length, peer) = receive(socket, &mut text)?;
    parse(&text[..length], peer)
}

fn parse(text: &[u8], peer: SocketAddr) -> io::Result<Answer> {
    let text = String::from_utf8_lossy(text);
    let (backend, caller) = text.split_once(' ').ok_or(io::ErrorKind::InvalidData)?;
    Ok(Answer {
        backend: backend.to_owned(),
        caller: caller.parse().map_err(io::Error::other)?,
        peer,
    })
}

impl Backend {
    /// A new pod on this node.
    pub fn start(world: &World, node: usize, name: &str) -> Self {
        let pod = world.nodes[node].run(name);
        let sockets = pod.inside(|| (listen(), UdpSocket::bind((Ipv6Addr::UNSPECIFIED, PORT))));
        let (listener, socket) = (sockets.0, sockets.1.expect("a free port"));
        let alive = Arc::new(());
        let (name, watched) = (name.to_owned(), Arc::downgrade(&alive));
        let server = thread::spawn(move || {
            while watched.strong_count() > 0 {
                // A caller may give up at any moment.
                drop(answer(&name, &listener, &socket));
            }
        });
        Self {
            pod,
            node,
            alive: Some(alive),
            server: Some(server),
        }
    }

    /// One endpoint for each of its addresses.
    pub fn ready(&self) -> Vec<ServiceEndpoint> {
        self.with(|_| {})
    }

    /// The same after a change to each.
    pub fn with(&self, change: impl Fn(&mut ServiceEndpoint)) -> Vec<ServiceEndpoint> {
        let addresses = self.pod.addresses.iter();
        let mut all = Vec::from_iter(addresses.map(|address| endpoint(self.node, *address)));
        all.iter_mut().for_each(change);
        all
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.alive = None;
        drop(self.server.take().map(JoinHandle::join));
    }
}

/// Waits a short while for a caller.
fn answer(name: &str, listener: &TcpListener, socket: &UdpSocket) -> io::Result<()> {
    let text = |caller: SocketAddr| format!("{name} {}", caller.ip().to_canonical());
    let mut both = [
        PollFd::new(listener, PollFlags::IN),
        PollFd::new(socket, PollFlags::IN),
    ];
    poll(
        &mut both,
        Some(&Timespec {
            tv_sec: 0,
            tv_nsec: 100_000_000,
        }),
    )?;
    if both[0].revents().contains(PollFlags::IN) {
        let (mut stream, caller) = listener.accept()?;
        stream.write_all(text(caller).as_bytes())?;
    }
    if both[1].revents().contains(PollFlags::IN) {
        let (_, caller) = socket.recv_from(&mut [0])?;
        socket.send_to(text(caller).as_bytes(), caller)?;
    }
    Ok(())
}
