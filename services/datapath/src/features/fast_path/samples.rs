//! Builds an nftables chain for the eBPF fast path. This module does no I/O.
//!
//! UDP datagrams on the fast path skip conntrack, so an occasional copy (a *sample*) is sent
//! through the network stack to keep the flow's conntrack entry alive. If that entry has been
//! deleted, a sample from the server must not create a new one, which would have the wrong
//! direction. The chain drops such samples. See `enum role` in `bpf/datagrams.h`.

use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::pods::netfilter::REPLY;

/// The packet priority that the eBPF fast path sets on a packet which must be dropped unless
/// conntrack classifies it as a reply. The value must match `bpf/datagrams.h`.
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
