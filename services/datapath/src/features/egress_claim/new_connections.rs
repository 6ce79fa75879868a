//! Counts the new connections that this node translates (SNAT) to an egress claim's address. The
//! counts come from nftables rule counters, which are much cheaper to read than the conntrack
//! table.

use std::collections::BTreeMap;

use crate::kernel::nftables::ManagedTable;
use crate::pods::egress_nat::{name_prefix, translation};
use crate::pods::netfilter;

/// Reads the counters of the translation chains, in the calling thread's network namespace.
#[derive(Debug, Default)]
pub struct NewConnections {
    /// Used only for its netlink socket.
    table: ManagedTable,
    /// Maps each chain to its counter at the previous reading.
    counters: BTreeMap<String, u64>,
}

impl NewConnections {
    /// Returns the number of new connections that the egress claim at `claim_index` has translated
    /// since this method was last called for it. A missing nftables chain counts as zero. This
    /// method blocks.
    pub fn count(&mut self, claim_index: usize) -> u64 {
        let mut total = 0;
        for is_ipv6 in [false, true] {
            let chain = translation::chain_name(&name_prefix(claim_index, is_ipv6));
            let counter = self.read(&chain).unwrap_or(0);
            let previous = self.counters.insert(chain, counter).unwrap_or(0);
            // The counter restarts at 0 whenever its chain is rewritten.
            total += counter.checked_sub(previous).unwrap_or(counter);
        }
        total
    }

    fn read(&mut self, chain: &str) -> Option<u64> {
        let socket = self.table.socket().ok()?;
        let rules = socket.rules(&netfilter::id(), Some(chain)).ok()?;
        rules.first()?.packets()
    }
}
