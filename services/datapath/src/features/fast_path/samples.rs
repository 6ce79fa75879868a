//! Builds the nftables chain that keeps a sample of a UDP server's datagrams from creating a
//! conntrack entry. `enum role` in `bpf/datagrams.h` explains why. This module does no I/O.

use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::pods::netfilter::REPLY;

/// The packet priority of a sample that may pass only as a reply. It must match `bpf/datagrams.h`.
const ONLY_AS_REPLY_PRIORITY: u32 = 0x6272_0002;

/// Builds the chain, which runs just after conntrack has looked the packet up. The kernel stores a
/// new entry only when its packet leaves the stack, so a dropped sample creates none.
pub fn chain() -> Chain {
    let rule = Rule::from([
        Field::Priority.is(&ONLY_AS_REPLY_PRIORITY.to_ne_bytes()),
        !Field::ConnectionDirection.is(&[REPLY]),
        Step::Drop,
    ]);
    Chain::filter("samples", Hook::Prerouting, -199, vec![rule])
}
