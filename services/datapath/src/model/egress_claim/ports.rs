//! The source ports of an egress claim, from one node's point of view. This module does no I/O.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The blocks of source ports that the nodes hold of one egress claim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EgressPorts {
    /// The blocks that this node holds. Its connections may use any of these ports.
    pub own: Vec<RangeInclusive<u16>>,
    /// The parts of `own` from which new connections get their ports. If there are none, the node
    /// drops the new connections of the selected pods.
    pub open: Vec<OpenPorts>,
    /// The blocks that the other nodes hold, keyed by node name.
    pub others: BTreeMap<String, Vec<RangeInclusive<u16>>>,
}

/// A range of source ports that new connections may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenPorts {
    pub ports: RangeInclusive<u16>,
    /// How much of the range was free when the agent last counted, from 0 to 8 eighths.
    pub free_eighths: u8,
}

impl EgressPorts {
    /// Returns true if this node holds the port.
    pub fn is_own(&self, port: u16) -> bool {
        self.own.iter().any(|block| block.contains(&port))
    }
}
