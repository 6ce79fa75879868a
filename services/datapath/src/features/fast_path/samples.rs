//! Builds an nftables chain for the eBPF fast path. This module does no I/O.
//!
//! UDP datagrams on the fast path skip conntrack. To keep a flow's conntrack entry alive, the fast
//! path occasionally sends a copy of a datagram (a *sample*) through the network stack.
//!
//! If the entry has been deleted, a sample from the server would create a new entry with client and
//! server swapped. The chain prevents that by dropping the sample. See `enum role` in
//! `bpf/datagrams.h`.

use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::pods::netfilter::REPLY;

/// The eBPF fast path sets this priority on a packet to tell nftables: "drop this packet unless
/// conntrack classifies it as a reply". The value must match `bpf/datagrams.h`.
const ONLY_AS_REPLY_PRIORITY: u32 = 0x6272_0002;

/// Builds the chain that drops packets with `ONLY_AS_REPLY_PRIORITY` unless they are replies. It
/// runs just after the conntrack lookup. The kernel stores a new conntrack entry only when the
/// packet leaves the stack, so a dropped packet creates no entry.
pub fn chain() -> Chain {
    let rule = Rule::from([
        Field::Priority.is(&ONLY_AS_REPLY_PRIORITY.to_ne_bytes()),
        !Field::ConnectionDirection.is(&[REPLY]),
        Step::Drop,
    ]);
    Chain::filter("samples", Hook::Prerouting, -199, vec![rule])
}
