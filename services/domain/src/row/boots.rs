//! The IP addresses from which each boot of a node has called the servers.
//!
//! A clone of a machine's disk has the same node name and machine ID as the original, and a new
//! boot ID, so it looks like a reboot. But two running machines cannot share an IP address. A new
//! boot therefore proves the end of an older one only if both have called from the same address.

use super::{Node, Session};
use crate::event::Writer;
use crate::id::BootId;
use crate::stored::stored;
use std::net::IpAddr;

/// How many IP addresses are stored for one boot. Further ones are ignored, so that a machine
/// behind a pool of proxies does not cause a write for each call.
pub const BOOT_ADDRESSES_MAX: usize = 8;

stored! {
    /// One boot of a node, and the IP addresses from which it has called the servers.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BootAddresses {
        pub boot: BootId = 1,
        pub addresses: Vec<IpAddr> = 2,
    }
}

pub(super) fn hash_boots(node: &Node, to: &mut Writer<'_>) {
    to.marked(82, &node.boots);
}

impl Node {
    /// Returns the IP addresses from which this boot has called. Empty if none is recorded.
    pub fn addresses_of_boot(&self, boot: &BootId) -> &[IpAddr] {
        let known = self.boots.iter().find(|known| known.boot == *boot);
        known.map_or(&[], |known| &known.addresses)
    }

    /// Returns true if the two boots may be running at the same time, on two machines. That is the
    /// case if both have called, but never from the same IP address.
    pub fn may_run_side_by_side(&self, first: &BootId, second: &BootId) -> bool {
        let first = self.addresses_of_boot(first);
        let second = self.addresses_of_boot(second);
        !first.is_empty() && !second.is_empty() && !first.iter().any(|at| second.contains(at))
    }

    /// Returns true if a boot at another IP address has taken over the node's name from `boot`. The
    /// allocations of a displaced boot are kept, because its machine may still run their pods.
    /// `session` is the node's last session.
    pub fn is_displaced(&self, boot: &BootId, session: Option<&Session>) -> bool {
        let open = session.filter(|row| row.expired.is_none());
        let last_caller = self.boots.last().map(|known| &known.boot);
        let current = open.map(|row| &row.boot).or(last_caller);
        session.is_some_and(|row| self.has_lost_session(boot, row))
            || current.is_some_and(|current| self.may_run_side_by_side(boot, current))
    }

    /// Returns true if a later boot has taken over the node's `session` from `boot`, and `boot` has
    /// a recorded IP address. Any allocations that `boot` still has may be on another machine. The
    /// session's agent never saw their pods, so its reports prove nothing about them.
    pub fn has_lost_session(&self, boot: &BootId, session: &Session) -> bool {
        session.has_ended(boot) && !self.addresses_of_boot(boot).is_empty()
    }

    /// Explains why the addresses of a displaced boot are kept, and how to free them.
    pub fn describe_displaced(&self, boot: &BootId) -> String {
        let name = &self.name;
        let addresses = self.addresses_of_boot(boot).iter().map(IpAddr::to_string);
        let addresses = Vec::from_iter(addresses).join(", ");
        format!(
            "node {name} has booted at another IP address, so its machine at {addresses} may still run pods. If that machine is off, or \
             has only got a new IP address, run `berthctl allocation release --node {name} --boot-id {boot}`. If both machines run, give \
             the clone its own node name"
        )
    }
}
