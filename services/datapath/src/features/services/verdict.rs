//! Whether a translated TCP connection has lost its backend. Pure.

use std::time::Duration;

use crate::kernel::tcp::Progress;

/// For a backend that has very likely ended.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// For one that may only have lost its label, on a network with a fault.
const LONG_WAIT: Duration = Duration::from_secs(20);

/// What the node knows about a backend.
#[derive(Clone, Copy, Debug)]
pub struct Evidence {
    /// Its Service's endpoints lack it. Unready and terminating ones are listed.
    pub is_unlisted: bool,
    /// Its pod has left this node, or the ledger has released its address. A virtual machine may live on elsewhere.
    pub has_left: bool,
}

/// `retrying_for`: how long the socket has repeated something without an answer.
pub fn is_lost(evidence: Evidence, socket: Progress, retrying_for: Duration) -> bool {
    match (evidence.is_unlisted, evidence.has_left) {
        // A program that only reads gets its data, and the end of the stream, without an error.
        (true, true) => socket.is_retrying || !socket.is_closed_by_peer && !socket.has_unread_data,
        (false, false) => false,
        _ if socket.is_closed_by_peer => retrying_for >= SHORT_WAIT,
        _ => retrying_for >= LONG_WAIT,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a listed backend keeps its connections through any outage, and one that may live keeps them through a short one.
    #[test]
    fn doubt_delays_the_reset() {
        let first_second = |is_unlisted, has_left, is_closed_by_peer| {
            let evidence = Evidence {
                is_unlisted,
                has_left,
            };
            let socket = Progress {
                is_closed_by_peer,
                is_retrying: true,
                ..Progress::default()
            };
            (0..900).find(|seconds| is_lost(evidence, socket, Duration::from_secs(*seconds)))
        };
        assert_eq!(first_second(false, false, true), None);
        assert_eq!(first_second(true, false, false), Some(20));
        assert_eq!(first_second(false, true, false), Some(20));
        assert_eq!(first_second(true, false, true), Some(1));
        assert_eq!(first_second(true, true, false), Some(0));
    }
}
