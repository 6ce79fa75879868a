//! Hands fast connections over to conntrack for good. Without an entry it would take whichever end speaks next for the client.

use std::collections::BTreeMap;
use std::path::Path;

use tracing::warn;

use super::adoption;
use super::flows::{self, FAST, now_seconds};
use super::layout::{FlowKey, FlowValue, HANDOVERS};
use super::tracking::Entries;
use crate::Error;
use crate::kernel::conntrack::{TCP, UDP};

/// Runs `switch`, which takes the flows that `leaves` selects off the fast path.
pub fn around<T>(
    folder: &Path,
    leaves: impl Fn(&FlowKey, &FlowValue) -> bool,
    switch: impl FnOnce() -> T,
) -> T {
    // By key: whether it was copied. A pending flow may still become fast.
    let mut seen = BTreeMap::<FlowKey, bool>::new();
    let mut copy_new = || {
        let mut entries = Entries::open(folder)?;
        let mut outcome = Ok(());
        for (key, flow) in flows::all(folder, &leaves)? {
            let is_copied = seen.entry(key).or_default();
            if !*is_copied && needs_entry(&key, &flow) {
                *is_copied = true;
                outcome = outcome.and(copy(&mut entries, &key));
            }
        }
        outcome
    };
    // Before, so that no packet finds its connection unknown; afterwards, for those that began meanwhile.
    let early = copy_new();
    let switched = switch();
    let late = copy_new();
    let removed = Entries::open(folder)
        .and_then(|mut entries| seen.keys().try_for_each(|key| entries.forget(key)));
    if let Err(reason) = early.and(late).and(removed) {
        warn!(%reason, "cannot move connections from DataPath V2 to conntrack, so some may stall until their client sends a packet; load the \
            kernel module nf_conntrack_netlink, and check net.netfilter.nf_conntrack_max");
    }
    switched
}

/// Hands over the connections that the programs have named, and adopts the candidates among them. One failure does not stop the others.
pub fn serve_handovers(bpf_dir: &Path) -> Result<(), Error> {
    let folder = &super::folder(bpf_dir);
    let mut requests = HANDOVERS.open(folder)?;
    let keys = Vec::from_iter(requests.keys().take(1 << 14));
    if keys.is_empty() {
        return Ok(());
    }
    let mut entries = Entries::open(folder)?;
    let mut outcome = Ok(());
    for key in &keys {
        let served = match entries.flow(key) {
            Some(flow) if flow.state == FAST => copy(&mut entries, key).and(entries.forget(key)),
            Some(flow) if flow.has_passed() => adoption::adopt(folder, &mut entries, key, &flow),
            _ => Ok(()),
        };
        outcome = outcome.and(served).and(requests.remove(key));
    }
    outcome
}

/// Conntrack has seen all of an unanswered connection, and its repeated SYN must stay a new one there.
fn needs_entry(key: &FlowKey, flow: &FlowValue) -> bool {
    let protocol = key.request(flow).protocol;
    flow.is_fast_and_open(now_seconds())
        && (protocol == UDP || protocol == TCP && flow.progress != 0)
}

/// Gives the flow an entry that lasts as long as the flow would have. It is read again, because it may have ended since it was listed.
fn copy(entries: &mut Entries, key: &FlowKey) -> Result<(), Error> {
    match entries.flow(key).filter(|flow| needs_entry(key, flow)) {
        Some(flow) => entries.track(
            key,
            &flow,
            flow.expires_seconds.saturating_sub(now_seconds()),
        ),
        None => Ok(()),
    }
}
