//! The differences that deploy/docs/datapath-v2.md lists. Nothing else may be tolerated here.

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
    let unequal = Vec::from_iter(v1.iter().zip(v2).filter(|(one, other)| one != other));
    let [((what, one), (other_what, other))] = unequal[..] else {
        return None;
    };
    let opens_tcp = matches!(sequence.rounds[round].calls[step].1, Call::OpenTcp(..));
    match *what {
        _ if v1.len() != v2.len() || what != other_what => None,
        CALLERS_PORT if one != "kept" => Some("no difference: V1 chose a port at random"),
        CALLERS_PORT if other == "61000 or above" && opens_tcp => {
            Some("listed: a shared source port")
        }
        "getpeername"
            if other.ends_with(":server-port") && has_outlived_v2(sequence, round, step) =>
        {
            Some("listed: the peer after V2 was off")
        }
        _ => None,
    }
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
