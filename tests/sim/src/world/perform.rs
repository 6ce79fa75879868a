//! Does what replicas say, as the driver does, with simulated means.

use super::network::Packet;
use super::observed::Observed;
use super::{Violation, World};
use berth_raft::driver::event::Stopped;
use berth_raft::driver::seat::NextCommand;
use berth_raft::replica::input::Input;
use berth_raft::replica::output::Output;
use berth_raft::replica::{EntryMark, Fatal, PromisedState};
use berth_raft::status::Role;
use bytes::Bytes;

// === impl World ===

impl World {
    /// Lets one member work.
    pub(super) fn turn(&mut self, member: u64) -> Result<(), Violation> {
        let Some(life) = self.life_mut(member) else {
            return Ok(());
        };
        let outputs = match life.replica.outputs() {
            Ok(outputs) => {
                life.is_dirty = life.replica.has_unapplied_entries();
                outputs
            }
            Err(fatal) => {
                life.is_dirty = false;
                self.stop(member, fatal);
                return Ok(());
            }
        };
        for output in &outputs {
            if let Output::MembershipChanged {
                index, membership, ..
            } = output
            {
                self.checker.membership(*index, membership)?;
            }
        }
        self.look_at_state(member)?;
        self.perform(member, outputs)
    }

    /// Takes what a member's server has put into the inbox, as the raft thread does at the beginning of a turn.
    pub(super) fn take_commands(&mut self, member: u64) {
        let highest = self.checker.highest_committed();
        let news = self
            .life_mut(member)
            .map(|life| life.seat.take_shared_updates());
        for input in news.unwrap_or_default() {
            self.input(member, input);
        }
        loop {
            let Some(node) = self.nodes.get_mut(&member) else {
                return;
            };
            let Some(life) = &mut node.life else {
                return;
            };
            let (machine, status) = (&life.replica.machine().inner, || life.replica.status());
            let input = match life.seat.next(machine, status, &node.disk) {
                NextCommand::Nothing => return,
                NextCommand::Done => None,
                NextCommand::Replica(input) => Some(input),
            };
            if let Some(Input::Read(id)) = &input {
                life.reads.insert(*id, highest);
            }
            self.counts.commands += 1;
            if let Some(input) = input {
                self.input(member, input);
            }
        }
    }

    /// The replica refused to go on: its process ends.
    pub(super) fn stop(&mut self, member: u64, fatal: Fatal) {
        self.note(&[9, member]);
        self.ended(member, fatal.to_string(), Stopped::Fatal(fatal));
    }

    /// The replica ended by itself, and says so before its process ends.
    fn ended(&mut self, member: u64, text: String, why: Stopped) {
        if let Some(node) = self.nodes.get_mut(&member) {
            if let Some(mut life) = node.life.take() {
                life.seat.stop(why);
            }
            node.stopped = Some(text);
        }
        self.process_ended(member);
    }

    /// The process is gone with all it had in memory.
    pub(super) fn process_ended(&mut self, member: u64) {
        self.checker.life_ended(member);
        self.cluster.end_life(member);
    }

    fn perform(&mut self, member: u64, outputs: Vec<Output<Observed>>) -> Result<(), Violation> {
        let mut has_applied = false;
        let mut is_removed = false;
        let mut told = Vec::new();
        for output in outputs {
            has_applied |= matches!(output, Output::Applied { .. });
            self.look_at(member, &output)?;
            match output {
                Output::Send { to, messages } => self.send(member, to, messages)?,
                Output::Persist { number, batch } => self.queue_write(member, number, batch),
                Output::TakeSnapshot(freeze) => self.take_snapshot(member, freeze),
                Output::FetchSnapshot { from, meta } => self.fetch_snapshot(member, from, meta),
                Output::Removed => is_removed = true,
                said => told.push(said),
            }
        }
        if let Some(life) = self.life_mut(member) {
            let machine = &life.replica.machine().inner;
            life.seat.deliver_outputs(told, machine);
        }
        if is_removed {
            self.ended(member, "removed".to_owned(), Stopped::Removed);
        }
        match self.nodes.get(&member).and_then(|node| node.life.as_ref()) {
            Some(life) if has_applied => self.cluster.check(&life.replica.machine().inner),
            _ => Ok(()),
        }
    }

    /// What is noted, counted and checked of an output.
    fn look_at(&mut self, member: u64, output: &Output<Observed>) -> Result<(), Violation> {
        match output {
            Output::Applied {
                index,
                term,
                effect,
            } => {
                self.note(&[2, member, *index, *term]);
                self.counts.applied += 1;
                let leads = self.role(member).leads();
                self.cluster.applied(*index, leads, effect)
            }
            Output::Role(role) => self.role_changed(member, *role),
            Output::SnapshotInstalled { index } => {
                self.note(&[3, member, *index]);
                self.counts.snapshots_installed += 1;
                Ok(())
            }
            Output::MembershipChanged { id, index, .. } => {
                self.note(&[6, member, *index]);
                self.counts.changes += u64::from(id.is_some());
                Ok(())
            }
            Output::ReadReady { id, .. } => self.read_answered(member, *id),
            Output::ReadRefused { id, .. } => {
                if let Some(life) = self.life_mut(member) {
                    life.reads.remove(id);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn read_answered(&mut self, member: u64, id: u64) -> Result<(), Violation> {
        let Some(life) = self.life_mut(member) else {
            return Ok(());
        };
        let began_at = life.reads.remove(&id).unwrap_or(0);
        let applied = life.replica.applied();
        self.counts.reads += 1;
        self.note(&[4, member, id, applied]);
        self.checker.read_is_fresh(member, began_at, applied)
    }

    fn send(&mut self, member: u64, to: u64, messages: Vec<Bytes>) -> Result<(), Violation> {
        let Some(node) = self.nodes.get(&member) else {
            return Ok(());
        };
        let from = node.sender();
        for message in messages {
            if let Some(vouched) = PromisedState::from_message(&message) {
                self.checker.vouched(member, vouched, &node.disk)?;
            }
            let packet = Packet { from, to, message };
            self.network
                .send(self.now, packet, &self.plan, &mut self.random);
        }
        Ok(())
    }

    fn role_changed(&mut self, member: u64, role: Role) -> Result<(), Violation> {
        self.note(&[
            5,
            member,
            role.term,
            role.leader.unwrap_or(0),
            u64::from(role.ready),
        ]);
        if !role.leads() {
            return Ok(());
        }
        self.checker.one_leader(role.term, member)?;
        if role.ready {
            self.counts.elections += 1;
        }
        let Some(life) = self.nodes.get(&member).and_then(|node| node.life.as_ref()) else {
            return Ok(());
        };
        let floor = life.replica.log_floor();
        self.checker
            .leader_complete(role.term, floor, &life.replica.log_marks())
    }

    /// R3 and R6 on one replica, after its turn.
    fn look_at_state(&mut self, member: u64) -> Result<(), Violation> {
        let Some(life) = self
            .nodes
            .get_mut(&member)
            .and_then(|node| node.life.as_mut())
        else {
            return Ok(());
        };
        let (term, commit, applied) = (
            life.replica.term(),
            life.replica.commit(),
            life.replica.applied(),
        );
        self.checker.monotone(member, term, commit, applied)?;
        for (index, data) in life.replica.machine().take_entries() {
            self.cluster.entry(index, &data);
        }
        if commit > life.commit_seen {
            let marks: Vec<EntryMark> = life.replica.log_marks();
            let seen = std::mem::replace(&mut life.commit_seen, commit);
            let disks = self.disks();
            for mark in marks
                .into_iter()
                .filter(|mark| mark.index > seen && mark.index <= commit)
            {
                self.checker.committed((mark, term), &disks)?;
            }
        }
        Ok(())
    }
}
