//! Lets the node send pings that use a pod's address as their source. This module finds the next
//! hop for a ping, builds the packet, and maintains the nftables table that intercepts the replies.

mod packet;
mod table;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::kernel::nftables::ManagedTable;
use crate::kernel::paths::Origin;
use crate::kernel::{FAR_AWAY, Kernel};
use crate::model::error::{During, Error};
use table::id;
pub(crate) use table::is_request;

/// The first hop that a pod's packets take on the way to a router.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hop {
    pub router: IpAddr,
    /// The address of the next hop. It equals `router` if the router is directly connected.
    pub via: IpAddr,
    pub link: String,
    /// The node's own address on `link`, or on another interface if `link` has none.
    pub own: IpAddr,
}

/// Queries the kernel's routing tables for the first hop ([`Hop`]) on the way to a router.
pub struct Hops {
    kernel: Kernel,
    addresses: Vec<(u32, IpNet)>,
}

/// Builds ICMP echo requests, and maintains the nftables table that intercepts their replies before
/// they reach a pod.
pub struct Echoes {
    /// A random value that identifies this agent's pings. Only packets that contain it are
    /// intercepted, so the pings of other nodes and of the pods themselves are not affected.
    token: [u8; 8],
    table: ManagedTable,
}

/// The sequence numbers of the echo replies that reached the node in the last few seconds.
pub struct Answers {
    pub arrived: BTreeSet<u16>,
    /// The sequence numbers of the replies that the node also accepted and routed.
    pub routed: BTreeSet<u16>,
}

impl Hops {
    pub fn open() -> Result<Self, Error> {
        let mut kernel = Kernel::open()?;
        let addresses = kernel.addresses()?;
        Ok(Self { kernel, addresses })
    }

    /// Returns the first hops that packets from `pod` take to `router`. If `router` is `None`,
    /// returns the next hops of the default route that applies to the pod. The result is empty if
    /// the router is on this node or is reached through the overlay.
    pub fn for_pod(&mut self, pod: IpAddr, router: Option<IpAddr>) -> Vec<Hop> {
        let Some(veth) = self.kernel.look_up_route(pod) else {
            return Vec::new();
        };
        let origin = Origin {
            address: pod,
            link: veth.link,
        };
        let to = router.unwrap_or(FAR_AWAY[usize::from(pod.is_ipv6())]);
        let paths = self.kernel.paths_to(to, Some(origin));
        let ways = paths.into_iter().flat_map(|paths| paths.hops);
        let hops = ways.filter_map(|way| {
            let via = way
                .gateway
                .or(router)
                .filter(|via| via.is_ipv6() == pod.is_ipv6())?;
            let hop = self.through(way.link, via)?;
            Some(Hop {
                router: router.unwrap_or(via),
                ..hop
            })
        });
        hops.collect()
    }

    /// Builds the hop to the router `via`, which is directly connected to the interface with index
    /// `link`.
    ///
    /// Returns `None` in these cases:
    /// - The interface is missing, is the loopback, or was created by Berth.
    /// - The node has no address in the router's IP family.
    pub(crate) fn through(&mut self, link: u32, via: IpAddr) -> Option<Hop> {
        let link = self.kernel.link_at(link).ok()??;
        if link.is_berths() || link.is_loopback {
            return None;
        }
        Some(Hop {
            router: via,
            via,
            own: self.own_address(link.index, via)?,
            link: link.name,
        })
    }

    fn own_address(&self, link: u32, via: IpAddr) -> Option<IpAddr> {
        let all = self.addresses.iter();
        let of_family = all.filter(|(_, own)| own.addr().is_ipv6() == via.is_ipv6());
        let (_, nearest) = of_family.min_by_key(|(at, own)| (*at != link, !own.contains(&via)))?;
        Some(nearest.addr())
    }
}

/// Builds the complete IP packet of an echo request with the given ICMP identifier.
///
/// The agent's probe pings carry a token that exempts them from conntrack. This packet has no
/// token, so conntrack tracks it like any other ping.
pub fn tracked_request(from: IpAddr, to: IpAddr, identifier: u16) -> Vec<u8> {
    let [high, low] = identifier.to_be_bytes();
    packet::request(from, to, 0, [high, low, 0, 0, 0, 0, 0, 0])
}

impl Echoes {
    /// Chooses a new random token and installs the nftables table that intercepts echo replies.
    /// This replaces any table left by an earlier agent process.
    pub fn open() -> Result<Self, Error> {
        let mut echoes = Self {
            token: RandomState::new().hash_one(0).to_ne_bytes(),
            table: ManagedTable::default(),
        };
        echoes.repair().map(|()| echoes)
    }

    /// Deletes the nftables table that intercepts echo replies, if it exists.
    pub fn remove() -> Result<(), Error> {
        ManagedTable::remove([id()])
    }

    /// Installs the nftables table again if another program has flushed it.
    pub fn repair(&mut self) -> Result<(), Error> {
        self.table.repair(table::table(self.token))
    }

    /// Builds the complete IP packet of an echo request that contains this agent's token.
    pub fn request(&self, from: IpAddr, to: IpAddr, sequence: u16) -> Vec<u8> {
        packet::request(from, to, sequence, self.token)
    }

    pub fn answers(&mut self) -> Result<Answers, Error> {
        Ok(Answers {
            arrived: self.sequences(table::ARRIVED)?,
            routed: self.sequences(table::ROUTED)?,
        })
    }

    fn sequences(&mut self, set: &str) -> Result<BTreeSet<u16>, Error> {
        let keys = self
            .table
            .socket()?
            .element_keys(&id(), set)
            .during("read the answers to the node's pings")?;
        let numbers = keys.iter().filter_map(|key| key.first_chunk().copied());
        Ok(numbers.map(u16::from_be_bytes).collect())
    }
}
