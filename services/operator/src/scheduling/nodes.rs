//! Keeps the Nodes' extended resources at the values that the servers compute. While the servers
//! are unreachable, the last values stay.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::{ListNodeResourcesRequest, NodeResource, NodeResources};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Settings;
use super::mutation::ZONE_LABEL;
use crate::events::{self, Events};
use crate::failure::{Failure, NOT_FOUND, with_timeout};
use crate::known::Directory;
use crate::objects::Quantities;
use crate::runner::{Runner, TaskError};

/// The shortest and longest pause between two rounds. Within these bounds, the pause is ten times
/// as long as the servers took to answer. This limits the load on the servers in a large cluster,
/// where answers take longer.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// The maximum number of Nodes to patch in one round. Patching more would take so long that the
/// values would be outdated before they were written.
const PATCHES_MAX: usize = 200;
/// The most Node patches that are in flight at the same time.
const PATCHES_AT_ONCE: usize = 16;
/// If a Node has fewer free units of a resource than this, the resource's capacity is lowered in
/// two steps (see `changes`). The margin is larger than the number of pods that the scheduler can
/// place on one node while a patch is in flight.
const MARGIN: u32 = 10;

/// The changes to a Node's extended resources. As in a JSON merge patch, `None` removes a resource.
type Changes = BTreeMap<String, Option<String>>;

/// Writes the extended resources that the servers compute to the Nodes.
pub(super) struct Publisher {
    nodes: Api<Node>,
    objects: Directory,
    events: Events,
    events_due: Instant,
    /// True if scheduling is turned off and Berth's resources have been removed from all Nodes, so
    /// there is nothing left to do.
    is_clean: bool,
    pause: Duration,
}

impl Publisher {
    pub fn new(kubernetes: &kube::Client, cluster: &str, objects: Directory) -> Self {
        Self {
            nodes: Api::all(kubernetes.clone()),
            events: Events::new(kubernetes.clone(), cluster, objects.clone()),
            objects,
            events_due: Instant::now(),
            is_clean: false,
            pause: PAUSE.0,
        }
    }

    pub async fn run(
        mut self,
        berth: &Client,
        runner: &Runner,
        settings: watch::Receiver<Option<Settings>>,
    ) -> Infallible {
        let mut task = runner.task("update the extended resources of Nodes");
        loop {
            sleep(self.pause).await;
            let settings = settings.borrow().clone();
            let Some(settings) = settings.filter(|settings| settings.is_on || !self.is_clean)
            else {
                continue;
            };
            task.record(self.update(berth, settings).await);
        }
    }

    async fn update(&mut self, berth: &Client, settings: Settings) -> Result<(), TaskError> {
        let request = ListNodeResourcesRequest {
            network: Some(settings.network),
            switched_off: !settings.is_on,
        };
        let asked_at = Instant::now();
        let answer = berth.list_node_resources(request).await?;
        // Let the pause at most double per round. One slow call may just have waited for a leader
        // election, and does not show that the cluster is large.
        self.pause = (asked_at.elapsed() * 10)
            .min(self.pause * 2)
            .clamp(PAUSE.0, PAUSE.1);
        let is_bare = |node: &NodeResources| {
            node.resources.is_empty()
                && self
                    .objects
                    .capacity(&node.node)
                    .is_some_and(|has| has.0.is_empty())
        };
        self.is_clean = !settings.is_on && answer.nodes.iter().all(is_bare);
        let patched = self.patch(&answer.nodes).await;
        if !answer.troubles.is_empty() && self.events_due <= Instant::now() {
            self.events_due = Instant::now() + events::POLL_EVERY;
            self.events.write(answer.troubles).await?;
        }
        Ok(patched?)
    }

    async fn patch(&self, nodes: &[NodeResources]) -> Result<(), Failure> {
        let outdated = nodes.iter().filter_map(|node| {
            let changes = changes(&self.objects.capacity(&node.node)?, &node.resources);
            let is_outdated = !changes.is_empty() || !node.missing_zone.is_empty();
            is_outdated.then(|| (&node.node, status_patch(&changes, &node.missing_zone)))
        });
        let patches = outdated.take(PATCHES_MAX).map(|(name, patch)| async move {
            with_timeout(
                self.nodes
                    .patch_status(name, &PatchParams::default(), &patch),
            )
            .await
            .err()
        });
        let failures: Vec<_> = futures::stream::iter(patches)
            .buffer_unordered(PATCHES_AT_ONCE)
            .collect()
            .await;
        failures
            .into_iter()
            .flatten()
            .find(|failure| !failure.has_status(NOT_FOUND))
            .map_or(Ok(()), Err)
    }
}

fn status_patch(changes: &Changes, missing_zone: &str) -> Patch<Value> {
    // Patch `allocatable` too, because the kubelet would copy it from `capacity` only at its next
    // status update.
    let mut patch = json!({"status": {"capacity": changes, "allocatable": changes}});
    if !missing_zone.is_empty() {
        patch["metadata"] = json!({"labels": {ZONE_LABEL: missing_zone}});
    }
    Patch::Merge(patch)
}

/// Computes the patch that changes a Node's extended resources from `present` to `wanted`.
///
/// Lowering a nearly exhausted resource is risky. The scheduler may have just placed a pod based on
/// the old value, and the kubelet would then reject that pod. So the resource is removed in this
/// round, and gets its lower value in the next.
///
/// While a resource is being removed, no other resource is raised. The capacity may be moving from
/// one resource to the other, and the newly placed pod may already have used it.
fn changes(present: &Quantities, wanted: &[NodeResource]) -> Changes {
    let mut changes: Changes = present.0.keys().map(|name| (name.clone(), None)).collect();
    for NodeResource {
        name,
        capacity,
        free,
    } in wanted
    {
        match present.0.get(name) {
            Some(has) if has == capacity => _ = changes.remove(name),
            Some(has) if has > capacity && *free < MARGIN => {}
            _ => _ = changes.insert(name.clone(), Some(capacity.to_string())),
        }
    }
    if changes.values().any(Option::is_none) {
        let rises =
            |resource: &&NodeResource| present.0.get(&resource.name) < Some(&resource.capacity);
        for resource in wanted.iter().filter(rises) {
            changes.remove(&resource.name);
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: room is offered to another class only after the first has lost it.
    #[test]
    fn room_is_handed_over_in_two_rounds() {
        let [old, new] = ["berth.io/new-address", "podnetworking.berth.io/db"];
        let wanted = [old, new].map(|name| NodeResource {
            name: name.into(),
            capacity: 2,
            free: 2,
        });
        for (present, expected) in [
            (json!({old: "9999"}), json!({old: null})),
            (json!({}), json!({old: "2", new: "2"})),
        ] {
            let present = serde_json::from_value(present).expect("quantities");
            assert_eq!(json!(changes(&present, &wanted)), expected);
        }
    }

    /// Promise: only Berth's resources are patched, only if they differ, and a tight one is never lowered in one step.
    #[test]
    fn a_tight_number_is_removed_first() {
        let name = "berth.io/pod";
        for (has, wanted, expected) in [
            ("7", Some((7, 0)), json!({})),
            ("1k", Some((1_000, 0)), json!({})),
            ("0", Some((7, 0)), json!({name: "7"})),
            ("140", Some((139, 100)), json!({name: "139"})),
            ("7", Some((6, 1)), json!({name: null})),
            ("7", None, json!({name: null})),
        ] {
            let present =
                serde_json::from_value(json!({name: has, "cpu": "2"})).expect("quantities");
            let wanted = wanted.map(|(capacity, free)| NodeResource {
                name: name.into(),
                capacity,
                free,
            });
            assert_eq!(
                json!(changes(&present, wanted.as_slice())),
                expected,
                "{has}"
            );
        }
    }
}
