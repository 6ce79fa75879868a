//! What a script does to the members and to the links between them.

use super::{Script, Went};
use crate::cluster::Backup;
use crate::plan::Comeback;
use crate::world::Violation;
use berth_raft::replica::input::Change;
use berth_raft::status::Status;

impl Script {
    /// Who leads, once somebody does.
    pub fn leader(&mut self) -> Result<u64, Violation> {
        self.world
            .run_until(self.patience, |world| world.leader().is_some())?;
        Ok(self.world.leader().unwrap_or_default())
    }

    /// A member stands still for so many moments.
    pub fn freeze(&mut self, member: u64, moments: u64) {
        self.world.freeze(member, moments);
    }

    /// A member hears from no other, and is heard, until all is healed.
    pub fn deafen(&mut self, member: u64) {
        let others: Vec<u64> = self
            .world
            .everybody()
            .filter(|number| *number != member)
            .collect();
        for other in others {
            self.world.cut(other, member);
        }
    }

    /// A member hears from no other, and no other from it, until all is healed.
    pub fn isolate(&mut self, member: u64) {
        self.world.isolate(member);
    }

    /// The power of a member goes, and comes back when somebody else leads.
    pub fn crash(&mut self, member: u64) -> Went {
        self.world.crash(member)?;
        self.leader()?;
        self.world.restart(member)
    }

    /// The power of a member goes, and comes back at once.
    pub fn restart(&mut self, member: u64) -> Went {
        self.world.crash(member)?;
        self.world.restart(member)?;
        self.leader().map(drop)
    }

    /// A member that does not lead.
    pub fn follower(&mut self) -> Result<u64, Violation> {
        Ok(if self.leader()? == 1 { 2 } else { 1 })
    }

    /// Until another member leads.
    pub fn await_successor(&mut self, former: u64) -> Went {
        self.world.run_until(self.patience, |world| {
            world.leader().is_some_and(|leader| leader != former)
        })
    }

    pub fn status(&self, member: u64) -> Status {
        self.world.status(member).expect("the member runs")
    }

    pub fn until_status(&mut self, member: u64, is_so: impl Fn(Status) -> bool) -> Went {
        self.world.run_until(self.patience, |world| {
            world.status(member).is_some_and(&is_so)
        })
    }

    /// Until a member has applied what is committed now.
    pub fn catch_up(&mut self, member: u64) -> Went {
        let leader = self.leader()?;
        let commit = self.status(leader).commit;
        self.until_status(member, |status| status.applied >= commit)
    }

    /// Adds a learner, and returns its id.
    pub fn add_learner(&mut self) -> Result<u64, Violation> {
        let leader = self.leader()?;
        let member = self.world.start_newcomer()?;
        self.world.change(leader, Change::AddLearner { member });
        Ok(member)
    }

    /// Begins a linearizable read directly at a replica.
    pub fn read_replica(&mut self, member: u64) {
        self.world.read(member);
    }

    /// Keeps what one member sends to another from now on, until [`Self::deliver_held`].
    pub fn hold_messages(&mut self, from: u64, to: u64) {
        self.world.hold(from, to);
    }

    /// A member's history writes nothing until its next start.
    pub fn stall_history(&mut self, member: u64) {
        self.world.cluster.stalled_history = Some(member);
    }

    pub fn backup(&mut self) -> Result<Backup, Violation> {
        let leader = self.leader()?;
        self.catch_up(leader)?;
        let backup = self
            .world
            .machine(leader)
            .and_then(|machine| self.world.cluster.backup(machine));
        Ok(backup.expect("the leader has applied everything"))
    }

    /// All members are lost, and new ones start from the backup.
    pub fn restore(&mut self, backup: Backup) -> Went {
        self.lose_servers(backup, Comeback::Restored)
    }

    /// An administrator makes the machines accept the old cluster again.
    pub fn reinstate(&mut self) {
        self.world.cluster.reinstate();
    }

    /// All members are lost, and others start in their place.
    pub fn lose_servers(&mut self, backup: Backup, comeback: Comeback) -> Went {
        let leader = self.leader()?;
        self.world.cluster.update_nodes(leader)?;
        self.world
            .restore(self.world.trace_hash(), backup, comeback)?;
        self.leader().map(drop)
    }
}
