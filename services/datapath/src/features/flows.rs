//! Counts who calls whom: on the node, and inside the pods whose packets bypass it.

mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::counter::{CountedFlow, FlowCounter};
use crate::kernel::nftables::ManagedTable;
use crate::model::error::During;
use crate::{Attachment, Error, Settings};
use table::Plan;

/// Keeps the tables, and reads them.
pub struct FlowRecorder {
    node_plan: Plan,
    pod_plan: Plan,
    node: CountingTable,
    /// The pods that have a table of their own, by container id.
    sandboxes: BTreeMap<String, Sandbox>,
    /// Until when an earlier run has read the tables.
    resumed_at: Option<Instant>,
    unread: Calls,
}

/// The allowed calls between two readings.
#[derive(Debug, Default)]
pub struct Calls {
    /// The calls that have passed all rules that this node enforces.
    pub passed: Vec<CountedFlow>,
    /// The calls that the rules inside a pod of this node may yet deny. That pod's table counts them again if they arrive.
    pub sent: Vec<CountedFlow>,
    /// The calls that a full set had no room for.
    pub missed: u64,
    /// A table was missing for a while, or was not read in time.
    pub is_incomplete: bool,
}

struct Sandbox {
    /// Any attachment of the sandbox, to find its network namespace.
    attachment: Attachment,
    addresses: BTreeSet<IpAddr>,
    table: CountingTable,
}

#[derive(Default)]
struct CountingTable {
    table: ManagedTable,
    counter: FlowCounter,
    missed: u64,
}

impl FlowRecorder {
    /// `resumed_at`: until when an earlier run has read the tables. This changes nothing in the kernel.
    pub fn new(settings: &Settings, resumed_at: Option<Instant>) -> Self {
        Self {
            node_plan: table::on_node(settings.overlay.as_ref().map(|overlay| overlay.port)),
            pod_plan: table::in_pod(),
            node: CountingTable::default(),
            sandboxes: BTreeMap::new(),
            resumed_at,
            unread: Calls::default(),
        }
    }

    /// Gives each new pod its table, and forgets the pods that are gone. `direct`: the attachments whose packets bypass the node.
    pub fn follow(&mut self, direct: Vec<Attachment>) -> Result<(), Error> {
        let mut known = std::mem::take(&mut self.sandboxes);
        let mut new = Vec::new();
        for attachment in direct {
            let id = attachment.request.owner.container_id.clone();
            let addresses = Vec::from_iter(attachment.request.ips());
            let sandbox = self.sandboxes.entry(id.clone()).or_insert_with(|| {
                let same = known
                    .remove(&id)
                    .filter(|old| old.attachment.netns_inode == attachment.netns_inode);
                same.unwrap_or_else(|| {
                    new.push(id);
                    Sandbox {
                        attachment,
                        addresses: BTreeSet::new(),
                        table: CountingTable::default(),
                    }
                })
            });
            sandbox.addresses.extend(addresses);
        }
        self.read_sandboxes(&new)
    }

    /// Reads one pod's table, for the next [`Self::take`]. The table goes with the pod, so a DEL calls this first.
    pub fn read_sandbox(&mut self, container_id: &str) -> Result<(), Error> {
        let Some(sandbox) = self.sandboxes.get_mut(container_id) else {
            return Ok(());
        };
        let Some(namespace) = sandbox.attachment.namespace() else {
            return Ok(());
        };
        let was_written = sandbox.table.table.written().is_some();
        let read = namespace.run(|| sandbox.table.read(&self.pod_plan, self.resumed_at));
        drop(sandbox.table.table.close());
        let read = read.during("enter the pod's network namespace").flatten();
        let mut calls = read.inspect_err(|_| self.unread.is_incomplete = true)?;
        // A new pod has made no calls before it gets its table.
        calls.is_incomplete &= was_written;
        self.unread
            .add(calls, |flow| sandbox.addresses.contains(&flow.source));
        Ok(())
    }

    /// Reads and repairs all tables. Returns the calls since the last time, and the first error.
    pub fn take(&mut self) -> (Calls, Result<(), Error>) {
        let on_node = self.read_node();
        let in_pods = self.read_sandboxes(&Vec::from_iter(self.sandboxes.keys().cloned()));
        (std::mem::take(&mut self.unread), on_node.and(in_pods))
    }

    fn read_node(&mut self) -> Result<(), Error> {
        let read = self.node.read(&self.node_plan, self.resumed_at);
        let calls = read.inspect_err(|_| self.unread.is_incomplete = true)?;
        let direct = BTreeSet::from_iter(
            self.sandboxes
                .values()
                .flat_map(|sandbox| &sandbox.addresses),
        );
        self.unread
            .add(calls, |flow| direct.contains(&flow.destination));
        Ok(())
    }

    /// One pod's failure does not keep the others from being read.
    fn read_sandboxes(&mut self, container_ids: &[String]) -> Result<(), Error> {
        let outcomes = Vec::from_iter(container_ids.iter().map(|id| self.read_sandbox(id)));
        outcomes.into_iter().collect()
    }
}

impl Calls {
    /// Adds the calls that one table has passed.
    fn add(&mut self, calls: Self, is_only_sent: impl Fn(&CountedFlow) -> bool) {
        let (sent, passed): (Vec<_>, Vec<_>) = calls.passed.into_iter().partition(is_only_sent);
        self.sent.extend(sent);
        self.passed.extend(passed);
        self.missed += calls.missed;
        self.is_incomplete |= calls.is_incomplete;
    }
}

impl CountingTable {
    /// Writes the table if it is missing.
    fn read(&mut self, plan: &Plan, resumed_at: Option<Instant>) -> Result<Calls, Error> {
        if self.table.written().is_some() && self.table.verify() {
            return self.count(plan);
        }
        if let Some(resumed_at) = resumed_at
            && self.table.adopt(&plan.table)?
        {
            return self.count_since(plan, resumed_at);
        }
        self.counter = FlowCounter::default();
        self.missed = 0;
        self.table.write(plan.table.clone())?;
        Ok(Calls {
            is_incomplete: true,
            ..Calls::default()
        })
    }

    /// The first reading of an earlier run's table. Its counts include what that run has recorded, so each flow counts once.
    fn count_since(&mut self, plan: &Plan, resumed_at: Instant) -> Result<Calls, Error> {
        self.counter.read_at = resumed_at;
        let mut calls = self.count(plan)?;
        calls.passed.retain(|flow| flow.last_at >= resumed_at);
        for flow in &mut calls.passed {
            flow.packets = 1;
        }
        Ok(calls)
    }

    fn count(&mut self, plan: &Plan) -> Result<Calls, Error> {
        const STEP: &str = "read the counted flows";
        let is_incomplete =
            self.counter.read_at.elapsed() >= Duration::from_millis(table::TIMEOUT_MS);
        let socket = self.table.socket()?;
        let passed = self
            .counter
            .read(socket, &plan.table.id, &plan.sets)
            .during(STEP)?;
        let rules = socket
            .rules(&plan.table.id, Some(&plan.chain))
            .during(STEP)?;
        let total = rules.last().and_then(|rule| rule.packets()).unwrap_or(0);
        Ok(Calls {
            passed,
            sent: Vec::new(),
            missed: total.saturating_sub(std::mem::replace(&mut self.missed, total)),
            is_incomplete,
        })
    }
}

/// Deletes the node's table.
pub fn remove() -> Result<(), Error> {
    ManagedTable::remove([table::id()])
}

/// Deletes the tables inside these pods.
pub fn remove_from(direct: &[Attachment]) -> Result<(), Error> {
    let mut namespaces = direct.iter().filter_map(Attachment::namespace);
    namespaces.try_for_each(|pod| {
        pod.run(remove)
            .during("enter the pod's network namespace")?
    })
}
