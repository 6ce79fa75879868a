//! Scans the node for addresses, and tells the leader with the renewals: the agent's part of the audit.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use berth_proto::v1::{AddressScan, SeenAddress, SeenAddressKind as Kind};
use prost::Message;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::clock::boot_time_ms;
use crate::kernel::links::Links;
use crate::mutex::Mutex;
use crate::pods::Pods;
use crate::pods::drift::Drift;
use crate::pods::inventory::{self, Inventory};
use crate::pods::{namespaces, record};
use crate::session::Session;

const SCAN_EVERY: Duration = Duration::from_secs(1);
/// A burst of ADDs brings many renewals, and few of them need a scan.
const SEND_EVERY_MS: u64 = 2_000;
/// The leader takes a scan for the present, so one that is older stays here.
const AGE_MAX_MS: u64 = 2_500;
/// Older servers refuse a renewal of more than 64 KiB, and the session would end.
const RENEWAL_BYTES_MAX: usize = 63 * 1024;
/// After that, a network's first ADD goes on without the comparison.
const COMPARED_WITHIN: Duration = Duration::from_secs(5);

/// Renewals and ordinary ADDs never wait for a scan.
pub struct Scanner {
    pods: &'static Pods,
    session: &'static Session,
    pub drift: Drift,
    inventory: Mutex<Inventory>,
    latest: Mutex<Latest>,
    /// Those that have had an ADD in this run.
    networks: Mutex<BTreeSet<String>>,
    first_add: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Latest {
    scan: AddressScan,
    ended_ms: u64,
    send_at_ms: u64,
    /// A renewal went without it, because it was too old.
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

    /// For a renewal that has so many bytes without it.
    pub fn for_renewal(&self, other_bytes: usize) -> Option<AddressScan> {
        let (mut latest, now_ms) = (self.latest.lock(), boot_time_ms());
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

    /// Scans for ever, and renews the session early when a foreign address comes or goes.
    pub async fn run(&'static self, links: &'static Links) {
        loop {
            // After a panic the scan gets old, and the leader says that it cannot compare this node.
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

    /// Before a network's first ADD: another IPAM may have served it until just now, so the leader must know what is here.
    pub async fn before_add(&'static self, network: &str, deadline: Instant) {
        if self.networks.lock().contains(network) {
            return;
        }
        // On an overloaded node the scan itself can take longer than the ADD has. It then ends in the background.
        let patience = COMPARED_WITHIN.min(deadline.duration_since(Instant::now()) / 3);
        let compared = tokio::spawn(self.compare_now(network.to_owned()));
        drop(timeout(patience, compared).await);
    }

    async fn compare_now(&'static self, network: String) {
        let _turn = self.first_add.lock().await;
        let is_known = self.networks.lock().contains(&network);
        if is_known || self.session.is_alone() {
            return;
        }
        let has_foreign =
            spawn_blocking(move || self.unrecorded().is_some_and(|found| !found.is_empty()));
        if has_foreign.await.unwrap_or(false) {
            self.latest.lock().scan.is_urgent = true;
            self.session
                .renewed_by(Instant::now() + COMPARED_WITHIN)
                .await;
            self.latest.lock().scan.is_urgent = false;
        }
        self.networks.lock().insert(network);
    }

    /// The addresses in the node's containers that the agent has no allocation for, read now; none = it cannot tell. Blocks.
    pub fn unrecorded(&self) -> Option<BTreeSet<IpAddr>> {
        self.scan(true);
        let latest = self.latest.lock();
        let found = latest
            .scan
            .addresses
            .iter()
            .filter(|one| matches!(one.kind(), Kind::Unspecified | Kind::Released));
        let found = BTreeSet::from_iter(record::addresses(found.map(|one| &one.address)));
        let is_sure = latest.scan.incomplete.is_empty() && namespaces::has_runtime();
        (is_sure || !found.is_empty()).then_some(found)
    }

    /// Finds out, for the next calls, whether any of Berth's sandboxes lives here. In doubt one does. Blocks.
    pub fn update_emptiness(&self) {
        let attachments = self.pods.attachments();
        let held = Vec::from_iter(attachments.iter().map(|(_, one)| one.clone()));
        let has_all = attachments.is_exhaustive() && attachments.records().len() == held.len();
        drop(attachments);
        let is_empty = held.iter().all(record::Allocation::is_gone)
            && (has_all || berth_datapath::pod_links().is_ok_and(|links| links.is_empty()));
        self.session.ledger.set_empty(is_empty);
    }

    /// Whether the leader should hear of it soon. Blocks.
    fn scan(&self, reads_all: bool) -> bool {
        let mut inventory = self.inventory.lock();
        self.update_emptiness();
        let records = inventory::records(&self.pods.attachments());
        let outcome = inventory.refresh(records.clone(), reads_all, boot_time_ms());
        let mut addresses = inventory.addresses();
        // An ADD that was answered meanwhile has not made a foreign address.
        let later = inventory::records(&self.pods.attachments());
        let added = later
            .iter()
            .filter(|(inode, all)| records.get(inode) != Some(all))
            .flat_map(|(_, all)| all);
        let added: Vec<String> = added
            .flat_map(|(.., allocation)| allocation)
            .flat_map(|one| &one.addresses)
            .map(IpAddr::to_string)
            .collect();
        addresses.retain(|one| !is_foreign(&one) || !added.contains(&one.address));
        let mut latest = self.latest.lock();
        let has_news = !addresses.iter().filter(is_foreign).eq(latest
            .scan
            .addresses
            .iter()
            .filter(is_foreign));
        if has_news {
            latest.send_at_ms = 0;
        }
        (latest.scan.addresses, latest.ended_ms) = (addresses, boot_time_ms());
        latest.scan.incomplete = outcome.err().map_or_else(String::new, |reason| {
            format!(
                "its berth-agent cannot read all network namespaces ({reason}); run it as root, and mount the node's /run into its container with \
                 mountPropagation HostToContainer"
            )
        });
        has_news | std::mem::take(&mut latest.is_missed)
    }
}

fn is_foreign(one: &&SeenAddress) -> bool {
    one.kind() == Kind::Unspecified
}

/// Gives up the users' names first, then the last addresses.
fn shortened(mut scan: AddressScan, bytes_max: usize) -> AddressScan {
    if scan.encoded_len() > bytes_max {
        scan.addresses.iter_mut().for_each(|one| one.user.clear());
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
