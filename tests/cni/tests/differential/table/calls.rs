//! Makes many calls at once, and plays their backends. No call waits for a timeout: after the
//! [`Barrier`], a call that has neither an answer nor an error is silent.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::time::Duration;

use berth_cni_tests::paths::addresses;
use berth_cni_tests::paths::packets::PORT;
use berth_testkit::namespace::Namespace;
use berth_testkit::polling::wait_for;
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_linger, socket_error};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with};

use super::cluster::{BACKENDS, Host};
use crate::barrier::Barrier;

/// The number of calls that [`Sockets::call`] makes for each [`Dial`].
pub const CALLS: usize = 3;
/// More calls at once could overflow a backend's queue.
const DIALS_AT_ONCE: usize = 40;
/// Calls take these source ports in turn, so that none meets an earlier call's conntrack entry.
const SOURCE_PORTS: Range<u16> = 12_000..30_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Tcp,
    Udp,
}

#[derive(Clone, Copy, Debug)]
pub struct Dial {
    pub caller: Host,
    pub address: SocketAddr,
    pub protocol: Protocol,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Answered {
        backend: Host,
        source: Source,
    },
    Refused,
    Silent,
    /// Sending failed with `EPERM`. A node's UDP socket gets this if the node's own rules refuse or
    /// drop the datagram.
    NotPermitted,
    /// Another error, by its number.
    Failed(i32),
}

/// The source address that a backend saw. Pods have other addresses in each cluster, so a host's
/// address is replaced by the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Of(Host),
    Other(IpAddr),
}

pub type Outcomes = BTreeSet<Outcome>;

/// The backends' sockets of one cluster, and the hosts that can call them.
pub struct Sockets {
    namespaces: BTreeMap<Host, Namespace>,
    addresses: BTreeMap<Host, [IpAddr; 2]>,
    servers: Vec<Server>,
    next_ports: BTreeMap<Host, u16>,
}

/// Answers at one address of a backend, with that address and the caller's.
struct Server {
    address: IpAddr,
    listener: TcpListener,
    socket: UdpSocket,
}

impl Outcome {
    pub fn backend(&self) -> Option<Host> {
        match self {
            Self::Answered { backend, .. } => Some(*backend),
            _ => None,
        }
    }
}

impl Sockets {
    pub fn open<'a>(hosts: impl Iterator<Item = (Host, &'a Namespace)>) -> Self {
        let mut sockets = Self {
            namespaces: BTreeMap::new(),
            addresses: BTreeMap::new(),
            servers: Vec::new(),
            next_ports: BTreeMap::new(),
        };
        for (host, namespace) in hosts {
            let both: [IpAddr; 2] = addresses(namespace).try_into().expect("one of each family");
            if BACKENDS.contains(&host) {
                sockets
                    .servers
                    .extend(namespace.inside(|| both.map(Server::open)));
            }
            sockets.addresses.insert(host, both);
            sockets
                .namespaces
                .insert(host, Namespace::existing(namespace.name().to_owned()));
        }
        sockets
    }

    /// Returns the host's IPv4 address, and then its IPv6 address.
    pub fn addresses(&self, host: Host) -> [IpAddr; 2] {
        self.addresses[&host]
    }

    /// Makes [`CALLS`] calls in a row for each dial, and returns each dial's outcomes.
    pub fn call(&mut self, dials: &[Dial]) -> Vec<Outcomes> {
        let home = Namespace::existing(self.namespaces[&Host::Database].name().to_owned());
        Barrier::with(&home, |barrier| {
            let chunks = dials.chunks(DIALS_AT_ONCE);
            chunks
                .flat_map(|chunk| self.call_at_once(chunk, barrier))
                .collect()
        })
    }

    fn call_at_once(&mut self, dials: &[Dial], barrier: &Barrier) -> Vec<Outcomes> {
        let mut calls = Vec::new();
        for dial in dials {
            self.namespaces[&dial.caller].enter();
            calls.push([(); CALLS].map(|()| begin_call(dial, self.take_port(dial.caller))));
        }
        barrier.wait();
        self.servers.iter().for_each(Server::answer_all);
        barrier.wait();
        let outcomes = |own: [_; CALLS]| Outcomes::from(own.map(|call| self.outcome(call)));
        calls.into_iter().map(outcomes).collect()
    }

    fn take_port(&mut self, caller: Host) -> u16 {
        let port = self.next_ports.entry(caller).or_default();
        *port = if SOURCE_PORTS.contains(&(*port + 1)) {
            *port + 1
        } else {
            SOURCE_PORTS.start
        };
        *port
    }

    fn outcome(&self, call: Result<OwnedFd, Errno>) -> Outcome {
        let mut buffer = [0; 100];
        let read = call.and_then(|socket| {
            // Only this option reveals an ICMP error that arrived during `connect`.
            socket_error(&socket)??;
            rustix::io::read(&socket, &mut buffer)
        });
        match read {
            Ok(length) => self.parse(&String::from_utf8_lossy(&buffer[..length])),
            Err(Errno::CONNREFUSED) => Outcome::Refused,
            Err(Errno::PERM) => Outcome::NotPermitted,
            Err(Errno::AGAIN) => Outcome::Silent,
            Err(error) => Outcome::Failed(error.raw_os_error()),
        }
    }

    fn parse(&self, answer: &str) -> Outcome {
        let (server, caller) = answer.split_once(' ').expect("two addresses");
        let [server, caller] = [server, caller].map(|text| text.parse().expect("an address"));
        let owner = |address: IpAddr| {
            let mut all = self.addresses.iter();
            all.find_map(|(host, both)| both.contains(&address).then_some(*host))
        };
        Outcome::Answered {
            backend: owner(server).expect("a backend"),
            source: owner(caller).map_or(Source::Other(caller), Source::Of),
        }
    }
}

/// Sends a SYN or a datagram from the calling thread's namespace.
fn begin_call(dial: &Dial, source_port: u16) -> Result<OwnedFd, Errno> {
    let (family, any) = match dial.address {
        SocketAddr::V4(_) => (AddressFamily::INET, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
        SocketAddr::V6(_) => (AddressFamily::INET6, IpAddr::from(Ipv6Addr::UNSPECIFIED)),
    };
    let kind = match dial.protocol {
        Protocol::Tcp => SocketType::STREAM,
        Protocol::Udp => SocketType::DGRAM,
    };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = socket_with(family, kind, flags, None).expect("a socket");
    // Closing then resets the connection, so neither end lingers.
    set_socket_linger(&socket, Some(Duration::ZERO)).expect("an option");
    bind(&socket, &SocketAddr::new(any, source_port)).expect("a free port");
    match connect(&socket, &dial.address) {
        Ok(()) if dial.protocol == Protocol::Udp => drop(rustix::io::write(&socket, &[1])?),
        Ok(()) | Err(Errno::INPROGRESS) => {}
        Err(error) => return Err(error),
    }
    Ok(socket)
}

impl Server {
    /// Binds to the address, so that a node's UDP answers come from the address that was called.
    fn open(address: IpAddr) -> Self {
        // A process that is just being started may hold an earlier listener.
        let listener = wait_for("the port is free", || TcpListener::bind((address, PORT)));
        let socket = UdpSocket::bind((address, PORT)).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        socket.set_nonblocking(true).expect("a socket");
        Self {
            address,
            listener,
            socket,
        }
    }

    fn answer_all(&self) {
        let text = |caller: SocketAddr| format!("{} {}", self.address, caller.ip());
        // If an answer cannot be sent, the caller's outcome shows it.
        while let Some((mut stream, caller)) = unless_empty(self.listener.accept()) {
            drop(stream.write_all(text(caller).as_bytes()));
        }
        while let Some((_, caller)) = unless_empty(self.socket.recv_from(&mut [0])) {
            drop(self.socket.send_to(text(caller).as_bytes(), caller));
        }
    }
}

fn unless_empty<T>(result: std::io::Result<T>) -> Option<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => None,
        other => Some(other.expect("the socket works")),
    }
}
