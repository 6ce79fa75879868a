//! Decides whether a TCP connection to a Service has lost its backend and should be reset. This
//! module does no I/O.

use std::time::Duration;

use crate::kernel::tcp::TcpStatus;

/// How long to wait before resetting a connection whose backend has very likely terminated. The
/// socket must have been retransmitting without a reply for this long.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// How long to wait before resetting a connection whose backend may still be alive. The socket must
/// have been retransmitting without a reply for this long.
///
/// The wait is long because the signs can mislead. For example, a pod leaves the endpoints when its
/// label is removed, and a network fault may cause retransmissions at the same time.
const LONG_WAIT: Duration = Duration::from_secs(20);

/// The signs that a Service backend is gone.
#[derive(Clone, Copy, Debug)]
pub struct Evidence {
    /// True if the backend is no longer among its Service's endpoints. Endpoints that are unready
    /// or terminating still count as listed.
    pub is_unlisted: bool,
    /// True if the backend's pod has left this node, or the servers have released its address. This
    /// alone is not proof, because a virtual machine may have migrated to another node.
    pub has_left: bool,
}

/// Returns true if the connection should be reset because its backend is gone. `retrying_for` is
/// how long the socket has been retransmitting without a reply.
pub fn is_lost(evidence: Evidence, socket: TcpStatus, retrying_for: Duration) -> bool {
    match (evidence.is_unlisted, evidence.has_left) {
        // The backend is certainly gone, so reset the connection at once if the socket is
        // retransmitting. Otherwise, do not reset it if it has unread data or the peer has closed
        // it. That way, an application that only reads gets all its data and a normal end of
        // stream.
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
            let socket = TcpStatus {
                is_closed_by_peer,
                is_retrying: true,
                ..TcpStatus::default()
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
