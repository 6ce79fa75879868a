//! Builds the nftables chains that handle a packet after a verdict map has matched it to a
//! Service's frontend (address, protocol and port). This module does no I/O.
//!
//! A chain is not specific to one Service, because it reads the frontend from the packet. So all
//! frontends with the same number of backends and the same options share one chain.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use ipnet::IpNet;

use super::maps::{self, Class, Map};
use crate::kernel::nftables::{Chain, Field, Rule, Step};
use crate::pods::service_source::KUBE_PROXY_MARK;

/// The chain that marks a packet for masquerading, unless it comes from a pod.
pub const MASQUERADE_UNLESS_POD: &str = "masquerade_unless_pod";
/// The chain that rejects a connection with a TCP reset or an ICMP error.
pub const REFUSE: &str = "refuse";
/// The slot number at which a frontend's node-local backends start.
///
/// The backend map's key is a frontend plus a number, called a *slot*. A frontend's ordinary
/// backends use the slots 0, 1, 2 and so on, which stay far below this value. With
/// `externalTrafficPolicy: Local`, callers outside the cluster get a second list of backends, all
/// on this node. That list starts at this slot.
pub const FIRST_LOCAL_SLOT: u32 = 0x1000_0000;

/// Describes what one chain does with the first packet of a connection to a Service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Action {
    /// Translates the destination to a random backend.
    Pick(Pick),
    /// Refuses the connection, because the Service has no endpoints.
    Refuse,
    /// Drops the packet, because the Service's traffic policy is `Local` and the Service has no
    /// endpoint on this node.
    Drop,
    /// Drops the packet unless its source is in one of these networks.
    Guard(Box<[IpNet]>),
    /// Records the backend to which the packet was translated, for session affinity.
    Remember { is_ipv6: bool, seconds: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pick {
    pub class: Class,
    /// The number of backends.
    pub count: u32,
    pub mode: Mode,
    pub has_affinity: bool,
}

/// Determines which backends a [`Pick`] chooses from, and which callers it masquerades.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mode {
    /// Chooses from the ordinary backends, and masquerades all callers except this node's pods.
    /// Pods need no masquerading, because replies to them pass through this node anyway.
    PodsKeepSource,
    /// Chooses from the ordinary backends, and masquerades all callers.
    Masquerade,
    /// Chooses only from the backends on this node, and masquerades no caller.
    Local,
}

/// Hashes a value. The result is the same in every process that runs the same build.
pub fn stable_hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

impl Action {
    pub fn chain_name(&self) -> String {
        match self {
            Self::Pick(pick) => pick.chain_name(),
            Self::Refuse => "no_endpoints".into(),
            Self::Drop => "no_local_endpoints".into(),
            Self::Guard(ranges) => format!("source_ranges_{:016x}", stable_hash(ranges)),
            Self::Remember { is_ipv6, seconds } => {
                format!("{}_{seconds}s", maps::affinities(*is_ipv6))
            }
        }
    }

    pub fn chain(&self) -> Chain {
        let rules = match self {
            Self::Pick(pick) => pick.rules(),
            Self::Refuse => vec![[Step::Goto(REFUSE.into())].into()],
            Self::Drop => vec![[Step::Drop].into()],
            Self::Guard(ranges) => {
                let allowed = ranges.iter().map(|range| {
                    let family = Step::family(range.addr().is_ipv6());
                    Rule::from([family, Step::source(*range), Step::Return])
                });
                allowed.chain([[Step::Drop].into()]).collect()
            }
            &Self::Remember { is_ipv6, seconds } => {
                let class = Class {
                    is_ipv6,
                    is_node_port: false,
                };
                let record = Step::RecordDestination {
                    fields: [vec![Field::Source { is_ipv6 }], class.original_fields()].concat(),
                    map: maps::affinities(is_ipv6),
                    is_ipv6,
                    timeout_ms: u64::from(seconds) * 1_000,
                };
                vec![[Step::family(is_ipv6), record].into()]
            }
        };
        Chain::regular(&self.chain_name(), rules)
    }
}

impl Pick {
    fn chain_name(self) -> String {
        let mode = match self.mode {
            Mode::PodsKeepSource => "",
            Mode::Masquerade => "_masquerade",
            Mode::Local => "_local",
        };
        let affinity = if self.has_affinity { "_sticky" } else { "" };
        format!("{}_pick_{}{mode}{affinity}", self.class.name(), self.count)
    }

    fn rules(self) -> Vec<Rule> {
        let is_ipv6 = self.class.is_ipv6;
        let translate = |fields, map| {
            Rule::from([
                Step::family(is_ipv6),
                Step::DnatByMap {
                    fields,
                    map,
                    is_ipv6,
                },
            ])
        };
        let first = if self.mode == Mode::Local {
            FIRST_LOCAL_SLOT
        } else {
            0
        };
        let pick = |count| {
            let fields = [self.class.fields(), vec![Field::Random { first, count }]];
            translate(fields.concat(), Map::Backends.name(self.class))
        };
        let mut rules = match self.mode {
            Mode::PodsKeepSource => vec![[Step::Jump(MASQUERADE_UNLESS_POD.into())].into()],
            Mode::Masquerade => vec![[Step::AddMark(KUBE_PROXY_MARK)].into()],
            Mode::Local => Vec::new(),
        };
        if self.has_affinity {
            let dialed = Class {
                is_ipv6,
                is_node_port: false,
            };
            let fields = [vec![Field::Source { is_ipv6 }], dialed.fields()];
            rules.push(translate(fields.concat(), maps::affinities(is_ipv6)));
        }
        // Pick a random backend. If a concurrent update has just removed that backend, use the
        // first backend. If that is gone too, drop the packet. If we let the packet pass
        // untranslated, conntrack would remember that, and would leave all retransmissions
        // untranslated too.
        rules.extend([pick(self.count), pick(1), [Step::Drop].into()]);
        rules
    }
}
