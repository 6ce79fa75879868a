//! Decides when to give up our BGP session, so that another program on this host (a rival) can have
//! a session with the router. This module does no I/O. The caller passes in the current time.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::error::Error;

/// How long to pause our session, so that the router can connect to another program that listens on
/// the BGP port. After a session ends, BIRD connects within 5 s, and FRR sooner.
const ROUTER_DIALS_WITHIN: Duration = Duration::from_secs(10);

/// Another program on this host that may need a BGP session from the same local address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rival {
    /// The program has a BGP session with the router, or had one recently and may be restarting.
    Speaker,
    /// The program is connecting to the router's BGP port, but has not sent a BGP message.
    Connection,
    /// The program listens on the BGP port, possibly only for other routers. The number identifies
    /// its socket.
    Listener(u32),
}

/// Tracks when to pause our session for another program that listens on the BGP port.
///
/// The router may want to connect to that program, but will do so only while it has no session with
/// us. So we pause our session once for each such listener.
#[derive(Debug, Default)]
pub struct Precedence {
    tried_listener: Option<u32>,
    turn_ends_at: Option<Instant>,
}

impl Precedence {
    /// Returns `Ok` if our session may be opened or kept, and an error if it must give way to
    /// `rival`.
    ///
    /// `is_synced` is true if the router has received all our routes. Only then may we pause for a
    /// listener, because the router keeps those routes during the pause.
    pub fn check(
        &mut self,
        rival: Option<Rival>,
        local: IpAddr,
        is_synced: bool,
        now: Instant,
    ) -> Result<(), Error> {
        match rival {
            None => Ok(()),
            Some(Rival::Speaker) => {
                // Forget that we have already paused for a listener. If the router has a long
                // outage, the other speaker will need another pause to get its session back.
                *self = Self::default();
                Err(Error::OtherSpeaker(local))
            }
            Some(Rival::Connection) => Err(Error::OtherConnection(local)),
            Some(Rival::Listener(id)) => {
                if is_synced && self.tried_listener.replace(id) != Some(id) {
                    self.turn_ends_at = Some(now + ROUTER_DIALS_WITHIN);
                }
                if self.turn_ends_at.is_some_and(|at| now < at) {
                    return Err(Error::OtherListener);
                }
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a listener gets one turn, once the router has the routes. It gets another after its restart, or after it had the session.
    #[test]
    fn a_listener_gets_one_turn() {
        let mut precedence = Precedence::default();
        let start = Instant::now();
        for (time_s, rival, is_synced, may_connect) in [
            (0, Some(Rival::Listener(1)), false, true),
            (1, Some(Rival::Listener(1)), true, false),
            (9, Some(Rival::Listener(1)), false, false),
            (12, Some(Rival::Listener(1)), true, true),
            (13, Some(Rival::Listener(2)), true, false),
            (30, Some(Rival::Speaker), false, false),
            (200, Some(Rival::Listener(2)), true, false),
            (201, None, false, true),
        ] {
            let now = start + Duration::from_secs(time_s);
            let outcome = precedence.check(rival, [192, 0, 2, 11].into(), is_synced, now);
            assert_eq!(outcome.is_ok(), may_connect, "{time_s}");
        }
    }
}
