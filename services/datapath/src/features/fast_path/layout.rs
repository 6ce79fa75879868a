//! Declares the eBPF maps of `bpf/forward.c` and the Rust types that mirror their keys and values.
//! The C headers in `bpf/` document the fields. This module does no I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::Mac;
use crate::kernel::bpf::{self, Pinned, c_structs, mapped};

pub const CONFIG: Pinned<u32, ConfigValue> = Pinned::new("config");
pub const PODS: Pinned<Ipv6Addr, PodValue> = Pinned::new("pods");
pub const ROUTES: Pinned<Ipv6Addr, RouteValue> = Pinned::new("routes");
pub const NODES: Pinned<Ipv6Addr, u32> = Pinned::new("nodes");
pub const VERDICTS: Pinned<u32, u64> = Pinned::new("verdicts");
pub const CONNECTIONS: Pinned<FlowKey, FlowValue> = Pinned::new("connections");
pub const RECENT: Pinned<FlowKey, FlowValue> = Pinned::new("recent");
pub const HANDOVERS: Pinned<FlowKey, u32> = Pinned::new("handovers");
pub const TCP_STATES: Pinned<FlowKey, TcpState> = Pinned::new("tcp_states");
pub const UDP_LEASES: Pinned<FlowKey, LeaseValue> = Pinned::new("udp_leases");
pub const RULES: Pinned<RuleKey, RuleValue> = Pinned::new("rules");
pub const MEMBERS: Pinned<MemberKey, u32> = Pinned::new("members");
pub const BLOCKS: Pinned<BlockKey, u32> = Pinned::new("blocks");
pub const EXCEPTIONS: Pinned<BlockKey, u32> = Pinned::new("exceptions");

c_structs! {
    struct ConfigValue {
        is_enabled: u32,
        generation: u32,
        on_denied: u32,
        device: u32,
        tunnel_source: [u8; 4],
        tunnel_port: [u8; 2],
        device_mac: [u8; 6],
    }

    struct PodValue {
        link: u32,
        out: u32,
        mode: u32,
        mtu: u32,
        ingress: u64,
        egress: u64,
        gateway: Ipv6Addr,
        subnet: Ipv6Addr,
        mask: Ipv6Addr,
        is_only_link: u32,
        mac: [u8; 6],
        link_mac: [u8; 6],
        address: Ipv6Addr,
        name: [u8; 112],
    }

    struct RouteValue {
        node: Ipv6Addr,
        path: u16,
        mac: [u8; 6],
    }

    struct FlowKey {
        addresses: [Ipv6Addr; 2],
        ports: [[u8; 2]; 2],
        protocol: u32,
    }

    struct FlowValue {
        expires_seconds: u32,
        generation: u32,
        links: [u32; 2],
        state: u8,
        client_side: u8,
        progress: u8,
        needs_driver: u8,
    }

    struct TcpState {
        acknowledged: [u32; 2],
        sent: [u32; 2],
        tracked_until_seconds: u32,
    }

    struct LeaseValue {
        starts_ns: u64,
        expires_ns: u64,
        next_sample_ns: u64,
        source_link: u32,
        destination_link: u32,
        generation: u32,
        allowed_as: u8,
        role: u8,
        needs_driver: u16,
    }

    struct RuleKey {
        list: u64,
        index: u32,
        unused: u32,
    }

    struct RuleValue {
        set: u64,
        peer: u32,
        protocol: u32,
        first_port: u32,
        last_port: u32,
    }

    struct MemberKey {
        set: u64,
        address: Ipv6Addr,
        port: u32,
        unused: u32,
    }

    struct BlockKey {
        prefix_bits: u32,
        set: u64,
        is_ipv6: u32,
        address: Ipv6Addr,
    }
}

/// What the eBPF programs do with a reply on a connection that no NetworkPolicy rule allows any
/// more. Mirrors `enum on_denied` in `bpf/maps.h`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDenied {
    #[default]
    Drop,
    Pass,
    Ordinary,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Config {
    pub is_enabled: bool,
    pub on_denied: OnDenied,
    pub device: u32,
    pub device_mac: Mac,
    pub tunnel_source: Option<Ipv4Addr>,
    pub tunnel_port: u16,
}

/// How the fast path forwards a pod's packets. `Ordinary` leaves them all to kernel routing.
/// Mirrors `enum mode` in `bpf/maps.h`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PodMode {
    #[default]
    Ordinary,
    Overlay,
    Routed,
    Shared,
}

/// The fast path's settings for one address of a local pod. They are encoded into an entry of the
/// eBPF map `pods`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    pub name: String,
    pub link: u32,
    pub link_mac: Mac,
    pub out: u32,
    pub mode: PodMode,
    pub mtu: u32,
    pub ingress: u64,
    pub egress: u64,
    pub gateway: Option<IpAddr>,
    pub subnet: IpNet,
    /// True if the pod has no other interface through which it could send from this address.
    pub is_only_link: bool,
}

/// How the eBPF programs send a packet to an overlay address on another node. Mirrors
/// `enum route_path` in `bpf/maps.h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutePath {
    Direct,
    TunnelRouted = 2,
    Device,
}

pub fn route(node: IpAddr, path: RoutePath, Mac(mac): Mac) -> RouteValue {
    let node = mapped(node);
    let path = path as u16;
    RouteValue { node, path, mac }
}

impl Config {
    pub fn encode(&self, generation: u32) -> ConfigValue {
        ConfigValue {
            is_enabled: self.is_enabled.into(),
            generation,
            on_denied: self.on_denied as u32,
            device: self.device,
            tunnel_source: self.tunnel_source.unwrap_or(Ipv4Addr::UNSPECIFIED).octets(),
            tunnel_port: self.tunnel_port.to_be_bytes(),
            device_mac: self.device_mac.0,
        }
    }
}

impl Pod {
    pub fn encode(&self, address: IpAddr) -> PodValue {
        let host_bits = self.subnet.max_prefix_len() - self.subnet.prefix_len();
        PodValue {
            link: self.link,
            out: self.out,
            mode: self.mode as u32,
            mtu: self.mtu,
            ingress: self.ingress,
            egress: self.egress,
            gateway: self.gateway.map_or(Ipv6Addr::UNSPECIFIED, mapped),
            subnet: mapped(self.subnet.network()),
            mask: u128::MAX.unbounded_shl(host_bits.into()).into(),
            is_only_link: self.is_only_link.into(),
            mac: [0; 6],
            link_mac: self.link_mac.0,
            address: mapped(address),
            name: bpf::name(&self.name),
        }
    }
}

impl PodValue {
    pub fn mode(&self) -> PodMode {
        match self.mode {
            1 => PodMode::Overlay,
            2 => PodMode::Routed,
            3 => PodMode::Shared,
            _ => PodMode::Ordinary,
        }
    }
}

#[cfg(test)]
mod tests;
