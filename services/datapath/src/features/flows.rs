//! Counts connections by source, destination and port, for Berth's flow records. It counts on the
//! node, and also inside pods whose packets bypass the node's network stack.

mod connections;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::counter::{CountedFlow, FlowCounter};
use crate::kernel::Kernel;
use crate::kernel::conntrack::UDP;
use crate::kernel::conntrack::activity::Pair;
use crate::kernel::nftables::ManagedTable;
use crate::model::attachment::SIDE_LINK;
use crate::model::error::During;
use crate::{Attachment, Error, Pace, Settings};
use connections::Reading;
use table::Plan;

/// Maintains the nftables tables that count connections on the node and in pods, and reads their
/// counters.
pub struct FlowRecorder {
    node_plan: Plan,
    pod_plan: Plan,
    node: CountingTable,
    vxlan_port: Option<u16>,
    /// The addresses of all pods on this node.
    pods: BTreeSet<IpAddr>,
    /// The pods that have their own counting table, keyed by container ID.
    sandboxes: BTreeMap<String, Sandbox>,
    /// The time up to which an earlier agent process had read the counters.
    resumed_at: Option<Instant>,
    unread: CountedConnections,
}

/// The connections seen between two readings of the counters. These are the new connections that
/// were allowed, and the older connections that were still open.
#[derive(Debug, Default)]
pub struct CountedConnections {
    /// The connections that passed all rules that this node enforces.
    pub passed: Vec<CountedFlow>,
    /// The connections that were counted before reaching a local pod that enforces its own rules.
    /// That pod may still deny them. If it allows a connection, its own table counts the connection
    /// again.
    pub sent: Vec<CountedFlow>,
    /// The number of connections that were not recorded because an nftables set was full.
    pub missed: u64,
    /// True if connections may be missing, because a counting table was absent for a while or was
    /// not read in time.
    pub is_incomplete: bool,
    /// True if some of the open connections may be missing.
    pub lacks_open: bool,
    /// The error from reading conntrack, if that failed. The counts of new connections are still
    /// valid.
    pub conntrack_error: Option<std::io::Error>,
}

struct Sandbox {
    /// Any one of the sandbox's network attachments. It is used to find the sandbox's network
    /// namespace.
    attachment: Attachment,
    addresses: BTreeSet<IpAddr>,
    table: CountingTable,
    pace: Pace,
}

#[derive(Default)]
struct CountingTable {
    table: ManagedTable,
    counter: FlowCounter,
    missed: u64,
    connections: Reading,
    /// The end of the period that the last reading covered.
    read_until: Option<Instant>,
}

impl FlowRecorder {
    /// Creates a recorder without changing anything in the kernel. `resumed_at` is the time up to
    /// which an earlier agent process had read the counters.
    pub fn new(settings: &Settings, resumed_at: Option<Instant>) -> Self {
        let vxlan_port = settings.overlay.as_ref().map(|overlay| overlay.port);
        Self {
            vxlan_port,
            pods: BTreeSet::new(),
            node_plan: table::on_node(vxlan_port),
            pod_plan: table::in_pod(),
            node: CountingTable::default(),
            sandboxes: BTreeMap::new(),
            resumed_at,
            unread: CountedConnections::default(),
        }
    }

    /// Updates the list of pods: installs a counting table in each new pod that needs one, and
    /// forgets deleted pods. `direct` holds the attachments whose packets bypass the node's network
    /// stack.
    pub fn update_pods(
        &mut self,
        pods: BTreeSet<IpAddr>,
        direct: Vec<Attachment>,
    ) -> Result<(), Error> {
        self.pods = pods;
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
                        pace: Pace::default(),
                    }
                })
            });
            sandbox.addresses.extend(addresses);
        }
        self.read_sandboxes(&new)
    }

    /// Reads one pod's counting table, and stores the result for the next [`Self::take`]. A CNI DEL
    /// calls this first, because the table is deleted with the pod.
    pub fn read_sandbox(&mut self, container_id: &str) -> Result<(), Error> {
        let Some(sandbox) = self.sandboxes.get_mut(container_id) else {
            return Ok(());
        };
        let Some(namespace) = sandbox.attachment.namespace() else {
            return Ok(());
        };
        let was_written = sandbox.table.table.written().is_some();
        let read = namespace.run(|| {
            sandbox.pace.run(|| {
                let is_counted = bypasses_node(&sandbox.addresses)?;
                sandbox
                    .table
                    .read(&self.pod_plan, self.resumed_at, Instant::now(), is_counted)
            })
        });
        drop(sandbox.table.table.take_socket());
        let read = read.during("enter the pod's network namespace").flatten();
        let mut calls = read.inspect_err(|_| self.unread.is_incomplete = true)?;
        // Installing a pod's table for the first time does not make the counts incomplete, because
        // a new pod has not opened any connections yet.
        calls.is_incomplete &= was_written;
        self.unread
            .add(calls, |flow| sandbox.addresses.contains(&flow.source));
        Ok(())
    }

    /// Returns how long to wait before the next reading, to limit the CPU time spent on reading the
    /// pods' tables. The caller cannot measure that cost itself, because other threads do the
    /// reading.
    pub fn pause(&self) -> Duration {
        self.sandboxes
            .values()
            .map(|sandbox| sandbox.pace.pause())
            .sum()
    }

    /// Reads all counting tables, and reinstalls any that are missing. Returns the connections
    /// since the last call, and the first error if there was one.
    pub fn take(&mut self, until: Instant) -> (CountedConnections, Result<(), Error>) {
        let on_node = self.read_node(until);
        let in_pods = self.read_sandboxes(&Vec::from_iter(self.sandboxes.keys().cloned()));
        (std::mem::take(&mut self.unread), on_node.and(in_pods))
    }

    fn read_node(&mut self, until: Instant) -> Result<(), Error> {
        let read = counts_on_node(&self.pods, self.vxlan_port).and_then(|is_counted| {
            self.node
                .read(&self.node_plan, self.resumed_at, until, is_counted)
        });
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

    /// Reads the counting tables of the given pods. An error in one pod does not keep the others
    /// from being read.
    fn read_sandboxes(&mut self, container_ids: &[String]) -> Result<(), Error> {
        let outcomes = Vec::from_iter(container_ids.iter().map(|id| self.read_sandbox(id)));
        outcomes.into_iter().collect()
    }
}

/// Returns a filter that selects the conntrack entries for the same traffic that [`table::on_node`]
/// counts.
fn counts_on_node(
    pods: &BTreeSet<IpAddr>,
    vxlan_port: Option<u16>,
) -> Result<impl FnMut(&Pair) -> bool, Error> {
    let addresses = Kernel::open()?.addresses()?;
    let own = BTreeSet::from_iter(addresses.iter().map(|(_, network)| network.addr()));
    Ok(move |pair: &Pair| {
        if pair.destination.is_loopback() || own.contains(&pair.destination) {
            return pods.contains(&pair.source);
        }
        pair.protocol != UDP || Some(pair.port) != vxlan_port
    })
}

/// Returns a filter that selects the conntrack entries for the same traffic that [`table::in_pod`]
/// counts. The calling thread must be in the pod's network namespace.
fn bypasses_node(own: &BTreeSet<IpAddr>) -> Result<impl FnMut(&Pair) -> bool, Error> {
    let mut kernel = Kernel::open()?;
    let side_link = kernel.link(SIDE_LINK)?.map(|link| link.index);
    Ok(move |pair: &Pair| {
        let mut ends = [pair.source, pair.destination].into_iter();
        let peer = ends.find(|end| !end.is_loopback() && !own.contains(end));
        peer.is_some_and(|peer| {
            kernel
                .look_up_route(peer)
                .is_none_or(|way| Some(way.link) != side_link)
        })
    })
}

impl CountedConnections {
    /// Merges in the connections that one table has counted. Those matching `is_only_sent` are
    /// added to `sent`, and the rest to `passed`.
    fn add(&mut self, calls: Self, is_only_sent: impl Fn(&CountedFlow) -> bool) {
        let (sent, passed): (Vec<_>, Vec<_>) = calls.passed.into_iter().partition(is_only_sent);
        self.sent.extend(sent);
        self.passed.extend(passed);
        self.missed += calls.missed;
        self.is_incomplete |= calls.is_incomplete;
        self.lacks_open |= calls.lacks_open;
        self.conntrack_error = self.conntrack_error.take().or(calls.conntrack_error);
    }
}

impl CountingTable {
    /// Reads the table's counters, and then adds information from conntrack. The order matters: by
    /// the time conntrack is read, every counted connection already has its entry there.
    fn read(
        &mut self,
        plan: &Plan,
        resumed_at: Option<Instant>,
        until: Instant,
        is_counted: impl FnMut(&Pair) -> bool,
    ) -> Result<CountedConnections, Error> {
        let mut calls = self.read_calls(plan, resumed_at)?;
        let from = self
            .read_until
            .replace(until)
            .or(resumed_at)
            .filter(|_| !calls.is_incomplete)
            .unwrap_or(until);
        calls.lacks_open = self.connections.is_partial;
        match Reading::take(from, is_counted) {
            Ok(reading) => {
                reading.complete(&mut calls.passed, &self.connections, from, until);
                self.connections = reading;
            }
            Err(error) => {
                self.connections.is_partial = true;
                calls.conntrack_error = Some(error);
            }
        }
        calls.lacks_open |= self.connections.is_partial;
        Ok(calls)
    }

    /// Reads the counters of new connections. If the table is missing, installs it and returns a
    /// result that is marked as incomplete.
    fn read_calls(
        &mut self,
        plan: &Plan,
        resumed_at: Option<Instant>,
    ) -> Result<CountedConnections, Error> {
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
        Ok(CountedConnections {
            is_incomplete: true,
            ..CountedConnections::default()
        })
    }

    /// Takes the first reading of a table that an earlier agent process left behind.
    ///
    /// The table's counters include connections that the earlier process has already recorded, so
    /// their values cannot be used. Instead, each flow that was active since `resumed_at` is given
    /// a count of one.
    fn count_since(
        &mut self,
        plan: &Plan,
        resumed_at: Instant,
    ) -> Result<CountedConnections, Error> {
        self.counter.read_at = resumed_at;
        let mut calls = self.count(plan)?;
        calls.passed.retain(|flow| flow.last_at >= resumed_at);
        for flow in &mut calls.passed {
            flow.packets = 1;
        }
        Ok(calls)
    }

    fn count(&mut self, plan: &Plan) -> Result<CountedConnections, Error> {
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
        Ok(CountedConnections {
            passed,
            missed: total.saturating_sub(std::mem::replace(&mut self.missed, total)),
            is_incomplete,
            ..CountedConnections::default()
        })
    }
}

/// Deletes the node's table that counts connections.
pub fn remove() -> Result<(), Error> {
    ManagedTable::remove([table::id()])
}

/// Deletes the tables that count connections inside the pods of these attachments.
pub fn remove_from(direct: &[Attachment]) -> Result<(), Error> {
    let mut namespaces = direct.iter().filter_map(Attachment::namespace);
    namespaces.try_for_each(|pod| {
        pod.run(remove)
            .during("enter the pod's network namespace")?
    })
}
