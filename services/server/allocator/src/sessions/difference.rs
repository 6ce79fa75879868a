//! A difference between the ledger and the addresses that an agent finds in a pod. This is used
//! only for diagnostics.

use berth_domain::row::Allocation;
use std::net::IpAddr;
use std::sync::Arc;

/// The wrong addresses of one sandbox, according to its agent's last check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The sandbox's allocation in the ledger.
    pub allocation: Arc<Allocation>,
    /// The addresses that are allocated to the sandbox, but are not in its network namespace.
    pub missing: Vec<IpAddr>,
    /// The addresses that are on the sandbox's interface, but are not allocated to it.
    pub others: Vec<IpAddr>,
}
