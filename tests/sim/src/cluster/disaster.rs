//! Every member is lost for good, and new disks are founded with an older ledger: restored by the code of `berthd snapshot restore`,
//! or as it was. The nodes and their pods live on meanwhile.

use super::Cluster;
use crate::admin::CloudRequest;
use crate::call::{Body, Call};
use crate::fleet::Wish;
use crate::history::Shelf;
use crate::make;
use crate::oracle::Oracle;
use crate::plan::Comeback;
use crate::rebuild::rebuild;
use crate::world::Violation;
use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::id::{ClaimId, ClusterId, ClusterName, NodeName, Principal, Reason, Revision};
use berth_domain::ledger::Position;
use berth_domain::row::{Recovery, RecoveryKind, UNKNOWN_NODES};
use berth_proto::v1::LedgerPosition;
use berth_raft::start::BOOTSTRAP_INDEX;
use berthd_leader::guard;
use berthd_recovery::offline::{Recovered, RecoveryRequest, recover_ledger};
use berthd_replica::codec::{SnapshotChunks, encode_clusters};
use berthd_replica::machine::LedgerMachine;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// In moments: long enough for the nodes to get the restored routes and rules.
const STEADY_AFTER_RECOVERY: u64 = 150;

/// A cluster as it was at a moment, and what was true of it then.
#[derive(Clone)]
pub struct Backup {
    ledger: Ledger,
    with_facts: BTreeSet<ClusterName>,
    oracle: Oracle,
}

/// The last disaster, if it lost anything.
pub(super) struct Loss {
    /// Of the ledger that the servers came back with.
    recovered: Revision,
    comeback: Comeback,
    reinstatement: Option<Command>,
}

impl Cluster {
    /// Of a member that has applied everything that anybody has.
    pub fn backup(&self, machine: &LedgerMachine) -> Option<Backup> {
        let is_newest = machine.ledger().revision().0 == self.oracle.revision();
        (is_newest && !machine.ledger().is_recovering()).then(|| Backup {
            ledger: machine.ledger().clone(),
            with_facts: machine.with_facts().clone(),
            oracle: self.oracle.clone(),
        })
    }

    /// In a cloud, a machine is often replaced right after the backup, whose rows then name ENIs that have moved or are gone.
    pub fn outdate_backup(&mut self) {
        if self.cloud.is_some() && self.random.chance(600) {
            self.admin
                .give_away(&mut self.fleet, &self.oracle, &mut self.random);
        }
    }

    /// Members, disks and connections are gone; what the new members' disks are founded with.
    pub fn begin_anew(
        &mut self,
        mut backup: Backup,
        comeback: Comeback,
        members: u64,
    ) -> Result<Vec<Vec<u8>>, Violation> {
        self.say(|| format!("all members are lost; the new ones are {comeback:?}"));
        self.before = self.now;
        self.entries.clear();
        self.shelves.clear();
        self.dataplane.lose_servers(self.oracle.ledger().revision());
        self.auditor.lose_servers();
        self.wire.lost();
        if let Some(cloud) = &mut self.cloud {
            cloud.lose_servers();
        }
        let lost = self.oracle.ledger().position();
        self.hear_last_position(&lost);
        if comeback == Comeback::Empty {
            backup = Backup {
                ledger: Ledger::new(self.cluster.clone()),
                with_facts: BTreeSet::new(),
                oracle: Oracle::new(self.cluster.clone(), self.plan.fleet.cooling_ms),
            };
        }
        if comeback == Comeback::RebuiltFromNothing {
            backup.oracle = Oracle::new(self.cluster.clone(), self.plan.fleet.cooling_ms);
        }
        let kept = backup.ledger.position();
        self.loss = (kept != lost).then_some(Loss {
            recovered: kept.recovered,
            comeback,
            reinstatement: None,
        });
        self.committed.forget_after(kept.revision);
        let wall_ms = self.wall(1).load(Ordering::Relaxed);
        let recover_ledger = match comeback {
            Comeback::Rebuilt => rebuild(self.oracle.ledger(), Some(&backup.ledger), wall_ms)?,
            Comeback::RebuiltFromNothing => rebuild(self.oracle.ledger(), None, wall_ms)?,
            Comeback::Restored => self.restored(backup.ledger)?,
            _ => Recovered {
                ledger: backup.ledger,
                groups: Vec::new(),
            },
        };
        self.cluster = recover_ledger.ledger.cluster().clone();
        self.committed.record(&recover_ledger.groups);
        self.desk.lost(self.now, recover_ledger.ledger.revision());
        if matches!(comeback, Comeback::Rebuilt | Comeback::RebuiltFromNothing) {
            self.oracle
                .follow_rebuild(backup.oracle, &recover_ledger.groups)?;
        } else {
            if let Some(cloud) = &mut self.cloud {
                cloud.forget(self.oracle.ledger(), &recover_ledger.ledger);
            }
            let asked = self.desk.calls().filter_map(claim_to_end).collect();
            self.oracle
                .begin_anew(backup.oracle, asked, &recover_ledger.groups, &self.fleet)?;
        }
        self.admin
            .begin_anew(&recover_ledger.ledger, &mut self.fleet);
        let (revision, chain) = (
            recover_ledger.ledger.revision().0,
            recover_ledger.ledger.chain(),
        );
        for member in 1..=members {
            let shelf = Shelf::founded(revision, BOOTSTRAP_INDEX, chain);
            self.shelves.insert(member, shelf);
        }
        let chunks = SnapshotChunks::new(recover_ledger.ledger.records());
        Ok(chunks.chain(encode_clusters(&backup.with_facts)).collect())
    }

    fn restored(&mut self, ledger: Ledger) -> Result<Recovered, Violation> {
        let wall = self.wall(1).load(Ordering::Relaxed);
        let order = RecoveryRequest {
            cluster: Some(ClusterId::new(&format!("restored-{}", self.now)).expect("plain")), // a word and a number
            principal: Principal::new("offline/anna").expect("plain"), // fixed text within the limit
            reason: Reason::new("all members are lost").expect("plain"), // fixed text within the limit
            unknown_nodes: true,
            wall_ms: wall,
            copy: None,
        };
        recover_ledger(ledger, RecoveryKind::Restored, &order)
            .map_err(|error| Violation::new("restore", error.to_string()))
    }

    /// As by a last renewal. A machine that has seen nothing of the lost time cannot notice its loss.
    fn hear_last_position(&mut self, lost: &Position) {
        for (machine, position) in self.positions.iter_mut().enumerate() {
            *position = LedgerPosition {
                switches: position.switches,
                ..guard::encode(lost)
            };
            self.ahead.insert(machine);
        }
    }

    /// The loss that no recovery has followed yet.
    fn unnoticed(&self) -> Option<&Loss> {
        let recovered = self.oracle.ledger().position().recovered;
        self.loss
            .as_ref()
            .filter(|loss| loss.recovered == recovered)
    }

    /// An administrator's command names no ledger, so it waits for the recovery that makes the lost ids void.
    pub(super) fn holds_back(&self, body: &Body) -> bool {
        matches!(body, Body::Propose(proposal) if !matches!(proposal.command, Command::Recover(_)))
            && self.unnoticed().is_some()
            && !self.is_scripted
    }

    /// Repeats are the same request.
    pub(crate) fn reinstate(&mut self) {
        if let Some(loss) = &mut self.loss
            && let Some(server) = self.servers.values().next()
        {
            let first = || server.backend().guard.reinstatement(self.cluster.clone());
            let command = loss.reinstatement.get_or_insert_with(first).clone();
            self.propose("reinstate", command);
        }
    }

    /// Machines that owe a word say it at some time; in the end somebody sees to what stands in others' way.
    pub(super) fn words(&mut self) -> Vec<Wish> {
        let mut wishes = Vec::new();
        if self
            .unnoticed()
            .is_some_and(|loss| loss.comeback == Comeback::OldMajority)
        {
            if !self.is_scripted && self.random.chance(20) {
                self.reinstate();
            }
            return wishes;
        }
        let recovery = self.open_recovery();
        if recovery.is_some() || !self.ahead.is_empty() {
            self.fleet.steady_until = self.now + STEADY_AFTER_RECOVERY;
            // Only a restore waits for machines that dawdle.
            let may_dawdle = recovery.as_ref().is_some_and(|row| !row.kind.is_in_place());
            let chance = if may_dawdle && !self.is_healed && !self.is_scripted {
                10
            } else {
                200
            };
            for machine in 0..self.fleet.machines.len() {
                let owes = self
                    .known(machine)
                    .zip(recovery.as_ref())
                    .is_some_and(|(id, row)| row.waiting.contains(&id));
                if (owes || self.ahead.contains(&machine)) && self.random.chance(chance) {
                    wishes.extend(self.fleet.report(machine, &mut self.random));
                }
            }
        } else if self.is_healed && self.random.chance(20) {
            let stray = self.oracle.ledger().strays().next();
            if let Some(key) = stray.map(|stray| stray.key.clone()) {
                wishes.extend(self.fleet.evict(&key, &mut self.random));
            }
        }
        wishes
    }

    /// When every machine is known and has spoken, an administrator says that there are no others.
    pub(super) fn last_word(&mut self) -> Option<CloudRequest> {
        let recovery = self.open_recovery().filter(|row| !row.kind.is_in_place())?;
        let machines = 0..self.fleet.machines.len();
        let all_known = machines
            .map(|machine| self.known(machine))
            .all(|id| id.is_some());
        let is_last = recovery.waiting.iter().all(|node| *node == UNKNOWN_NODES);
        let is_time = self.is_healed || self.is_scripted || self.random.chance(10);
        if all_known && is_last && is_time {
            self.admin.confirm()
        } else {
            None
        }
    }

    fn open_recovery(&self) -> Option<Arc<Recovery>> {
        let recovery = self.oracle.ledger().recovery();
        recovery.filter(|row| row.closed.is_none()).cloned()
    }

    /// A machine's node, if it is the one that the ledger knows under its name.
    fn known(&self, machine: usize) -> Option<berth_domain::id::NodeId> {
        let name: NodeName = make::node_name(machine);
        let row = self.oracle.ledger().node_named(&name)?;
        (row.identity == self.fleet.identity(machine)).then_some(row.id)
    }
}

/// Of a call of an administrator who ends one.
fn claim_to_end(call: &Call) -> Option<ClaimId> {
    let Body::Propose(proposal) = &call.body else {
        return None;
    };
    match &proposal.command {
        Command::DeleteClaim(end) => Some(end.claim),
        _ => None,
    }
}
