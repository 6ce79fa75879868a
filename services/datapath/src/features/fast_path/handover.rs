//! Moves connections from the eBPF fast path to the kernel's conntrack permanently, by creating
//! conntrack entries for them. Without an entry, conntrack would treat whichever end sends the next
//! packet as the client.

use std::collections::BTreeMap;
use std::path::Path;

use tracing::warn;

use super::adoption;
use super::flows::{self, FAST, now_seconds};
use super::layout::{FlowKey, FlowValue, HANDOVERS};
use super::tracking::Entries;
use crate::Error;
use crate::kernel::conntrack::TCP;

/// Runs `switch`, which takes some flows off the fast path, and hands those flows over to
/// conntrack. `is_leaving` selects the flows.
///
/// Conntrack entries are created both before and after the switch. Finally, the flows are deleted
/// from the eBPF maps.
pub fn around<T>(
    folder: &Path,
    is_leaving: impl Fn(&FlowKey, &FlowValue) -> bool,
    switch: impl FnOnce() -> T,
) -> T {
    // Records for each selected flow whether it has been copied to conntrack. A flow may need no
    // copy in the first pass, but reach the fast path before the second pass.
    let mut seen = BTreeMap::<FlowKey, bool>::new();
    let mut copy_new = || {
        let mut entries = Entries::open(folder)?;
        let mut outcome = Ok(());
        for (key, flow) in flows::all(folder, &is_leaving)? {
            let is_copied = seen.entry(key).or_default();
            if !*is_copied && needs_entry(&key, &flow) {
                *is_copied = true;
                outcome = outcome.and(copy(&mut entries, &key));
            }
        }
        outcome
    };
    // Copy flows before the switch, so that no packet reaches conntrack without an entry. Copy
    // again afterwards to catch flows that started in between.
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

/// Processes the requests that the eBPF programs have queued in the map `handovers`. Each request
/// names a connection:
/// - A connection on the fast path is handed over to conntrack.
/// - A connection that is ready to join the fast path is moved there.
///
/// A failed request does not stop the others.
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
            Some(flow) if flow.has_passed_both_ways() => {
                adoption::adopt(folder, &mut entries, key, &flow)
            }
            _ => Ok(()),
        };
        outcome = outcome.and(served).and(requests.remove(key));
    }
    outcome
}

/// Returns true if a flow needs a new conntrack entry when it leaves the fast path.
///
/// A TCP connection that has had no reply needs none. Conntrack has already seen all of its
/// packets, and must still treat a retransmitted SYN as a new connection.
fn needs_entry(key: &FlowKey, flow: &FlowValue) -> bool {
    key.request(flow).protocol == TCP && flow.is_fast_and_open(now_seconds()) && flow.progress != 0
}

/// Creates a conntrack entry for a flow, with the same remaining lifetime as the flow. The flow is
/// read from the eBPF map again, because it may have ended since it was listed.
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
