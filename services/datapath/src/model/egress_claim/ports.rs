//! The source ports of an egress claim, from one node's point of view. This module does no I/O.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Describes how the source ports of one egress claim are divided among the nodes. All nodes send
/// from the same address, so each node gets its own ranges of ports, called blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EgressPorts {
    /// The port ranges that are assigned to this node. Its connections may use any of these ports.
    pub own: Vec<RangeInclusive<u16>>,
    /// The parts of `own` from which new connections get their source ports. If this list is empty,
    /// the node drops new connections from the pods that the egress claim selects.
    pub open: Vec<OpenPorts>,
    /// The port ranges that are assigned to the other nodes, keyed by node name.
    pub others: BTreeMap<String, Vec<RangeInclusive<u16>>>,
}

/// A range of source ports that new connections may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenPorts {
    pub ports: RangeInclusive<u16>,
    /// How much of the range was free when the agent last counted, in eighths. 0 means that all
    /// ports are in use, and 8 means that all are free.
    pub free_eighths: u8,
}

impl EgressPorts {
    /// Returns true if this node holds the port.
    pub fn is_own(&self, port: u16) -> bool {
        self.own.iter().any(|block| block.contains(&port))
    }
}
