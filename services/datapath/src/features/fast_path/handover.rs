//! Hands fast connections over to conntrack. Otherwise it would take whichever end speaks next for the client.

use std::collections::BTreeMap;
use std::path::Path;

use tracing::warn;

use super::adoption;
use super::flows::{self, now_seconds};
use super::layout::{CONNECTIONS, FlowKey, FlowValue, HANDOVERS, RECENT};
use crate::kernel::conntrack::{Conntrack, TCP, UDP};
use crate::model::error::{During, Error};

/// Runs `switch`, which takes the flows that `leaves` selects off the fast path.
pub fn around<T>(
    folder: &Path,
    leaves: impl Fn(&FlowKey, &FlowValue) -> bool,
    switch: impl FnOnce() -> T,
) -> T {
    // By key: whether it was copied. A pending flow may still become fast.
    let mut seen = BTreeMap::<FlowKey, bool>::new();
    let mut copy_new = || {
        let (mut new, now) = (Vec::new(), now_seconds());
        for (key, flow) in flows::all(folder, &leaves)? {
            let is_copied = seen.entry(key).or_default();
            if !*is_copied && needs_entry(&key, &flow, now) {
                *is_copied = true;
                new.push((key, flow));
            }
        }
        copy(&new)
    };
    // Before, so that no packet finds its connection unknown; afterwards, for those that began meanwhile.
    let early = copy_new();
    let switched = switch();
    let late = copy_new();
    log(early.and(late).and(flows::remove(folder, seen.into_keys())));
    switched
}

/// Those that the programs have asked for. It also adopts the candidates that they have named.
pub fn requested(folder: &Path) {
    let hand_over = || {
        let mut requests = HANDOVERS.open(folder)?;
        let maps = [CONNECTIONS.open(folder)?, RECENT.open(folder)?];
        let keys = Vec::from_iter(requests.keys().take(1 << 14));
        let find = |key: &FlowKey| Some((*key, maps.iter().find_map(|map| map.get(key))?));
        let fast = Vec::from_iter(
            keys.iter()
                .filter_map(find)
                .filter(|(_, flow)| flow.state == flows::FAST),
        );
        let copied = copy(&fast);
        flows::remove(folder, fast.iter().map(|(key, _)| *key))?;
        keys.iter().try_for_each(|key| requests.remove(key))?;
        copied.and(adoption::adopt(folder, &keys))
    };
    log(hand_over());
}

/// Conntrack has seen all of an unanswered connection, and its repeated SYN must stay a new one there.
fn needs_entry(key: &FlowKey, flow: &FlowValue, now: u32) -> bool {
    let protocol = key.request(flow).protocol;
    flow.is_fast_and_open(now) && (protocol == UDP || protocol == TCP && flow.progress != 0)
}

/// One failure does not stop the others.
fn copy(flows: &[(FlowKey, FlowValue)]) -> Result<(), Error> {
    if flows.is_empty() {
        return Ok(());
    }
    let (mut conntrack, now) = (Conntrack::open().during("open conntrack")?, now_seconds());
    let mut outcome = Ok(());
    for (key, flow) in flows
        .iter()
        .filter(|(key, flow)| needs_entry(key, flow, now))
    {
        outcome = outcome.and(conntrack.insert(key.request(flow), flow.expires_seconds - now));
    }
    outcome.during("add a conntrack entry")
}

fn log(outcome: Result<(), Error>) {
    if let Err(reason) = outcome {
        warn!(%reason, "cannot move connections between DataPath V2 and conntrack, so some may stall until their client sends a packet; load the \
            kernel module nf_conntrack_netlink, and check net.netfilter.nf_conntrack_max");
    }
}
