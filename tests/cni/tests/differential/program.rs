//! The clients and servers of one sequence in one cluster. No call blocks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use berth_cni_tests::paths::services::SERVICE_PORT;
use nix::sys::socket::sockopt::{DontRoute, TcpMaxSeg};
use nix::sys::socket::{getsockopt, setsockopt};
use rustix::io::{Errno, Result};
use rustix::net::{
    self, AddressFamily, RecvFlags, SendFlags, SocketAddrAny, SocketFlags, SocketType, sockopt,
};

use crate::cluster::Cluster;
use crate::objects::Lane;
use crate::ports;
use crate::sequence::{
    CALLS_PER_ROUND, Call, Family, HOSTS, Host, SOCKETS, Sequence, Socket, Target,
};

pub const CALLERS_PORT: &str = "caller's port";
const FLAGS: SocketFlags = SocketFlags::NONBLOCK.union(SocketFlags::CLOEXEC);
const BUFFER_BYTES: usize = 10_000;

/// What a call has led to, as pairs like ("getpeername", "Open(0):server-port").
pub type Seen = Vec<(&'static str, String)>;

pub struct Program {
    lane: Lane,
    client_port: u16,
    ephemeral_base: u16,
    /// The sequences of a lane share them, and take turns.
    servers: Arc<[Server]>,
    clients: [Option<Client>; SOCKETS],
    may_bind: bool,
    /// The round of the last SYN from `client_port` that got no answer.
    unanswered_round: Option<usize>,
    /// What the current call sends. It is unique to that call.
    payload: Vec<u8>,
    calls: u8,
    seen: Seen,
}

pub struct Server {
    host: Host,
    tcp: OwnedFd,
    udp: OwnedFd,
}

struct Client {
    socket: OwnedFd,
    host: Host,
    family: Family,
    is_tcp: bool,
    peer: Option<Peer>,
}

/// The server's end.
enum Peer {
    Tcp(OwnedFd),
    Udp { server: usize, caller: SocketAddr },
}

impl Server {
    /// This and [`Program::call`] move the calling thread between network namespaces.
    pub fn start_all(cluster: &Cluster, sequence: &Sequence, lane: Lane) -> Arc<[Self]> {
        let hosts = HOSTS
            .into_iter()
            .filter(|host| sequence.without_server != Some(*host));
        let servers = hosts.map(|host| {
            cluster.namespace(host).enter();
            let [tcp, udp] = [true, false].map(|is_tcp| {
                open(Family::Ipv6, is_tcp, Some(lane.server_port())).expect("a free port")
            });
            net::listen(&tcp, 8).expect("it is bound");
            Self { host, tcp, udp }
        });
        servers.collect()
    }
}

impl Client {
    /// Drops the routes that a TCP connection's ends have cached; setting this option does that. After the test has flushed the path
    /// MTUs, Linux 6.18 may give such a route an MTU of 68, and TCP would cut its next data into segments of 36 bytes.
    fn forget_routes(&self) {
        if let Some(Peer::Tcp(peer)) = &self.peer {
            for end in [&self.socket, peer] {
                setsockopt(end, DontRoute, &false).expect("every socket has this option");
            }
        }
    }

    /// The local and the remote end of a connected UDP socket.
    fn udp_flow(&self) -> Option<[(IpAddr, u16); 2]> {
        if self.is_tcp {
            return None;
        }
        let remote = internet(net::getpeername(&self.socket).ok()?);
        let local = internet(net::getsockname(&self.socket).ok());
        Some([local, remote].map(|end| (end.ip().to_canonical(), end.port())))
    }
}

impl Program {
    pub fn new(seed: u64, lane: Lane, servers: Arc<[Server]>) -> Self {
        Self {
            lane,
            client_port: lane.client_port(seed),
            ephemeral_base: ports::ephemeral_base(seed),
            servers,
            clients: Default::default(),
            may_bind: true,
            unanswered_round: None,
            payload: Vec::new(),
            calls: 0,
            seen: Seen::new(),
        }
    }

    /// No later call uses a flow that exists now.
    pub fn abandon_flows(&mut self) {
        (self.clients, self.may_bind) = (Default::default(), false);
    }

    /// After a round that may have dropped SYN-ACKs. The server keeps such a request until its timer fires, and ignores that port meanwhile.
    pub fn avoid_half_open(&mut self, round: usize) {
        self.may_bind &= self.unanswered_round != Some(round);
    }

    pub fn call(&mut self, cluster: &Cluster, number: usize, call: Call) {
        let [high, low] = self.client_port.to_be_bytes();
        self.calls += 1;
        self.payload = match call {
            Call::Send(bytes) | Call::SendTo(_, bytes) | Call::ServerSend(bytes) => {
                [high, low, self.calls, 0].repeat(bytes / 4)
            }
            _ => Vec::new(),
        };
        match call {
            Call::OpenTcp(socket, _) => {
                self.clients[number] = Some(self.client(cluster, socket, true))
            }
            Call::OpenUdp(socket) => {
                self.clients[number] = Some(self.client(cluster, socket, false))
            }
            Call::Close => self.clients[number] = None,
            _ => {}
        }
        if let Some(client) = &self.clients[number] {
            client.forget_routes();
            let make_call = || self.try_call(cluster, client, call).err();
            let error = if matches!(client.host, Host::Node(_)) {
                make_call()
            } else {
                cluster.namespace(client.host).enter();
                ports::with_ephemeral_port(self.ephemeral_port(), make_call)
            };
            self.seen
                .extend(error.map(|error| ("returns", error.to_string())));
        }
    }

    fn ephemeral_port(&self) -> u16 {
        self.ephemeral_base + u16::from(self.calls)
    }

    fn client(&self, cluster: &Cluster, like: Socket, is_tcp: bool) -> Client {
        cluster.namespace(like.host).enter();
        let port = if like.is_bound && self.may_bind {
            Some(self.client_port)
        } else {
            // A node's range of ports cannot be narrowed, because its agent opens sockets too.
            matches!(like.host, Host::Node(_)).then(|| self.ephemeral_port())
        };
        let socket = open(like.family, is_tcp, port).expect("a socket");
        Client {
            socket,
            host: like.host,
            family: like.family,
            is_tcp,
            peer: None,
        }
    }

    fn try_call(&self, cluster: &Cluster, client: &Client, call: Call) -> Result<()> {
        let (socket, data, flags) = (&client.socket, &self.payload, SendFlags::NOSIGNAL);
        let address = |target| self.address(cluster, target, client.family);
        match (call, &client.peer) {
            (Call::OpenTcp(_, target) | Call::Connect(target), _) => {
                match net::connect(socket, &address(target)) {
                    Err(Errno::INPROGRESS) => Ok(()),
                    other => other,
                }
            }
            (Call::Disconnect, _) => net::connect_unspec(socket),
            (Call::Send(_), _) => net::send(socket, data, flags).map(drop),
            (Call::SendTo(target, _), _) => {
                net::sendto(socket, data, flags, &address(target)).map(drop)
            }
            (Call::ServerSend(_), Some(Peer::Tcp(peer))) => net::send(peer, data, flags).map(drop),
            (Call::ServerSend(_), Some(Peer::Udp { server, caller })) => {
                net::sendto(&self.servers[*server].udp, data, flags, caller).map(drop)
            }
            (Call::Shutdown, Some(Peer::Tcp(peer))) => [socket, peer]
                .into_iter()
                .try_for_each(|end| net::shutdown(end, net::Shutdown::Write)),
            _ => Ok(()),
        }
    }

    fn address(&self, cluster: &Cluster, target: Target, family: Family) -> SocketAddr {
        let (both, port) = match target {
            Target::Direct(host) => (cluster.addresses(host), self.lane.server_port()),
            Target::ClusterIp => (self.lane.cluster_ips(), SERVICE_PORT),
            Target::ExternalIp => (self.lane.external_ips(), SERVICE_PORT),
            Target::NodePort(at) => (cluster.addresses(Host::Node(at)), self.lane.node_port()),
        };
        match (family, both) {
            (Family::Mapped, [IpAddr::V4(ip), _]) => (ip.to_ipv6_mapped(), port).into(),
            (Family::Ipv6, [_, ip]) | (_, [ip, _]) => (ip, port).into(),
        }
    }

    /// Reads all sockets. Call it when the call's packets have arrived.
    pub fn observe(&mut self, cluster: &Cluster, number: usize, call: Call) -> Seen {
        let mut seen = std::mem::take(&mut self.seen);
        let peer = self.read_servers(cluster, number, &mut seen);
        for (number, client) in self.clients.iter().enumerate() {
            if let Some(client) = client {
                let number = self.first_twin(client).unwrap_or(number);
                self.read_client(cluster, number, client, &mut seen);
            }
        }
        if matches!(call, Call::OpenTcp(socket, _) if socket.is_bound) && seen.is_empty() {
            self.unanswered_round = Some(usize::from(self.calls - 1) / CALLS_PER_ROUND);
        }
        if let Some(client) = &mut self.clients[number] {
            client.peer = peer.or(client.peer.take());
            // TCP would send again what was lost, at a time that differs between the clusters.
            let is_lost = !self.payload.is_empty()
                && !seen.iter().any(|(_, text)| text.ends_with("all data"));
            if client.is_tcp && (is_lost || client.peer.is_none() || matches!(call, Call::Shutdown))
            {
                self.clients[number] = None;
            } else if matches!(call, Call::OpenTcp(..) | Call::Connect(_) | Call::Names) {
                seen.extend(names(cluster, self.lane, &client.socket));
                let size = getsockopt(&client.socket, TcpMaxSeg).ok();
                seen.extend(size.map(|bytes| ("TCP_MAXSEG", bytes.to_string())));
            }
        }
        seen
    }

    /// The first UDP socket with the same addresses and ports as this one. The kernel may give a datagram to any of them.
    fn first_twin(&self, client: &Client) -> Option<usize> {
        let flow = client.udp_flow()?;
        let is_twin = |other: &Client| other.udp_flow() == Some(flow);
        self.clients
            .iter()
            .position(|other| other.as_ref().is_some_and(is_twin))
    }

    fn note_caller(&self, cluster: &Cluster, number: usize, caller: SocketAddr, seen: &mut Seen) {
        seen.push(("caller", cluster.name(caller.ip())));
        let Some(client) = &self.clients[number] else {
            return;
        };
        // Masquerading chooses ports at random.
        if matches!(client.host, Host::Node(_))
            || !cluster
                .addresses(client.host)
                .contains(&caller.ip().to_canonical())
        {
            return;
        }
        let port = match caller.port() {
            port if port == internet(net::getsockname(&client.socket).ok()).port() => "kept",
            _ => "changed",
        };
        seen.push((CALLERS_PORT, port.into()));
    }

    fn read_servers(&self, cluster: &Cluster, number: usize, seen: &mut Seen) -> Option<Peer> {
        let mut peer = None;
        for (server, Server { host, tcp, udp }) in self.servers.iter().enumerate() {
            while let Ok((accepted, caller)) = net::acceptfrom_with(tcp, FLAGS) {
                seen.push(("accepted by", format!("{host:?}")));
                self.note_caller(cluster, number, internet(caller), seen);
                peer = Some(Peer::Tcp(accepted));
            }
            while let Ok((data, caller)) = self.read_datagram(udp) {
                seen.push(("received by", format!("{host:?}, {data}")));
                self.note_caller(cluster, number, caller, seen);
                peer = Some(Peer::Udp { server, caller });
            }
        }
        peer
    }

    fn read_client(&self, cluster: &Cluster, number: usize, client: &Client, seen: &mut Seen) {
        let mut note = |what, result: Result<String>| {
            if result != Err(Errno::AGAIN) {
                seen.push((
                    what,
                    format!(
                        "socket {number}, {}",
                        result.unwrap_or_else(|error| error.to_string())
                    ),
                ));
            }
        };
        if let Some(Peer::Tcp(peer)) = &client.peer {
            note("server reads", self.read_stream(peer));
        }
        if client.is_tcp {
            let mut read = self.read_stream(&client.socket);
            // An ICMP error that arrives during `connect` fails the socket only at the second SYN. SO_ERROR has it at once.
            if client.peer.is_none() && read == Err(Errno::AGAIN) {
                read = sockopt::socket_error(&client.socket)
                    .expect("a socket")
                    .and(read);
            }
            note("client reads", read);
        } else {
            let read = self.read_datagram(&client.socket);
            note(
                "recvfrom",
                read.map(|(data, from)| format!("{data} from {}", name(cluster, self.lane, from))),
            );
        }
    }

    fn read_stream(&self, socket: &OwnedFd) -> Result<String> {
        let mut buffer = [0; BUFFER_BYTES];
        let (bytes, _) = net::recv(socket, &mut buffer, RecvFlags::empty())?;
        // A delayed ACK might meet the next round's policies.
        sockopt::set_tcp_quickack(socket, true)?;
        Ok(self.describe(&buffer[..bytes]))
    }

    fn read_datagram(&self, socket: &OwnedFd) -> Result<(String, SocketAddr)> {
        let mut buffer = [0; BUFFER_BYTES];
        loop {
            let (bytes, _, from) = net::recvfrom(socket, &mut buffer, RecvFlags::empty())?;
            // Another sequence's server may answer to a random port that is ours by now.
            if buffer.starts_with(&self.client_port.to_be_bytes()) {
                return Ok((self.describe(&buffer[..bytes]), internet(from)));
            }
        }
    }

    fn describe(&self, data: &[u8]) -> String {
        match data {
            [] => "end of stream".into(),
            _ if data == self.payload => "all data".into(),
            _ => format!("{} other bytes", data.len()),
        }
    }
}

/// Accepted sockets inherit the options.
fn open(family: Family, is_tcp: bool, port: Option<u16>) -> Result<OwnedFd> {
    let (domain, any) = match family {
        Family::Ipv4 => (AddressFamily::INET, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
        _ => (AddressFamily::INET6, Ipv6Addr::UNSPECIFIED.into()),
    };
    let kind = if is_tcp {
        SocketType::STREAM
    } else {
        SocketType::DGRAM
    };
    let socket = net::socket_with(domain, kind, FLAGS, None)?;
    if is_tcp {
        sockopt::set_tcp_nodelay(&socket, true)?;
        sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    }
    if let Some(port) = port {
        sockopt::set_socket_reuseaddr(&socket, true)?;
        net::bind(&socket, &SocketAddr::new(any, port))?;
    }
    Ok(socket)
}

fn names(cluster: &Cluster, lane: Lane, socket: &OwnedFd) -> [(&'static str, String); 2] {
    let own = internet(net::getsockname(socket).ok());
    let peer = net::getpeername(socket).map(|peer| name(cluster, lane, internet(peer)));
    [
        ("getsockname", cluster.name(own.ip())),
        (
            "getpeername",
            peer.unwrap_or_else(|error| error.to_string()),
        ),
    ]
}

fn name(cluster: &Cluster, lane: Lane, address: SocketAddr) -> String {
    let port = match address.port() {
        SERVICE_PORT => "service-port",
        port if port == lane.server_port() => "server-port",
        port if port == lane.node_port() => "node-port",
        // NAT has chosen it.
        _ => "random-port",
    };
    format!("{}:{port}", cluster.name(address.ip()))
}

fn internet(address: Option<SocketAddrAny>) -> SocketAddr {
    address
        .and_then(|any| any.try_into().ok())
        .expect("an IP address")
}
