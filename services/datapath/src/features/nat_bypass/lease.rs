//! Turns the NAT bypass off a few seconds after the agent has died or frozen. Only a running agent
//! can notice new NAT rules that connections must not skip.
//!
//! A connection skips the NAT chains only while its IP family is in an nftables set whose elements
//! expire. Such an element is the *lease*. To renew it, the agent sends a datagram on the loopback
//! interface. A rule then refreshes the element and drops the datagram. So a renewal needs no
//! nftables transaction.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;

use socket2::SockRef;

use crate::kernel::nftables::{Field, Key, Rule, Set, SetKind, Step};

pub(super) const SET: &str = "agent_alive";
/// How long the bypass lasts after a renewal.
const LEASE_MS: u64 = 3_000;
/// The `SO_PRIORITY` value that identifies a renewal. Only a process with `CAP_NET_ADMIN` or
/// `CAP_NET_RAW` can set a priority above 6. A packet mark would not do, because many firewalls
/// overwrite the marks of outgoing packets.
const RENEWAL_PRIORITY: u32 = 0x6272_0001;

pub(super) fn set() -> Set {
    Set {
        name: SET.to_owned(),
        key: Key::Family,
        // Only one element per IP family is valid at a time. The size is larger, because expired
        // elements take up room until the kernel garbage-collects them.
        kind: SetKind::RecentFor {
            timeout_ms: LEASE_MS,
            size: 16,
        },
        elements: Arc::default(),
    }
}

/// Returns a rule condition that matches a packet if the lease for its IP family has not expired.
pub(super) fn is_valid() -> Step {
    Field::Family.is_in(SET)
}

/// Builds the rule that matches the agent's renewal datagram, renews the lease, and drops the
/// datagram. The dropped datagram creates no conntrack entry and never reaches the node's filter
/// rules.
///
/// Put this rule in a NAT chain of the output hook. Such a chain sees only the first packet of each
/// connection.
pub(super) fn renewal_rule() -> Rule {
    Rule::from([
        Field::Priority.is(&RENEWAL_PRIORITY.to_ne_bytes()),
        Field::OutputName.is_named("lo"),
        Step::Record(vec![Field::Family], SET.to_owned()),
        Step::Drop,
    ])
}

/// Sends the datagram that renews the lease of one IP family. The datagram is addressed to the
/// sending socket. So even if nftables fails to drop it, no other program receives it.
pub(super) fn send_renewal(is_ipv6: bool) -> io::Result<()> {
    let loopback = if is_ipv6 {
        IpAddr::from(Ipv6Addr::LOCALHOST)
    } else {
        IpAddr::from(Ipv4Addr::LOCALHOST)
    };
    let socket = UdpSocket::bind((loopback, 0))?;
    SockRef::from(&socket).set_priority(RENEWAL_PRIORITY)?;
    match socket.send_to(&[], socket.local_addr()?) {
        // `EPERM` is expected here, because the nftables rule that renews the lease drops the
        // datagram.
        Err(error) if error.kind() != io::ErrorKind::PermissionDenied => Err(error),
        _ => Ok(()),
    }
}
