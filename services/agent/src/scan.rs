//! Scans the node's network namespaces for addresses, and sends the result with session renewals.
//! The servers' leader compares the result with its allocations, to find conflicts and leaks.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use berth_proto::v1::{AddressScan, SeenAddress, SeenAddressKind as Kind};
use prost::Message;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::clock::boot_time_ms;
use crate::kernel::links::Links;
use crate::pods::Pods;
use crate::pods::drift::Drift;
use crate::pods::inventory::{self, Inventory};
use crate::pods::{namespaces, record};
use crate::session::Session;
use parking_lot::Mutex;

/// The pause between scans of the node's network namespaces.
const SCAN_EVERY: Duration = Duration::from_secs(1);
/// The minimum interval between sending scan results. A burst of ADDs causes many renewals, and
/// only a few of them need to carry a scan.
const SEND_EVERY_MS: u64 = 2_000;
/// The maximum age of a scan that is sent. An older one is withheld, because the leader treats
/// every scan as current.
const AGE_MAX_MS: u64 = 2_500;
/// The maximum size of a session renewal. The scan is shortened to fit, because the servers refuse
/// an oversized renewal, which would end the session.
const RENEWAL_BYTES_MAX: usize = 63 * 1024;
/// Before the first ADD for a CNI network, the agent scans the node for addresses and sends the
/// result to the leader. This is the longest that the ADD waits for that. It then continues anyway.
const FIRST_SCAN_TIMEOUT: Duration = Duration::from_secs(5);

/// Scans the node's network namespaces for addresses in the background. ADDs do not wait for a
/// scan, except for the first ADD in each CNI network.
pub struct Scanner {
    pods: &'static Pods,
    session: &'static Session,
    pub drift: Drift,
    inventory: Mutex<Inventory>,
    latest: Mutex<Latest>,
    /// The CNI networks whose first ADD since the agent started has already triggered a scan.
    networks: Mutex<BTreeSet<String>>,
    first_add: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Latest {
    scan: AddressScan,
    ended_ms: u64,
    send_at_ms: u64,
    /// True if a renewal was sent without the scan, because the scan was too old.
    is_missed: bool,
}

impl Scanner {
    pub fn new(pods: &'static Pods, session: &'static Session) -> Self {
        Self {
            pods,
            session,
            drift: Drift::default(),
            inventory: Mutex::default(),
            latest: Mutex::default(),
            networks: Mutex::default(),
            first_add: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the latest scan to send with a session renewal, or `None` if no scan is due.
    /// `other_bytes` is the size of the rest of the renewal. The scan is shortened if the total
    /// would be too large.
    pub fn for_renewal(&self, other_bytes: usize) -> Option<AddressScan> {
        let mut latest = self.latest.lock();
        let now_ms = boot_time_ms();
        latest.is_missed = now_ms > latest.ended_ms + AGE_MAX_MS;
        let is_due = now_ms >= latest.send_at_ms && !latest.is_missed;
        if !is_due && !latest.scan.is_urgent {
            return None;
        }
        latest.send_at_ms = now_ms + SEND_EVERY_MS;
        Some(shortened(
            latest.scan.clone(),
            RENEWAL_BYTES_MAX.saturating_sub(other_bytes),
        ))
    }

    /// Scans the node forever. Triggers an early session renewal when an address that Berth did not
    /// allocate appears or disappears.
    pub async fn run(&'static self, links: &'static Links) {
        loop {
            // If the scan panics, its result becomes too old to send, and the leader reports that
            // it cannot check this node.
            let has_news = spawn_blocking(move || {
                let has_news = self.scan(false);
                let links = links.addresses();
                has_news | self.drift.update(self.pods, links, &self.inventory.lock())
            });
            if has_news.await.unwrap_or(false) {
                self.session.renew_soon();
            }
            sleep(SCAN_EVERY).await;
        }
    }

    /// Scans the node before the first ADD in a CNI network, and reports any unknown addresses to
    /// the leader. Another IPAM plugin may have served this network until now. The leader must not
    /// assign addresses that the old plugin's pods still use.
    pub async fn before_add(&'static self, network: &str, deadline: Instant) {
        if self.networks.lock().contains(network) {
            return;
        }
        // Limit the wait, because on an overloaded node the scan can take longer than the ADD's
        // deadline. The scan then finishes in the background.
        let wait = FIRST_SCAN_TIMEOUT.min(deadline.duration_since(Instant::now()) / 3);
        let compared = tokio::spawn(self.compare_now(network.to_owned()));
        drop(timeout(wait, compared).await);
    }

    async fn compare_now(&'static self, network: String) {
        let _turn = self.first_add.lock().await;
        let is_known = self.networks.lock().contains(&network);
        if is_known || self.session.is_leader_unreachable() {
            return;
        }
        let has_foreign =
            spawn_blocking(move || self.unrecorded().is_some_and(|found| !found.is_empty()));
        if has_foreign.await.unwrap_or(false) {
            self.latest.lock().scan.is_urgent = true;
            self.session
                .renewed_by(Instant::now() + FIRST_SCAN_TIMEOUT)
                .await;
            self.latest.lock().scan.is_urgent = false;
        }
        self.networks.lock().insert(network);
    }

    /// Scans now, and returns the addresses in the node's containers that have no recorded
    /// allocation. Blocks the thread.
    ///
    /// Returns `None` if the result is inconclusive: no such address was found, but some namespaces
    /// could not be read.
    pub fn unrecorded(&self) -> Option<BTreeSet<IpAddr>> {
        self.scan(true);
        let latest = self.latest.lock();
        let found = latest
            .scan
            .addresses
            .iter()
            .filter(|seen| matches!(seen.kind(), Kind::Unspecified | Kind::Released));
        let found = BTreeSet::from_iter(record::addresses(found.map(|seen| &seen.address)));
        let is_sure = latest.scan.incomplete.is_empty() && namespaces::has_runtime();
        (is_sure || !found.is_empty()).then_some(found)
    }

    /// Checks whether the node is empty, which means that it has no running Berth sandbox. The
    /// result is sent with each call to the servers. If in doubt, the node counts as not empty.
    /// Blocks the thread.
    pub fn update_emptiness(&self) {
        let attachments = self.pods.attachments();
        let held = Vec::from_iter(attachments.iter().map(|(_, allocation)| allocation.clone()));
        let has_all = attachments.is_exhaustive() && attachments.records().len() == held.len();
        drop(attachments);
        let is_empty = held.iter().all(record::Allocation::is_gone)
            && (has_all || berth_datapath::pod_links().is_ok_and(|links| links.is_empty()));
        self.session.ledger.set_empty(is_empty);
    }

    /// Runs one scan, and returns true if the result should be sent to the leader soon. Blocks the
    /// thread.
    fn scan(&self, reads_all: bool) -> bool {
        let mut inventory = self.inventory.lock();
        self.update_emptiness();
        let records = inventory::records(&self.pods.attachments());
        let outcome = inventory.refresh(records.clone(), reads_all, boot_time_ms());
        let mut addresses = inventory.addresses();
        // Do not report an address as unknown if its ADD finished during the scan.
        let later = inventory::records(&self.pods.attachments());
        let added: Vec<String> = later
            .iter()
            .filter(|(inode, all)| records.get(inode) != Some(all))
            .flat_map(|(_, all)| all)
            .flat_map(|(.., allocation)| allocation)
            .flat_map(|allocation| &allocation.addresses)
            .map(IpAddr::to_string)
            .collect();
        addresses.retain(|seen| !is_foreign(&seen) || !added.contains(&seen.address));
        let mut latest = self.latest.lock();
        let has_news = !addresses.iter().filter(is_foreign).eq(latest
            .scan
            .addresses
            .iter()
            .filter(is_foreign));
        if has_news {
            latest.send_at_ms = 0;
        }
        latest.scan.addresses = addresses;
        latest.ended_ms = boot_time_ms();
        latest.scan.incomplete = outcome.err().map_or_else(String::new, |reason| {
            format!(
                "its berth-agent cannot read all network namespaces ({reason}); run it as root, and mount the node's /run into its container with \
                 mountPropagation HostToContainer"
            )
        });
        has_news | std::mem::take(&mut latest.is_missed)
    }
}

fn is_foreign(seen: &&SeenAddress) -> bool {
    seen.kind() == Kind::Unspecified
}

/// Shrinks a scan to at most `bytes_max`. It first drops the descriptions of what uses each
/// address, and then addresses from the end.
fn shortened(mut scan: AddressScan, bytes_max: usize) -> AddressScan {
    if scan.encoded_len() > bytes_max {
        scan.addresses.iter_mut().for_each(|seen| seen.user.clear());
    }
    while scan.encoded_len() > bytes_max && !scan.addresses.is_empty() {
        scan.addresses.truncate(scan.addresses.len() * 9 / 10);
        scan.incomplete =
            "it has more addresses than its berth-agent can report; run fewer pods there".into();
    }
    scan
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a scan never makes a renewal too large, and says so if it leaves addresses out. A full node's scan is complete (the control).
    #[test]
    fn a_scan_fits_into_its_renewal() {
        let one = SeenAddress {
            address: "fd00:10:244::1234".into(),
            sandbox: 1,
            kind: Kind::Assigned.into(),
            user: "p".repeat(200),
        };
        for (count, is_complete) in [(1_000, true), (5_000, false)] {
            let scan = AddressScan {
                addresses: vec![one.clone(); count],
                ..AddressScan::default()
            };
            let scan = shortened(scan, RENEWAL_BYTES_MAX);
            assert!(scan.encoded_len() <= RENEWAL_BYTES_MAX);
            assert_eq!(
                (scan.addresses.len() == count, scan.incomplete.is_empty()),
                (is_complete, is_complete)
            );
        }
    }
}
