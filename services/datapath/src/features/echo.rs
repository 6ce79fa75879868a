//! Pings that the node sends from its pods' addresses: their way out, their packets, and the table that catches their answers.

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

/// How a pod's packets get to a router.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hop {
    pub router: IpAddr,
    /// The router itself, if it is on the link.
    pub via: IpAddr,
    pub link: String,
    /// The node's own address there.
    pub own: IpAddr,
}

/// Looks hops up in the kernel.
pub struct Hops {
    kernel: Kernel,
    addresses: Vec<(u32, IpNet)>,
}

/// Makes echo requests, and keeps their answers from the pods.
pub struct Echoes {
    /// Random, so that other nodes' answers and the pods' own pings pass.
    token: [u8; 8],
    table: ManagedTable,
}

/// The sequence numbers of the last seconds' answers.
pub struct Answers {
    pub arrived: BTreeSet<u16>,
    /// Those that the node has also accepted and routed.
    pub routed: BTreeSet<u16>,
}

impl Hops {
    pub fn open() -> Result<Self, Error> {
        let mut kernel = Kernel::open()?;
        let addresses = kernel.addresses()?;
        Ok(Self { kernel, addresses })
    }

    /// To this router; none = to the next hops of the pod's default route. Nothing for a router on this node or within the overlay.
    pub fn of_pod(&mut self, pod: IpAddr, router: Option<IpAddr>) -> Vec<Hop> {
        let Some(veth) = self.kernel.way_to(pod) else {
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

    /// The hop to a router on this link.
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

/// A whole echo request that is tracked like any other, with this identifier.
pub fn tracked_request(from: IpAddr, to: IpAddr, identifier: u16) -> Vec<u8> {
    let [high, low] = identifier.to_be_bytes();
    packet::request(from, to, 0, [high, low, 0, 0, 0, 0, 0, 0])
}

impl Echoes {
    /// Replaces the table of an earlier run.
    pub fn open() -> Result<Self, Error> {
        let mut echoes = Self {
            token: RandomState::new().hash_one(0).to_ne_bytes(),
            table: ManagedTable::default(),
        };
        echoes.repair().map(|()| echoes)
    }

    /// Deletes the table, if there is one.
    pub fn remove() -> Result<(), Error> {
        ManagedTable::remove([id()])
    }

    /// Writes the table again if another program has flushed it.
    pub fn repair(&mut self) -> Result<(), Error> {
        self.table.repair(table::table(self.token))
    }

    /// A whole IP packet.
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
        let keys = self.table.socket()?.element_keys(&id(), set);
        let keys = keys.during("read the answers to the node's pings")?;
        let numbers = keys.iter().filter_map(|key| key.first_chunk().copied());
        Ok(numbers.map(u16::from_be_bytes).collect())
    }
}
