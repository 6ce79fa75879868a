//! Recognizes the names of zones, nodes and clusters that are reserved for `berth-loadtest`. The
//! leader uses them to keep simulated nodes and pods apart from real ones. The ledger mostly treats
//! them like any other name.

use super::{ClusterName, NodeName, Zone};

const PREFIX: &str = "berth-loadtest-";

impl Zone {
    /// Returns true if the zone's vSwitches and nodes belong to a load test.
    pub fn is_load_test(&self) -> bool {
        self.as_str().starts_with(PREFIX)
    }
}

impl NodeName {
    /// Returns true if this node is simulated by a load test.
    pub fn is_load_test(&self) -> bool {
        self.as_str().starts_with(PREFIX)
    }
}

impl ClusterName {
    /// Returns true if this cluster is simulated by a load test.
    pub fn is_load_test(&self) -> bool {
        self.as_str().starts_with(PREFIX)
    }
}
