//! The differences that deploy/docs/network/data-paths.md#datapath-v2 lists. Nothing else may be tolerated here.

use crate::program::{CALLERS_PORT, Seen};
use crate::sequence::{CALLS_PER_ROUND, Call, Event, Sequence, Target, events};

/// What explains the only difference after this call.
pub fn find(
    sequence: &Sequence,
    round: usize,
    step: usize,
    v1: &Seen,
    v2: &Seen,
) -> Option<&'static str> {
    let unequal = Vec::from_iter(v1.iter().zip(v2).filter(|(entry, other)| entry != other));
    let [((what, text), (other_what, other))] = unequal[..] else {
        return None;
    };
    match *what {
        _ if v1.len() != v2.len() || what != other_what => None,
        CALLERS_PORT if text != "kept" => Some("no difference: V1 chose a port at random"),
        "getpeername"
            if other.ends_with(":server-port") && has_outlived_v2(sequence, round, step) =>
        {
            Some("listed: the peer after V2 was off")
        }
        _ => None,
    }
}

/// Under a rule that rejects new connections: whether only V2 has obeyed it for a SYN from a port that was used before.
/// With V1, conntrack may take that SYN for part of the earlier connection.
pub fn rejects_reused_port(
    sequence: &Sequence,
    round: usize,
    step: usize,
    v1: &Seen,
    v2: &Seen,
) -> bool {
    let bound_host = |(_, call): &(usize, Call)| match call {
        Call::OpenTcp(socket, _) if socket.is_bound => Some(socket.host),
        _ => None,
    };
    let host = bound_host(&sequence.rounds[round].calls[step]);
    let mut earlier = sequence.rounds[..round]
        .iter()
        .flat_map(|round| &round.calls);
    host.is_some()
        && earlier.any(|call| bound_host(call) == host)
        && matches!(v1[..], [("accepted by", _), ..])
        && matches!(&v2[..], [("client reads", error)] if error.contains("refused"))
}

/// Whether the call's socket connected to a cluster IP by TCP before V2 was switched off on its node.
fn has_outlived_v2(sequence: &Sequence, round: usize, step: usize) -> bool {
    let number = sequence.rounds[round].calls[step].0;
    let calls = sequence
        .rounds
        .iter()
        .flat_map(|round| &round.calls)
        .take(round * CALLS_PER_ROUND + step + 1);
    let opens = calls.enumerate().filter(|(_, (of, call))| {
        *of == number && matches!(call, Call::OpenTcp(..) | Call::OpenUdp(_))
    });
    let Some((opened_at, (_, Call::OpenTcp(socket, Target::ClusterIp)))) = opens.last() else {
        return false;
    };
    events(sequence.seed)[opened_at / CALLS_PER_ROUND + 1..=round]
        .contains(&Event::V2Off(socket.host.node()))
}
