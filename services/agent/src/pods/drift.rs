//! Drift: pods whose namespaces have other addresses than they were given. Each renewal reports it, and `berthctl check`
//! shows it. The agent repairs nothing.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use berth_proto::v1::{AddressDifference, AttachmentKey};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::agent::Agent;
use crate::clock::boot_time_ms;
use crate::pods::attachments::Attachments;
use crate::pods::record::{Allocation, Key};
use crate::pods::sandbox::{Sandbox, Standing, standing_in};
use crate::session::state::{Right, State};

const LOOK_EVERY: Duration = Duration::from_secs(300);
/// While there is a difference: perhaps somebody mends it.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// What a plugin is about to set up, or has just taken away before its DEL, is no difference.
const LASTS_FOR: Duration = Duration::from_secs(10);
/// What the servers are told; see sessions.proto. With so many, something is wrong with all of them.
const DIFFERENCES_MAX: usize = 20;
/// Of one interface.
const OTHERS_MAX: usize = 4;

/// What was seen last.
#[derive(Debug, Default)]
pub struct Drift(Mutex<Vec<Difference>>);

/// A sandbox in which other addresses stand than it was given.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Difference {
    key: Key,
    /// Of the bind that is meant.
    generation: u64,
    /// Given, and nowhere in its namespace.
    missing: Vec<IpAddr>,
    /// On its interface, and not given to it.
    others: Vec<IpAddr>,
}

/// Looks once the session is open, and then every few minutes, for ever.
pub async fn run(agent: Arc<Agent>) {
    let mut session = agent.session.state.subscribe();
    loop {
        let is_open = |session: &State| matches!(session.right(boot_time_ms()), Right::Session(_));
        // The sender lives as long as the agent, so the wait cannot fail.
        let _ = session.wait_for(is_open).await;
        let seen = lasting(&agent).await;
        let pause = if seen.is_empty() {
            LOOK_EVERY
        } else {
            LOOK_AGAIN
        };
        *agent.pods.drift.seen() = seen;
        sleep(pause).await;
    }
}

/// What two looks agree on.
async fn lasting(agent: &Arc<Agent>) -> Vec<Difference> {
    let first = look(agent).await;
    if first.is_empty() {
        return first;
    }
    sleep(LASTS_FOR).await;
    let mut second = look(agent).await;
    second.retain(|one| first.contains(one));
    // A pod without its address comes first.
    second.sort_by_key(|one| one.missing.is_empty());
    second.truncate(DIFFERENCES_MAX);
    second
}

async fn look(agent: &Arc<Agent>) -> Vec<Difference> {
    let agent = Arc::clone(agent);
    let looked = spawn_blocking(move || {
        let mut held = agent.pods.attachments().with_sandbox();
        // Its plugin waits for the answer still.
        held.retain(|(key, _)| !agent.pods.in_flight.has(key));
        // A link may have only one family of them.
        let mut links = agent.kernel.links.addresses();
        for (key, one) in &mut held {
            if let Some(addresses) = links.remove(&crate::kernel::links::owner(key)) {
                one.addresses = addresses;
            }
        }
        let sandboxes = held.iter().filter_map(|(_, one)| one.sandbox.clone());
        let sandboxes: Vec<Sandbox> = sandboxes.collect();
        compare(&held, &standing_in(&sandboxes))
    });
    // A panic has seen nothing.
    looked.await.unwrap_or_default()
}

/// `standing`: in the network namespace of each of `held`, in their order.
fn compare(held: &[(Key, Allocation)], standing: &[Option<Standing>]) -> Vec<Difference> {
    let given = held.iter().flat_map(|(_, one)| &one.addresses);
    let given: BTreeSet<IpAddr> = given.copied().collect();
    let pairs = held.iter().zip(standing);
    pairs
        .filter_map(|((key, allocation), standing)| {
            Difference::of(key, allocation, standing.as_ref()?, &given)
        })
        .collect()
}

// === impl Difference ===

impl Difference {
    /// None = all is as it was given. `given`: to any sandbox of the node.
    fn of(
        key: &Key,
        allocation: &Allocation,
        standing: &Standing,
        given: &BTreeSet<IpAddr>,
    ) -> Option<Self> {
        let own = &allocation.addresses;
        let stands = |address: &IpAddr| standing.iter().any(|(_, found)| found == address);
        let missing = own.iter().filter(|address| !stands(address));
        // Hosts make IPv6 addresses for themselves.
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
        let is_one = !difference.missing.is_empty() || !difference.others.is_empty();
        is_one.then_some(difference)
    }

    fn is_of_held(&self, attachments: &Attachments) -> bool {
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

// === impl Drift ===

impl Drift {
    /// Those of what the node still holds, for the servers.
    pub fn of_held(&self, attachments: &Attachments) -> Vec<AddressDifference> {
        let seen = self.seen();
        let held = seen.iter().filter(|one| one.is_of_held(attachments));
        held.map(AddressDifference::from).collect()
    }

    fn seen(&self) -> MutexGuard<'_, Vec<Difference>> {
        // It is replaced as a whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{Difference, Drift, compare};
    use crate::pods::attachments::Attachments;
    use crate::pods::record::{Allocation, Key};
    use crate::pods::sandbox::Standing;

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

    fn all(texts: &[&str]) -> Vec<IpAddr> {
        let parsed = texts.iter().map(|text| text.parse::<IpAddr>());
        parsed.map(|parsed| parsed.expect("an address")).collect()
    }

    fn standing(found: &[(&str, &str)]) -> Option<Standing> {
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

    /// Promise: the servers hear of no difference whose bind is over.
    #[test]
    fn what_has_ended_is_not_said() {
        let drift = Drift::default();
        let (key, allocation) = held("a", &["198.51.100.7"]);
        *drift.seen() = compare(&[(key.clone(), allocation.clone())], &[standing(&[])]);
        let mut attachments = Attachments::default();
        attachments.insert(key.clone(), allocation.clone());
        let told = drift.of_held(&attachments);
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
        assert_eq!(drift.of_held(&attachments), []);
    }
}
