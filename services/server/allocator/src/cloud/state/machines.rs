//! Polls the cloud to find out whether a node's instance has stopped. This is needed when a new pod
//! waits for a static address that an old pod on that node still holds. A stopped instance proves
//! that the old pod is gone, regardless of what the node last reported.

use super::{CloudRequest, CloudState, Effect, NO_OWNER};
use crate::term::{CloudErrors, Holder};
use berth_cloud::budget::Lane;
use berth_cloud::conductor::SETTLE_MS;
use berth_cloud::eni::Eni;
use berth_cloud::error::Error;
use berth_cloud::id::InstanceId;
use berth_cloud::reply::{Body, Reply};
use berth_cloud::vswitch::InstanceStatus;
use berth_domain::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The interval between two queries for the status of instances.
const EVERY_MS: u64 = 3_000;
/// Polling of an instance stops if nobody has requested it for this long. A waiting pod causes a
/// new request every second.
const WATCH_TIMEOUT_MS: u64 = 10_000;
/// The maximum number of instances in one call (the ECS API's limit for `InstanceIds`).
const INSTANCES_PER_CALL: usize = 100;

#[derive(Debug, Default)]
pub(super) struct Machines {
    watches: BTreeMap<Holder, InstanceWatch>,
    is_in_flight: bool,
    next_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct InstanceWatch {
    /// The time at which polling was first requested. Queries that began earlier are ignored,
    /// because they may show a state from before the old pod got its address.
    since_ms: u64,
    /// The time at which polling was last requested.
    last_requested_ms: u64,
    /// The period during which the instance was seen to be off, or `None` if it is running as far
    /// as is known.
    off: Option<Off>,
}

/// A period in which every query showed an instance as stopped or missing. Its bounds are the
/// monotonic times at which the first and the last of these queries began.
#[derive(Clone, Copy, Debug)]
struct Off {
    first_ms: u64,
    last_ms: u64,
    /// True if the cloud listed the instance as stopped, and false if it did not list the instance
    /// at all.
    is_listed: bool,
}

/// A query for the status of instances that is in progress.
#[derive(Debug)]
pub(super) struct Checking {
    pub instances: BTreeSet<InstanceId>,
    began_ms: u64,
}

// === impl Machines ===

impl Machines {
    pub(crate) fn due_ms(&self) -> Option<u64> {
        (!self.is_in_flight && !self.watches.is_empty()).then_some(self.next_ms)
    }
}

// === impl CloudState ===

impl CloudState {
    /// Queues a one-off API call at the lowest priority, behind the calls that pods are waiting
    /// for.
    pub(crate) fn queue_call(&mut self, ask: crate::cloud::message::SendCall) {
        self.enqueue(CloudRequest::Call(Box::new(ask)), Lane::Look, NO_OWNER);
    }

    /// Starts or continues polling the instance of an old pod, identified by `holder`. Another pod
    /// is waiting for the static address that the old pod holds.
    pub(crate) fn watch_holder_instance(
        &mut self,
        holder: Holder,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let first = InstanceWatch {
            since_ms: now_ms,
            last_requested_ms: now_ms,
            off: None,
        };
        let waits = self.machines.watches.entry(holder).or_insert(first);
        waits.last_requested_ms = now_ms;
        self.send(now_ms, troubles, out);
    }

    pub(super) fn check_machines(&mut self, now_ms: u64, troubles: &mut CloudErrors) {
        if self.machines.due_ms().is_none_or(|due_ms| now_ms < due_ms) {
            return;
        }
        self.machines.next_ms = now_ms + EVERY_MS;
        let before = self.machines.watches.len();
        let still = |waits: &InstanceWatch| now_ms < waits.last_requested_ms + WATCH_TIMEOUT_MS;
        self.machines.watches.retain(|_, waits| still(waits));
        if self.machines.watches.len() < before {
            self.publish_stopped_holders(troubles);
        }
        let nodes = self.machines.watches.keys().map(|bind| bind.node);
        let instances: BTreeSet<_> = nodes
            .filter_map(|node| self.instances.get(&node).cloned())
            .take(INSTANCES_PER_CALL)
            .collect();
        if !instances.is_empty() {
            self.machines.is_in_flight = true;
            let began_ms = now_ms;
            let checking = Checking {
                instances,
                began_ms,
            };
            self.enqueue(CloudRequest::Machines(checking), Lane::StaticMove, NO_OWNER);
        }
    }

    pub(super) fn on_instances_checked(
        &mut self,
        checking: &Checking,
        answer: Result<Reply, Error>,
        troubles: &mut CloudErrors,
    ) {
        self.machines.is_in_flight = false;
        let Ok(Reply {
            body: Body::Instances(shown),
            ..
        }) = answer
        else {
            return;
        };
        for (bind, waits) in &mut self.machines.watches {
            let instance = self.instances.get(&bind.node);
            let Some(instance) = instance.filter(|id| checking.instances.contains(id)) else {
                continue;
            };
            if checking.began_ms < waits.since_ms {
                continue;
            }
            let listed = shown.iter().find(|listed| listed.id == *instance);
            let is_off = listed.is_none_or(|listed| listed.status == InstanceStatus::Stopped);
            waits.off = is_off.then_some(Off {
                first_ms: waits.off.map_or(checking.began_ms, |off| off.first_ms),
                last_ms: checking.began_ms,
                is_listed: listed.is_some(),
            });
        }
        self.publish_stopped_holders(troubles);
    }

    /// Publishes which holders of static addresses are on instances that have certainly stopped.
    ///
    /// The cloud's answers may be stale, so one answer could describe a time before the pod got its
    /// address. An instance therefore counts as stopped only after it has been seen off for at
    /// least `SETTLE_MS`.
    fn publish_stopped_holders(&self, troubles: &mut CloudErrors) {
        let is_proven = |(bind, waits): &(&Holder, &InstanceWatch)| {
            let has_lasted = |off: &Off| off.last_ms >= off.first_ms + SETTLE_MS;
            let off = waits.off.as_ref().filter(|off| has_lasted(off));
            off.is_some_and(|off| off.is_listed || self.has_no_enis(bind.node, off.first_ms))
        };
        let proven = self.machines.watches.iter().filter(is_proven);
        troubles.set_off(proven.map(|(bind, _)| *bind).collect());
    }

    /// Returns true if the last audit began at or after `since_ms`, and found none of our ENIs on
    /// the node's instance.
    ///
    /// An instance can be missing from the cloud's list for two reasons: it was released, or
    /// Berth's credentials may not see it. In the second case, its ENIs would still be attached.
    fn has_no_enis(&self, node: NodeId, since_ms: u64) -> bool {
        let instance = self.instances.get(&node);
        let is_on = |eni: &Eni| eni.attachment.as_ref().map(|on| &on.instance) == instance;
        let last = self.audits.last();
        last.is_some_and(|(began_ms, enis)| *began_ms >= since_ms && !enis.iter().any(is_on))
    }
}
