//! Asks the cloud whether a node's machine is off, while a pod waits for a static address that is still there. If the machine is
//! off, the holder is gone, whatever the node last reported.

use super::{CloudRequest, CloudState, Effect, NOBODY};
use crate::cloud::compare::STOPPED;
use crate::term::{CloudErrors, Holder};
use berth_cloud::budget::Lane;
use berth_cloud::conductor::SETTLE_MS;
use berth_cloud::eni::Eni;
use berth_cloud::error::Error;
use berth_cloud::id::InstanceId;
use berth_cloud::reply::{Body, Reply};
use berth_domain::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// Between two calls.
const EVERY_MS: u64 = 3_000;
/// Who waits says so each second.
const WAITS_MS: u64 = 10_000;
/// In one call (ECS API, `InstanceIds`).
const INSTANCES_PER_CALL: usize = 100;

#[derive(Debug, Default)]
pub(super) struct Machines {
    waits: BTreeMap<Holder, Waits>,
    is_out: bool,
    next_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Waits {
    /// What began before may show the machine as it was before the bind.
    since_ms: u64,
    /// When somebody has last said so.
    heard_ms: u64,
    /// None = the machine is on, as far as is known.
    off: Option<Off>,
}

/// Every look between these two has shown a machine off; monotonic, when they began.
#[derive(Clone, Copy, Debug)]
struct Off {
    first_ms: u64,
    last_ms: u64,
    /// It is shown, as stopped; else it is not shown at all.
    is_shown: bool,
}

/// A look under way.
#[derive(Debug)]
pub(super) struct Checking {
    pub instances: BTreeSet<InstanceId>,
    began_ms: u64,
}

// === impl Machines ===

impl Machines {
    pub(crate) fn due_ms(&self) -> Option<u64> {
        (!self.is_out && !self.waits.is_empty()).then_some(self.next_ms)
    }
}

// === impl CloudState ===

impl CloudState {
    /// Behind the calls that pods wait for.
    pub(crate) fn queue_call(&mut self, ask: crate::cloud::message::SendCall) {
        self.ask(CloudRequest::Call(Box::new(ask)), Lane::Look, NOBODY);
    }

    /// Somebody waits for what this bind holds.
    pub(crate) fn on_awaited(
        &mut self,
        bind: Holder,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let first = Waits {
            since_ms: now_ms,
            heard_ms: now_ms,
            off: None,
        };
        let waits = self.machines.waits.entry(bind).or_insert(first);
        waits.heard_ms = now_ms;
        self.send(now_ms, troubles, out);
    }

    pub(super) fn check_machines(&mut self, now_ms: u64, troubles: &mut CloudErrors) {
        if self.machines.due_ms().is_none_or(|due_ms| now_ms < due_ms) {
            return;
        }
        self.machines.next_ms = now_ms + EVERY_MS;
        let before = self.machines.waits.len();
        let still = |waits: &Waits| now_ms < waits.heard_ms + WAITS_MS;
        self.machines.waits.retain(|_, waits| still(waits));
        if self.machines.waits.len() < before {
            self.tell_off(troubles);
        }
        let nodes = self.machines.waits.keys().map(|bind| bind.node);
        let instances = nodes.filter_map(|node| self.instances.get(&node).cloned());
        let instances: BTreeSet<_> = instances.take(INSTANCES_PER_CALL).collect();
        if !instances.is_empty() {
            self.machines.is_out = true;
            let began_ms = now_ms;
            let checking = Checking {
                instances,
                began_ms,
            };
            self.ask(CloudRequest::Machines(checking), Lane::StaticMove, NOBODY);
        }
    }

    pub(super) fn checked_machines(
        &mut self,
        checking: &Checking,
        answer: Result<Reply, Error>,
        troubles: &mut CloudErrors,
    ) {
        self.machines.is_out = false;
        let Ok(Reply {
            body: Body::Instances(shown),
            ..
        }) = answer
        else {
            return;
        };
        for (bind, waits) in &mut self.machines.waits {
            let instance = self.instances.get(&bind.node);
            let Some(instance) = instance.filter(|id| checking.instances.contains(id)) else {
                continue;
            };
            if checking.began_ms < waits.since_ms {
                continue;
            }
            let one = shown.iter().find(|one| one.id == *instance);
            let is_off = one.is_none_or(|one| one.status == STOPPED);
            waits.off = is_off.then_some(Off {
                first_ms: waits.off.map_or(checking.began_ms, |off| off.first_ms),
                last_ms: checking.began_ms,
                is_shown: one.is_some(),
            });
        }
        self.tell_off(troubles);
    }

    /// What is shown may be the state of some moments ago: the machine was off after the bind only if it was shown so for longer.
    fn tell_off(&self, troubles: &mut CloudErrors) {
        let is_proven = |(bind, waits): &(&Holder, &Waits)| {
            let has_lasted = |off: &Off| off.last_ms >= off.first_ms + SETTLE_MS;
            let off = waits.off.as_ref().filter(|off| has_lasted(off));
            off.is_some_and(|off| off.is_shown || self.has_no_enis(bind.node, off.first_ms))
        };
        let proven = self.machines.waits.iter().filter(is_proven);
        troubles.set_off(proven.map(|(bind, _)| *bind).collect());
    }

    /// Who may not see a machine is shown nothing, as if it were released. But then ENIs of this cluster would be on it still.
    fn has_no_enis(&self, node: NodeId, since_ms: u64) -> bool {
        let instance = self.instances.get(&node);
        let is_on = |eni: &Eni| eni.attachment.as_ref().map(|on| &on.instance) == instance;
        let last = self.audits.last();
        last.is_some_and(|(began_ms, enis)| *began_ms >= since_ms && !enis.iter().any(is_on))
    }
}
