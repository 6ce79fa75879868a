//! Detects drift: pods whose network namespace has different addresses from those allocated to
//! them. Drift is reported with each session renewal, and shown by `berthctl check`. The agent does
//! not repair it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::Owner;
use berth_proto::v1::{AddressDifference, AttachmentKey};
use prost::Message;

use crate::clock::boot_time_ms;
use crate::pods::Pods;
use crate::pods::attachments::Attachments;
use crate::pods::inventory::Inventory;
use crate::pods::record::{Allocation, Key};
use crate::pods::sandbox::InterfaceAddresses;
use parking_lot::Mutex;

/// How long a pod's actual addresses must differ from its allocated ones before that is reported.
/// The delay hides harmless cases, such as a plugin that removes an address just before its DEL. It
/// is also long enough for every namespace to be read again.
const LASTS_MS: u64 = 17_000;
/// How long another main plugin may take to configure an allocated address, before the address is
/// reported as missing.
const SET_UP_WITHIN_MS: u64 = 300_000;
/// The maximum size of the list of mismatched addresses in one session renewal.
///
/// The list must have room for every pod on a full node. Some runtimes take over their pods'
/// addresses, so all of those pods look mismatched. Only the servers can filter them out.
const REPORT_BYTES_MAX: usize = 20 * 1024;
/// The maximum number of unexpected addresses that are reported for one interface.
const OTHERS_MAX: usize = 4;

#[derive(Debug, Default)]
pub struct Drift(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    lasting: Vec<Difference>,
    /// For each attachment whose addresses currently differ from its allocation, the time (in ms
    /// since boot) at which we start to report that.
    due_ms: BTreeMap<Key, u64>,
}

/// A mismatch between the addresses allocated to a sandbox and those configured in it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Difference {
    key: Key,
    /// The generation of the allocation that was compared.
    generation: u64,
    /// The allocated addresses that are not on any interface in the pod's namespace.
    missing: Vec<IpAddr>,
    /// The addresses on the pod's interface that were not allocated to it.
    others: Vec<IpAddr>,
}

impl Difference {
    /// Compares an allocation with the addresses found in its namespace, and returns `None` if they
    /// match. `given` has the addresses allocated to all sandboxes on the node.
    fn compare(
        key: &Key,
        allocation: &Allocation,
        standing: &InterfaceAddresses,
        given: &BTreeSet<IpAddr>,
    ) -> Option<Self> {
        let own = &allocation.addresses;
        let is_present = |address: &IpAddr| standing.iter().any(|(_, found)| found == address);
        let missing = own.iter().filter(|address| !is_present(address));
        // Ignore an extra IPv6 address unless it is allocated to another sandbox, because hosts
        // generate IPv6 addresses for themselves.
        let is_other = |address: &IpAddr| {
            !own.contains(address) && (address.is_ipv4() || given.contains(address))
        };
        let on_it = standing
            .iter()
            .filter(|(interface, _)| *interface == key.interface);
        let others = on_it.map(|(_, address)| *address).filter(is_other);
        let difference = Self {
            key: key.clone(),
            generation: allocation.generation,
            missing: missing.copied().collect(),
            others: others.take(OTHERS_MAX).collect(),
        };
        let is_different = !difference.missing.is_empty() || !difference.others.is_empty();
        is_different.then_some(difference)
    }

    /// Returns how long this mismatch must last before it is reported. Returns `None` if the
    /// mismatch is normal, because the pod has no kernel interface with that name. An example is a
    /// device that DPDK drives.
    fn report_delay_ms(&self, was_set_up: bool, links: &[String]) -> Option<u64> {
        if was_set_up || !self.others.is_empty() {
            return Some(LASTS_MS);
        }
        links
            .contains(&self.key.interface)
            .then_some(SET_UP_WITHIN_MS)
    }

    fn has_current_allocation(&self, attachments: &Attachments) -> bool {
        let held = attachments.get(&self.key);
        held.is_some_and(|held| held.generation == self.generation)
    }
}

impl From<&Difference> for AddressDifference {
    fn from(difference: &Difference) -> Self {
        let texts = |addresses: &[IpAddr]| addresses.iter().map(ToString::to_string).collect();
        Self {
            attachment: Some(AttachmentKey::from(&difference.key)),
            generation: difference.generation,
            missing: texts(&difference.missing),
            others: texts(&difference.others),
            pod: None,
        }
    }
}

impl State {
    /// Replaces the current differences with `found`, which pairs each with its reporting delay.
    /// Returns true if the set of differences to report has changed.
    fn replace(&mut self, found: Vec<(Difference, u64)>, now_ms: u64) -> bool {
        let before = std::mem::take(&mut self.due_ms);
        let mut lasting = Vec::new();
        for (difference, delay_ms) in found {
            let earlier_ms = before.get(&difference.key).copied().unwrap_or(u64::MAX);
            let due_ms = earlier_ms.min(now_ms + delay_ms);
            self.due_ms.insert(difference.key.clone(), due_ms);
            if now_ms >= due_ms {
                lasting.push(difference);
            }
        }
        // Sort by importance, because the report may not have room for all differences. Differences
        // with missing addresses come first, and among those the most recent.
        lasting.sort_by_key(|difference| {
            (
                difference.missing.is_empty(),
                Reverse(self.due_ms.get(&difference.key)),
            )
        });
        std::mem::replace(&mut self.lasting, lasting) != self.lasting
    }
}

impl Drift {
    /// Compares the allocations with the latest scan of the namespaces, and returns true if the
    /// differences to report have changed. `links` has the addresses of the interfaces that Berth
    /// created.
    pub fn update(
        &self,
        pods: &Pods,
        links: BTreeMap<Owner, Vec<IpAddr>>,
        inventory: &Inventory,
    ) -> bool {
        let mut held = pods.attachments().with_sandbox();
        // Skip attachments whose ADD is still running, because their addresses cannot be configured
        // yet.
        held.retain(|(key, _)| !pods.in_flight.has(key));
        let given = BTreeSet::from_iter(
            held.iter()
                .flat_map(|(_, allocation)| &allocation.addresses)
                .copied(),
        );
        let mut found = Vec::new();
        for (key, mut allocation) in held {
            let Some(contents) = allocation
                .sandbox
                .as_ref()
                .and_then(|at| inventory.contents(at))
            else {
                continue;
            };
            if let Some(addresses) = links.get(&key.owner()) {
                // Expect only the addresses that Berth configured on the interface. The allocation
                // may have more, because the interface may use only one of its IP families.
                allocation.addresses.clone_from(addresses);
                allocation.was_set_up = true;
            }
            let difference = Difference::compare(&key, &allocation, &contents.standing, &given);
            if !allocation.was_set_up && difference.iter().all(|it| it.missing.is_empty()) {
                pods.update(|attachments| attachments.note_set_up(&key, allocation.generation));
            }
            if let Some(difference) = difference
                && let Some(patience_ms) =
                    difference.report_delay_ms(allocation.was_set_up, &contents.wiring.names)
            {
                found.push((difference, patience_ms));
            }
        }
        self.0.lock().replace(found, boot_time_ms())
    }

    /// Returns the differences to report to the servers, for allocations that still exist, up to
    /// the size limit.
    pub fn for_renewal(&self, attachments: &Attachments) -> Vec<AddressDifference> {
        let seen = self.0.lock();
        let held = seen
            .lasting
            .iter()
            .filter(|difference| difference.has_current_allocation(attachments));
        let mut bytes = 0;
        let fits = |difference: &AddressDifference| {
            bytes += difference.encoded_len();
            bytes <= REPORT_BYTES_MAX
        };
        held.map(AddressDifference::from).take_while(fits).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{Difference, Drift, LASTS_MS, SET_UP_WITHIN_MS};
    use crate::pods::attachments::Attachments;
    use crate::pods::record::{Allocation, Key};
    use crate::pods::sandbox::InterfaceAddresses;

    fn held(container: &str, addresses: &[&str]) -> (Key, Allocation) {
        let key = Key {
            cluster: "default".into(),
            network: "pods".into(),
            container_id: container.into(),
            interface: "eth0".into(),
        };
        let allocation = Allocation {
            generation: 7,
            addresses: all(addresses),
            ..Allocation::default()
        };
        (key, allocation)
    }

    fn compare(
        held: &[(Key, Allocation)],
        standing: &[Option<InterfaceAddresses>],
    ) -> Vec<Difference> {
        let given = held
            .iter()
            .flat_map(|(_, one)| one.addresses.clone())
            .collect();
        let pairs = held.iter().zip(standing);
        pairs
            .filter_map(|((key, one), standing)| {
                Difference::compare(key, one, standing.as_ref()?, &given)
            })
            .collect()
    }

    fn all(texts: &[&str]) -> Vec<IpAddr> {
        let parsed = texts.iter().map(|text| text.parse::<IpAddr>());
        parsed.map(|parsed| parsed.expect("an address")).collect()
    }

    fn standing(found: &[(&str, &str)]) -> Option<InterfaceAddresses> {
        let one = |(interface, text): &(&str, &str)| {
            let address = all(&[*text]).remove(0);
            ((*interface).to_owned(), address)
        };
        Some(found.iter().map(one).collect())
    }

    /// Promise: what was given and does not stand anywhere is a difference, and so is what stands on the interface and was not given to it. Other
    /// interfaces, the loopback and what an IPv6 host makes for itself are not; a sandbox that is gone is none either.
    #[test]
    fn only_what_differs_is_seen() {
        let held = [
            held("right", &["198.51.100.7", "fd00::7"]),
            held("bare", &["198.51.100.8"]),
            held("another", &["198.51.100.9"]),
            held("both", &["fd00::10"]),
            held("gone", &["198.51.100.11"]),
        ];
        let right = [
            ("lo", "127.0.0.1"),
            ("eth0", "198.51.100.7"),
            ("eth0", "fd00::7"),
            ("eth0", "fe80::7"),
            ("eth0", "fd00::a:b:c:d"),
            ("net1", "10.0.0.7"),
        ];
        let seen = [
            standing(&right),
            standing(&[("lo", "127.0.0.1")]),
            standing(&[("eth0", "198.51.100.99")]),
            standing(&[("eth0", "fd00::10"), ("eth0", "fd00::7")]),
            None,
        ];
        let found = compare(&held, &seen);
        let said = |one: &Difference| {
            let container = one.key.container_id.clone();
            (container, one.missing.clone(), one.others.clone())
        };
        let said: Vec<_> = found.iter().map(said).collect();
        let expected = [
            ("bare", all(&["198.51.100.8"]), all(&[])),
            ("another", all(&["198.51.100.9"]), all(&["198.51.100.99"])),
            ("both", all(&[]), all(&["fd00::7"])),
        ];
        let expected = expected.map(|(container, missing, others)| {
            let container = container.to_owned();
            (container, missing, others)
        });
        assert_eq!(said, expected);
    }

    /// Promise: an address without a kernel interface is healthy. One that was there, or whose interface lacks it, is not (the controls).
    #[test]
    fn an_address_may_never_reach_the_kernel() {
        let found = compare(&[held("a", &["198.51.100.7"])], &[standing(&[])]).remove(0);
        assert_eq!(found.report_delay_ms(false, &["lo".into()]), None);
        assert_eq!(found.report_delay_ms(true, &["lo".into()]), Some(LASTS_MS));
        assert_eq!(
            found.report_delay_ms(false, &["eth0".into()]),
            Some(SET_UP_WITHIN_MS)
        );
    }

    /// Promise: the servers hear of no difference whose bind is over.
    #[test]
    fn what_has_ended_is_not_said() {
        let drift = Drift::default();
        let (key, allocation) = held("a", &["198.51.100.7"]);
        drift.0.lock().lasting = compare(&[(key.clone(), allocation.clone())], &[standing(&[])]);
        let mut attachments = Attachments::default();
        attachments.insert(key.clone(), allocation.clone());
        let told = drift.for_renewal(&attachments);
        assert_eq!(told.len(), 1);
        assert_eq!(
            (told[0].generation, &*told[0].missing[0]),
            (7, "198.51.100.7")
        );
        let later = Allocation {
            generation: 8,
            ..allocation
        };
        attachments.insert(key, later);
        assert_eq!(drift.for_renewal(&attachments), []);
    }
}
