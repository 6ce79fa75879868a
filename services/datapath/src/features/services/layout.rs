//! Declares the eBPF maps of `bpf/services.c` that the agent uses, and the Rust types that mirror
//! their keys and values. This module does no I/O.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;

use super::frontend::Frontend;
use super::table::Header;
use crate::Transport;
use crate::kernel::bpf::{self, Layout, Pinned, c_structs, mapped};

pub const NAMESPACES: Pinned<Cookie, Name> = Pinned::new("namespaces");
pub const NO_FALLBACK: Pinned<Cookie, u32> = Pinned::new("no_fallback");
pub const NODE_ADDRESSES: Pinned<Ipv6Addr, u32> = Pinned::new("node_addresses");
pub const FRONTENDS: Pinned<Endpoint, FrontendValue> = Pinned::new("frontends");
pub const BACKEND_PAGES: Pinned<SlotKey, BackendPage> = Pinned::new("backend_pages");
pub const MEMBERS: Pinned<Member, u32> = Pinned::new("members");
pub const UDP_CONNECTIONS: Pinned<Cookie, Member> = Pinned::new("udp_connections");
pub const TCP_CONNECTIONS: Pinned<Cookie, TcpConnection> = Pinned::new("tcp_connections");
pub const PLAIN_PODS: Pinned<Cookie, PodAddresses> = Pinned::new("plain_pods");
pub const CLUSTER_IPS: Pinned<Endpoint, u32> = Pinned::new("cluster_ips");
pub const DIVERTED: Pinned<Destination, u32> = Pinned::new("diverted");
pub const PROBE: Pinned<u32, Probe> = Pinned::new("probe");
pub const EXPIRY: Pinned<u32, Expiry> = Pinned::new("expiry");

/// The number of backend slots in one entry of the map `backend_pages`. Slots share an entry
/// because the kernel's overhead per entry is larger than a slot.
pub const PAGE_SLOTS: usize = 7;

/// The kernel's unique ID for a socket or a network namespace.
pub type Cookie = u64;
pub type Name = [u8; 128];

c_structs! {
    struct Endpoint {
        address: Ipv6Addr,
        port: u16,
        protocol: u8,
        is_node_port: u8,
    }

    struct FrontendValue {
        backends: u32,
        affinity_seconds: u32,
        checksum: u32,
        service: Name,
    }

    struct SlotKey {
        frontend: Endpoint,
        number: u32,
    }

    struct BackendValue {
        endpoint: Endpoint,
        checksum: u32,
    }

    struct BackendPage {
        slots: [BackendValue; PAGE_SLOTS],
    }

    struct Member {
        frontend: Endpoint,
        backend: Endpoint,
    }

    struct TcpConnection {
        namespace: Cookie,
        frontend: Endpoint,
        backend: Endpoint,
        /// The socket's local address and port. The port is 0 until the connection is established.
        local: Endpoint,
        /// The TCP sequence number of the first byte that the backend sends.
        first_sequence: u32,
    }

    struct PodAddresses {
        ipv4: Ipv6Addr,
        ipv6: Ipv6Addr,
    }

    struct Destination {
        /// The prefix length for the longest-prefix match. It counts the 32 bits of `port`,
        /// followed by the bits of `address`.
        prefix_bits: u32,
        /// The destination port, or 0 to match all ports.
        port: u32,
        address: Ipv6Addr,
    }

    struct Probe {
        socket: Cookie,
        namespace: Cookie,
    }

    /// The deadline at which the eBPF programs stop translating Services and leave them to
    /// kube-proxy, unless the agent extends it.
    #[derive(Default)]
    struct Expiry {
        /// The deadline, in seconds since boot.
        at_seconds: u32,
        /// Non-zero if the node runs kube-proxy. Otherwise the deadline is ignored.
        has_kube_proxy: u32,
    }
}

/// Computes the checksum of a map entry, in the same way as the function `mix` in the eBPF
/// programs.
fn checksum(key: &[u8], value: &[u8]) -> u32 {
    let words = key.as_chunks().0.iter().chain(value.as_chunks().0);
    words.fold(0, |sum, word| {
        let sum = (sum ^ u32::from_ne_bytes(*word)).wrapping_mul(0x9e37_79b1);
        sum ^ sum >> 15
    })
}

impl Endpoint {
    pub fn of_frontend(frontend: Frontend) -> Self {
        Self {
            address: mapped(frontend.address),
            port: frontend.port,
            protocol: frontend.transport as u8,
            is_node_port: frontend.address.is_unspecified().into(),
        }
    }

    fn of_backend(backend: SocketAddr) -> Self {
        Self {
            address: mapped(backend.ip()),
            port: backend.port(),
            protocol: 0,
            is_node_port: 0,
        }
    }

    pub fn to_frontend(self) -> Frontend {
        Frontend {
            address: self.address.to_canonical(),
            port: self.port,
            transport: if self.protocol == Transport::Udp as u8 {
                Transport::Udp
            } else {
                Transport::Tcp
            },
        }
    }

    pub fn to_backend(self) -> SocketAddr {
        (self.address.to_canonical(), self.port).into()
    }
}

impl FrontendValue {
    pub fn new(key: Endpoint, header: &Header) -> Self {
        let numbers = [header.backends, header.affinity_seconds].map(u32::to_ne_bytes);
        Self {
            backends: header.backends,
            affinity_seconds: header.affinity_seconds,
            checksum: checksum(&key.to_bytes(), numbers.as_flattened()),
            service: bpf::name(&header.service),
        }
    }

    pub fn header(&self) -> Header {
        Header {
            backends: self.backends,
            affinity_seconds: self.affinity_seconds,
            service: bpf::read_name(&self.service),
        }
    }
}

impl BackendValue {
    pub const UNUSED: Self = Self {
        endpoint: Endpoint {
            address: Ipv6Addr::UNSPECIFIED,
            port: 0,
            protocol: 0,
            is_node_port: 0,
        },
        checksum: 0,
    };

    pub fn backend(&self) -> Option<SocketAddr> {
        (self.endpoint.port != 0).then(|| self.endpoint.to_backend())
    }

    pub fn new(key: SlotKey, backend: SocketAddr) -> Self {
        let endpoint = Endpoint::of_backend(backend);
        let checksum = checksum(&key.to_bytes(), &endpoint.to_bytes());
        Self { endpoint, checksum }
    }
}

impl Member {
    pub fn new(frontend: Endpoint, backend: SocketAddr) -> Self {
        let backend = Endpoint::of_backend(backend);
        Self { frontend, backend }
    }
}

impl PodAddresses {
    pub fn new(addresses: impl Iterator<Item = IpAddr>) -> Self {
        let mut both = [Ipv6Addr::UNSPECIFIED; 2];
        addresses.for_each(|address| both[usize::from(address.is_ipv6())] = mapped(address));
        let [ipv4, ipv6] = both;
        Self { ipv4, ipv6 }
    }
}

impl Destination {
    /// The length of a full key: 32 bits for the port and 128 bits for the address.
    const BITS: u32 = 32 + 128;

    /// Builds a map key for a network and a port. `None` matches any address or any port.
    pub fn new(network: Option<IpNet>, port: Option<u16>) -> Self {
        let network = network.unwrap_or(IpNet::V6(Default::default()));
        Self {
            prefix_bits: Self::BITS - u32::from(network.max_prefix_len() - network.prefix_len()),
            port: port.unwrap_or(0).into(),
            address: mapped(network.network()),
        }
    }

    /// Returns true if this key matches `frontend`, using the same logic as the eBPF programs' map
    /// lookup.
    pub fn contains(self, frontend: Frontend) -> bool {
        let differing = self.address.to_bits() ^ mapped(frontend.address).to_bits();
        [0, frontend.port.into()].contains(&self.port)
            && 32 + differing.leading_zeros() >= self.prefix_bits
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.address.to_canonical(), Self::BITS - self.prefix_bits) {
            (_, 128) => f.write_str("any address")?,
            (IpAddr::V4(address), host_bits) => write!(f, "{address}/{}", 32 - host_bits)?,
            (address, host_bits) => write!(f, "{address}/{}", 128 - host_bits)?,
        }
        match self.port {
            0 => Ok(()),
            port => write!(f, " port {port}"),
        }
    }
}

#[cfg(test)]
mod tests;
