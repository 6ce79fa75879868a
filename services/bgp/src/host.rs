//! The interface through which the BGP speaker queries the host's network and reports its status.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::rival::Rival;
use crate::status::Status;

/// The services that the BGP speaker needs from the program that runs it. The default methods suit
/// a host with no other BGP speaker.
pub trait Host: Send + Sync + 'static {
    /// Returns this host's addresses to use as next hops on a session from the address `local`.
    /// Returns `None` if they are currently unknown.
    fn next_hops(&self, local: IpAddr) -> Option<Vec<IpAddr>>;

    /// Receives a peer's status whenever it changes. `None` means that the peer was removed.
    fn report(&self, peer: &str, status: Option<Status>);

    /// Returns the local address to connect from, for a peer that has no source address configured.
    /// Returns `None` if there is no route to the router.
    fn source(&self, router: IpAddr) -> Option<IpAddr>;

    /// Returns the SO_PRIORITY to set on the speaker's sockets. The host uses it to tell our
    /// packets from those of another BGP speaker.
    fn socket_priority(&self) -> Option<u32> {
        None
    }

    /// Checks whether another program on this host competes for the BGP session between `local` and
    /// `router`.
    ///
    /// This is called several times a second, so it must be cheap. A more expensive check is
    /// acceptable if `is_thorough` is true, which happens only before a new connection.
    fn rival(
        &self,
        _peer: &str,
        _local: IpAddr,
        _router: SocketAddr,
        _is_thorough: bool,
    ) -> Option<Rival> {
        None
    }

    /// Receives the names of the configured peers, so that the host can drop its state for any
    /// others.
    fn retain(&self, _peers: &BTreeSet<String>) {}
}
