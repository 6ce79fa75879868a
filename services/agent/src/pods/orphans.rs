//! Checks suspected orphans, which are allocations whose pod no longer exists in Kubernetes.
//!
//! If `berth-cni` made such an allocation without the agent, the agent does not know the sandbox's
//! network namespace. It then counts the sandbox as gone if no namespace on the node has its
//! addresses, and its container has no running process.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;

use berth_proto::v1::{AbsentSandbox, AttachmentKey, NodeAllocation};

use crate::pods::namespaces;
use crate::pods::record::Key;
use parking_lot::Mutex;

/// The shortest container ID that is searched for in cgroup paths. Real IDs have 64 digits, and a
/// short one could match by accident.
const CONTAINER_ID_MIN_BYTES: usize = 32;

/// The allocations that the servers listed in the last session renewal as suspected orphans,
/// because their pods no longer exist.
#[derive(Debug, Default)]
pub struct Orphans(Mutex<BTreeMap<Key, Suspect>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Suspect {
    generation: u64,
    addresses: Vec<IpAddr>,
}

impl Orphans {
    /// Replaces the list of suspected orphans. Returns true if it has a new entry.
    pub fn replace(&self, list: &[NodeAllocation]) -> bool {
        let to_entry = |listed: &NodeAllocation| {
            let addresses = listed.addresses.iter().filter_map(|text| text.parse().ok());
            let suspect = Suspect {
                generation: listed.generation,
                addresses: addresses.collect(),
            };
            Some((Key::from(listed.attachment.as_ref()?), suspect))
        };
        let now: BTreeMap<Key, Suspect> = list.iter().filter_map(to_entry).collect();
        let mut all = self.0.lock();
        let is_news = now
            .iter()
            .any(|(key, suspect)| all.get(key) != Some(suspect));
        *all = now;
        is_news
    }

    /// Returns the suspected orphans whose sandbox is certainly gone. Blocks the thread.
    ///
    /// `is_placed` returns true if the agent knows an attachment's network namespace. Those
    /// attachments are skipped, because the caller checks their namespace directly.
    pub fn gone(&self, is_placed: impl Fn(&Key) -> bool) -> Vec<AbsentSandbox> {
        let mut orphans = self.0.lock().clone();
        orphans.retain(|key, suspect| !is_placed(key) && !suspect.addresses.is_empty());
        if orphans.is_empty() {
            return Vec::new();
        }
        let standing = match namespaces::all_addresses() {
            Ok(standing) => standing,
            Err(reason) => {
                tracing::info!(%reason, "cannot inspect the node's network namespaces, so the agent cannot confirm that deleted pods are \
                    gone; check that the agent's container mounts the node's /run with mountPropagation HostToContainer");
                return Vec::new();
            }
        };
        let containers = orphans.keys().map(|key| key.container_id.as_str());
        let alive = running_containers(&containers.collect());
        let is_gone = |(key, suspect): &(Key, Suspect)| {
            let stands = suspect.addresses.iter().any(|at| standing.contains(at));
            !stands && !alive.contains(&key.container_id)
        };
        let gone = orphans.into_iter().filter(is_gone);
        gone.map(|(key, suspect)| AbsentSandbox {
            attachment: Some(AttachmentKey::from(&key)),
            generation: suspect.generation,
        })
        .collect()
    }
}

/// Returns the containers that still have a running process. Runtimes put the container's ID into
/// the process's cgroup path.
fn running_containers(containers: &BTreeSet<&str>) -> BTreeSet<String> {
    let long = containers
        .iter()
        .filter(|id| id.len() >= CONTAINER_ID_MIN_BYTES);
    let mut left: BTreeSet<&str> = long.copied().collect();
    let mut alive = BTreeSet::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if left.is_empty() {
            break;
        }
        let group = fs::read_to_string(process.path().join("cgroup")).unwrap_or_default();
        let found = left.extract_if(.., |id| group.contains(id));
        alive.extend(found.map(str::to_owned));
    }
    alive
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(container: &str, address: &str) -> NodeAllocation {
        NodeAllocation {
            attachment: Some(AttachmentKey {
                container_id: container.into(),
                ..AttachmentKey::default()
            }),
            generation: 7,
            addresses: vec![address.into()],
            ..NodeAllocation::default()
        }
    }

    /// Promise: what stands somewhere on the node is not gone, what stands nowhere is, and what is seen otherwise is left to that.
    #[test]
    fn what_stands_is_not_gone() {
        let orphans = Orphans::default();
        let list = [listed("here", "127.0.0.1"), listed("gone", "192.0.2.77")];
        assert!(orphans.replace(&list));
        assert!(!orphans.replace(&list), "it is known");
        if namespaces::all_addresses().is_err() {
            assert_eq!(orphans.gone(|_| false), [], "nothing is said blindly");
            return;
        }
        let gone = orphans.gone(|_| false);
        let named = gone.iter().filter_map(|one| one.attachment.as_ref());
        let named: Vec<&str> = named.map(|one| one.container_id.as_str()).collect();
        assert_eq!(named, ["gone"]);
        assert_eq!(orphans.gone(|key| key.container_id == "gone"), []);
    }
}
