//! Drops the packets of isolated and fenced pods while the nftables table that filters them is
//! missing, for example after `nft flush ruleset`.
//!
//! A *guard* is a few routing rules that send these pods' packets to a blackhole route, unless the
//! packets have a mark. Only the filtering table sets that mark, so the guard needs no running
//! agent. `OVERVIEW.md` explains the design.

pub mod marks;
mod plan;

pub use plan::{Guarded, Kind, Placement, Plan, is_guard_item, is_guard_table};

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use rustix::io::Errno;

use crate::kernel::nftables::ManagedTable;
use crate::kernel::{Item, Kernel, Protocol};
use crate::{Error, Problem};
use plan::Table;

/// The routing protocol number of the blackhole routes.
///
/// An agent of 0.9.0 writes its tables without the mark, so a rollback must end the guard. That
/// agent deletes unknown blackhole routes with this number when it starts, even without servers.
const BLACKHOLE_PROTOCOL: Protocol = Protocol::Export;

/// Manages one guard's routes, routing rules and sysctls.
///
/// The table must mark every packet that the guard would drop. So to change both, call
/// [`Self::shrink`], write the table, and then call [`Self::grow`].
#[derive(Debug)]
pub struct Guard {
    kind: Kind,
    installed: Plan,
    /// False if `installed` must be read from the kernel before it is used.
    is_current: bool,
}

impl Guard {
    pub fn new(kind: Kind) -> Self {
        Self {
            kind,
            installed: Plan::default(),
            is_current: false,
        }
    }

    /// Makes the next change read the kernel's state, and so undo other programs' changes.
    pub fn invalidate(&mut self) {
        self.is_current = false;
    }

    /// Returns what the kernel has of this guard.
    pub fn installed(&mut self) -> Result<&Plan, Error> {
        if !self.is_current {
            self.installed = self.read()?;
            self.is_current = true;
        }
        Ok(&self.installed)
    }

    fn read(&self) -> Result<Plan, Error> {
        let mut kernel = Kernel::open()?;
        let mut items = BTreeSet::from_iter(kernel.rules()?);
        items.extend(kernel.routes_in(self.kind.table(Table::Open))?);
        items.retain(|item| self.kind.owns(item));
        let is_set = |item: &&Item| matches!(item, Item::Setting { .. }) && item.is_among(&items);
        let settings = Vec::from_iter(self.installed.items.iter().filter(is_set).cloned());
        items.extend(settings);
        let mut kernel = Kernel::open_as(BLACKHOLE_PROTOCOL)?;
        let mut blackholes = BTreeSet::new();
        for table in [Table::Closed, Table::Nowhere] {
            blackholes.extend(kernel.blackholes(Some(self.kind.table(table)))?);
        }
        Ok(Plan { items, blackholes })
    }

    /// Removes everything that is not in `wanted`. The blackhole routes go first, so that no packet
    /// is dropped by a partly removed guard.
    pub fn shrink(&mut self, wanted: &Plan) -> Result<(), Error> {
        let surplus = self.installed()?.without(wanted);
        if surplus.is_empty() {
            return Ok(());
        }
        self.is_current = false;
        let mut kernel = Kernel::open_as(BLACKHOLE_PROTOCOL)?;
        for route in &surplus.blackholes {
            kernel.remove_blackhole(route)?;
        }
        let mut kernel = Kernel::open()?;
        for item in surplus.items.iter().rev() {
            match plan::sysctl_reset(item) {
                Some(reset) => ignore_ended_link(kernel.add(&reset))?,
                None => kernel.remove(item)?,
            }
        }
        self.installed = self.installed.without(&surplus);
        self.is_current = true;
        Ok(())
    }

    /// Adds what the kernel lacks of `wanted`. The blackhole routes come last, so that no packet is
    /// dropped by a partly installed guard.
    pub fn grow(&mut self, wanted: &Plan) -> Result<(), Error> {
        let missing = wanted.without(self.installed()?);
        if missing.is_empty() {
            return Ok(());
        }
        self.is_current = false;
        let mut kernel = Kernel::open()?;
        for item in missing.items {
            ignore_ended_link(kernel.add(&item))?;
            self.installed.items.insert(item);
        }
        let mut kernel = Kernel::open_as(BLACKHOLE_PROTOCOL)?;
        for route in missing.blackholes {
            kernel.add_blackhole(&route)?;
            self.installed.blackholes.insert(route);
        }
        self.is_current = true;
        Ok(())
    }

    /// Stops guarding the addresses whose pod is gone, and those in `withdrawn`. An agent that
    /// cannot compute a plan uses this, because another node's pod may get these addresses.
    pub fn prune(&mut self, withdrawn: &BTreeSet<IpAddr>) -> Result<(), Error> {
        self.invalidate();
        let remaining = self.installed()?.pruned(withdrawn);
        self.shrink(&remaining)
    }
}

/// Ignores the errors that show that a pod's veth is down or has just been deleted. Such a veth
/// carries no packets.
fn ignore_ended_link(outcome: Result<(), Error>) -> Result<(), Error> {
    let codes = [Errno::NODEV, Errno::NOENT, Errno::NETDOWN];
    match outcome {
        Err(error) if codes.into_iter().any(|code| error.is(code)) => Ok(()),
        outcome => outcome,
    }
}

/// Creates the report for a guard that could not be installed.
pub fn problem(kind: Kind, error: &Error) -> Problem {
    let pods = match kind {
        Kind::Policy => "isolated",
        Kind::Fence => "fenced",
    };
    let message = format!(
        "berth-agent cannot keep {pods} pods closed if another program flushes nftables: {error}. Their filter works meanwhile"
    );
    Problem::new(Reason::AgentTaskFailing, message)
}

/// Removes all guards from the node. Without an agent, nothing would restore a flushed table, so a
/// guard would cut its pods off for good.
pub fn remove() -> Result<(), Error> {
    for kind in [Kind::Policy, Kind::Fence] {
        Guard::new(kind).shrink(&Plan::default())?;
    }
    ManagedTable::remove([marks::arp_id()])
}
