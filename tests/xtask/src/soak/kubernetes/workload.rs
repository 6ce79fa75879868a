//! The nodes, pods, policies and Services of a soak, as the schedule, the probes and the judge know them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::{Range, RangeInclusive};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The last byte of the addresses that pods can get. They are few, so that they are reused during one outage.
pub const HOSTS: RangeInclusive<u8> = 2..=25;
/// A slot has one pod at a time. Those before the static ones keep their first pod.
pub const SLOTS: Range<u8> = 0..11;
pub const STATIC_SLOTS: Range<u8> = 3..5;
pub const CHURNING_SLOTS: Range<u8> = 3..11;
/// These keep the pods that they get early in a round, so that a broken path lasts long enough to test `check`.
pub const SPARED_SLOTS: Range<u8> = 4..8;
/// Only these churn between faults. The other pods must live long enough to show lasting damage.
pub const BUSY_SLOTS: Range<u8> = 9..11;
pub const SERVICES: Range<u8> = 0..4;

/// Pods are numbered in the order of their creation.
pub type PodId = u32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
pub enum Node {
    Cp,
    N1,
    N2,
}

impl Node {
    pub const ALL: [Self; 3] = [Self::Cp, Self::N1, Self::N2];
    pub const WORKERS: [Self; 2] = [Self::N1, Self::N2];
    pub const OF_SINGLE_SERVER: Self = Self::N1;
}

impl fmt::Display for Node {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The label that policies select.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    Web,
    Db,
    Cache,
    Guest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pod {
    pub id: PodId,
    pub slot: u8,
    pub node: Node,
    pub role: Role,
}

impl Pod {
    pub fn is_static(&self) -> bool {
        STATIC_SLOTS.contains(&self.slot)
    }

    /// A static address follows the name, so all pods of a static slot have the same.
    pub fn name(&self) -> String {
        if self.is_static() {
            format!("static-{}", self.slot)
        } else {
            format!("pod-{}", self.id)
        }
    }
}

impl fmt::Display for Pod {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} (#{}, {:?} on {})",
            self.name(),
            self.id,
            self.role,
            self.node
        )
    }
}

/// While it exists, a policy isolates one role in one direction, and admits one role as its peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Policy {
    /// Older than all pods and never changed, so no outage excuses a node that ignores it.
    DbIngress,
    CacheIngress,
    CacheEgress,
}

impl Policy {
    pub const ALL: [Self; 3] = [Self::DbIngress, Self::CacheIngress, Self::CacheEgress];

    pub fn selects(self) -> Role {
        match self {
            Self::DbIngress => Role::Db,
            Self::CacheIngress | Self::CacheEgress => Role::Cache,
        }
    }

    pub fn is_ingress(self) -> bool {
        self != Self::CacheEgress
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    pub fn of(address: IpAddr) -> Self {
        if address.to_canonical().is_ipv4() {
            Self::V4
        } else {
            Self::V6
        }
    }

    pub fn pod_address(self, host: u8) -> IpAddr {
        self.address(Ipv4Addr::new(10, 88, 0, host), 0x88)
    }

    /// In the part of the Service CIDR that Kubernetes leaves to its users.
    pub fn cluster_ip(self, service: u8) -> IpAddr {
        self.address(Ipv4Addr::new(10, 96, 0, 100 + service), 0x96)
    }

    fn address(self, ipv4: Ipv4Addr, ipv6_subnet: u16) -> IpAddr {
        let host = ipv4.octets()[3].into();
        match self {
            Self::V4 => ipv4.into(),
            Self::V6 => Ipv6Addr::new(0xfd00, ipv6_subnet, 0, 0, 0, 0, 0, host).into(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    /// A new connection for each probe.
    Tcp,
    /// Always the same ports: one long flow, which also meets what an address' last holder left in connection tracking.
    Udp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Replaces the pod of its slot.
    Pod(Pod),
    /// Without a role, the policy is deleted.
    Policy {
        policy: Policy,
        admits: Option<Role>,
    },
    /// Without a slot, the Service is deleted.
    Service { service: u8, slot: Option<u8> },
}
