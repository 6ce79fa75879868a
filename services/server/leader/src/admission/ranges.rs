//! Stores the address ranges from networks' CNI configurations in their vSwitches. This lets every
//! server count the usage of those ranges, even after a restart.

use super::AdmissionGate;
use crate::dispatch::PROPOSE_TIMEOUT_MS;
use berth_domain::address::{AddressRange, without};
use berth_domain::command::{Command, Note, NoteVSwitch};
use berth_domain::id::{Namespace, NetworkName, NodeName, VSwitchId};
use berth_domain::row::{NetworkRanges, VSwitch};
use berthd_replica::definition::{Definition, FIELD};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, Allocated};
use berthd_replica::versions::server_proposal;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum time before the same ranges are stored again. Two networks with the same name can
/// overwrite each other's ranges. Without this delay, they would cause a write on every ADD.
const REWRITE_AFTER: Duration = Duration::from_secs(60);

type Writer = (VSwitchId, NetworkName, Namespace, NodeName);

/// The ranges that were recently stored for each vSwitch, network, namespace and node, with the
/// time of the write.
#[derive(Debug, Default)]
pub struct RecentRanges(Mutex<BTreeMap<Writer, (Vec<AddressRange>, Instant)>>);

impl RecentRanges {
    /// Records that `writer` is about to store these ranges. Returns false if it stored the same
    /// ranges within `REWRITE_AFTER`.
    fn insert(&self, writer: Writer, ranges: &[AddressRange]) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|_, (_, at)| at.elapsed() < REWRITE_AFTER);
        let is_new = recent.get(&writer).is_none_or(|(last, _)| last != ranges);
        if is_new {
            recent.insert(writer, (ranges.to_vec(), Instant::now()));
        }
        is_new
    }
}

impl AdmissionGate {
    /// Handles an ADD for a network whose CNI configuration defines subnets or ranges, and then
    /// stores those ranges in the vSwitch. A failure to store them does not affect the ADD's
    /// result.
    pub(super) async fn allocate_and_store_ranges(
        &self,
        request: &Allocate,
        definition: &Arc<Definition>,
    ) -> Result<Allocated, Failure> {
        let end = Instant::now() + Duration::from_millis(request.deadline_ms / 2);
        let allocated = self.allocate_defined(request, definition).await;
        let name = match &allocated {
            Ok(done) if changed_ranges(request, definition, &done.vswitch).is_some() => {
                Some(done.vswitch.name.clone())
            }
            Err(Failure::RangeFull { vswitch, .. } | Failure::Cooling { vswitch, .. }) => {
                Some(vswitch.clone())
            }
            // Store the ranges now, so that the pod's claim can be moved into them.
            Err(Failure::OutOfRange { field: FIELD, .. }) => None,
            _ => return allocated,
        };
        let stored = async {
            let defined = Arc::clone(definition);
            let row = self.reads.read_stale(move |ledger, _| {
                let row = match &name {
                    Some(name) => ledger.vswitch_named(name),
                    None => defined.vswitch(ledger.vswitches()),
                };
                row.cloned()
            });
            match row.await? {
                Some(row) => self.store_ranges(request, definition, &row).await,
                None => Ok(()),
            }
        };
        if let Ok(Err(failure)) = tokio::time::timeout_at(end, stored).await {
            tracing::debug!(%failure, "a network's ranges were not stored; a later ADD tries again");
        }
        allocated
    }

    async fn store_ranges(
        &self,
        request: &Allocate,
        definition: &Definition,
        row: &VSwitch,
    ) -> Result<(), Failure> {
        let network = request.key.network.clone();
        let namespace = request.pod.namespace.clone();
        let writer = (row.id, network, namespace, request.node.clone());
        let new = changed_ranges(request, definition, row);
        let Some(new) = new.filter(|new| self.recent_ranges.insert(writer, &new.ranges)) else {
            return Ok(());
        };
        let command = Command::NoteVSwitch(NoteVSwitch {
            name: row.name.clone(),
            note: Note::Ranges(new),
        });
        let proposal = server_proposal("a network's CNI configuration has new ranges", command);
        let answer = self
            .dispatcher
            .propose(proposal, PROPOSE_TIMEOUT_MS)
            .await?;
        answer.result?;
        Ok(())
    }
}

/// Returns the ranges that the vSwitch should store for this network, or `None` if the stored
/// ranges are already up to date.
fn changed_ranges(
    request: &Allocate,
    definition: &Definition,
    row: &VSwitch,
) -> Option<NetworkRanges> {
    let narrows = |ranges: &[AddressRange]| {
        let spans = row.subnets().map(|subnet| subnet.span());
        let whole = spans.map(|(first, last)| AddressRange::from_numbers(first, last));
        ranges.iter().all(|range| row.contains(range.first))
            && !without(without(whole.collect(), ranges), &row.excluded).is_empty()
    };
    let mut new = NetworkRanges {
        cluster: request.key.cluster.clone(),
        network: request.key.network.clone(),
        ranges: definition.as_part_of(request, row).ranges.to_vec(),
    };
    if row.networks().contains(&new) {
        return None;
    }
    if !new.ranges.is_empty() && narrows(&new.ranges) {
        return Some(new);
    }
    new.ranges.clear();
    let was_limited = row.networks().iter().any(|old| new.replaces(old));
    was_limited.then_some(new)
}
