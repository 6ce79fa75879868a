//! Plans how to merge the operator's data into a recovering ledger. That data is the operator's
//! copy of the claims and settings, and the generated IPClaims that are newer than that copy.
//!
//! A running cluster changes only through its log, so the copy is merged row by row, with one
//! [`MergeCopy`] command each. The caller runs through [`Stage::ALL`], and applies each stage's
//! commands before it plans the next. An interrupted merge can be repeated.

mod fork;
pub(crate) mod rows;
#[cfg(test)]
mod tests;

pub use fork::Fork;
pub use rows::RowName;

use crate::apply::{Context, new_claim, updated_claim};
use crate::command::{Command, Header, MergeCopy, Proposal};
use crate::id::{ClaimId, ClaimName, ClusterName, Principal, Reason, RequestId};
use crate::row::{Claim, Earmark, Identity, Policy, Record};
use crate::{Ledger, invariant};
use std::net::IpAddr;
use std::sync::Arc;

/// The data that the operator of one Kubernetes cluster offers for a merge.
#[derive(Clone, Debug)]
pub struct Offer {
    pub cluster: ClusterName,
    /// The copy of the claims and settings, if the operator keeps one.
    pub copy: Option<Ledger>,
    /// True if an administrator has chosen an older state than the copy. Only the copy's
    /// revocations are merged then, so that a stolen certificate does not work again.
    pub is_dismissed: bool,
    pub shown: Vec<ShownClaim>,
}

/// A claim, as described by the IPClaim that the operator generated for it.
#[derive(Clone, Debug)]
pub struct ShownClaim {
    pub id: ClaimId,
    pub name: ClaimName,
    pub addresses: Vec<IpAddr>,
    /// The time at which the object was created, in ms since 1970.
    pub created_wall_ms: u64,
}

/// A group of commands that do not depend on each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    DeletedClaims,
    DeletedSettings,
    VSwitches,
    Settings,
    Nodes,
    Claims,
    ShownClaims,
    Earmarks,
}

impl Stage {
    /// The stages in order. Deletions come first, because they free names and ranges.
    pub const ALL: [Self; 8] = [
        Self::DeletedClaims,
        Self::DeletedSettings,
        Self::VSwitches,
        Self::Settings,
        Self::Nodes,
        Self::Claims,
        Self::ShownClaims,
        Self::Earmarks,
    ];
}

impl Offer {
    /// Returns the generated IPClaims whose claims the ledger may have lost. If the copy is newer
    /// than such an object and lacks its claim, that claim was deleted instead.
    pub fn lost_claims<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = &'a ShownClaim> {
        let copied = self.copy.as_ref().map(Ledger::revision).unwrap_or_default();
        let recovery = ledger.recovery().filter(|_| ledger.is_recovering());
        self.shown.iter().filter(move |shown| {
            let created = shown.id.revision();
            let is_in_lost_time = match recovery {
                Some(open) => created < open.began,
                None => created > ledger.revision(),
            };
            // An older object belongs to an earlier installation.
            let is_ours = shown.created_wall_ms >= ledger.cluster_row().founded_wall_ms;
            !self.is_dismissed
                && is_ours
                && is_in_lost_time
                && created > copied
                && ledger.claim_named(&shown.name).is_none()
                && shown
                    .addresses
                    .iter()
                    .all(|at| ledger.claim_with(*at).is_none())
        })
    }

    /// Returns the commands of one stage. `is_copy_newer` is true if the ledger lacks changes that
    /// the copy has.
    pub fn plan(
        &self,
        stage: Stage,
        ledger: &Ledger,
        fork: &Fork,
        is_copy_newer: bool,
    ) -> Vec<MergeCopy> {
        let shared = fork.shared;
        let put = |row| MergeCopy::Put { row, shared };
        let remove = |row| MergeCopy::Remove { row, shared };
        if stage == Stage::ShownClaims {
            let rows = self.lost_claims(ledger).map(|row| row.to_claim(ledger));
            return rows.map(Record::Claim).map(put).collect();
        }
        let Some(copy) = self.copy.as_ref().filter(|_| is_copy_newer) else {
            return Vec::new();
        };
        let planner = Planner { ledger, copy, fork };
        match stage {
            Stage::Settings if self.is_dismissed => planner.revocations().map(put).collect(),
            _ if self.is_dismissed => Vec::new(),
            Stage::DeletedClaims => planner.deleted_claims().map(remove).collect(),
            Stage::DeletedSettings => {
                let rows = rows::settings(ledger).chain(rows::vswitches(ledger));
                let deleted = rows.filter(|row| planner.is_deleted(row));
                keep_consistent(ledger, deleted.map(remove).collect())
            }
            Stage::VSwitches => {
                let rows = planner.changed(rows::vswitches(copy));
                keep_consistent(ledger, rows.map(put).collect())
            }
            Stage::Settings => {
                let rows = planner.changed(rows::settings(copy));
                let revoked = planner.revocations();
                keep_consistent(ledger, rows.chain(revoked).map(put).collect())
            }
            Stage::Nodes => {
                let rows = copy.nodes().cloned().map(Record::Node);
                let lost = rows.filter(|row| rows::find(ledger, row).is_none());
                keep_consistent(ledger, planner.changed(lost).map(put).collect())
            }
            Stage::Claims => planner.changed_claims().map(put).collect(),
            Stage::Earmarks => planner.earmarks().map(put).collect(),
            Stage::ShownClaims => Vec::new(),
        }
    }
}

impl ShownClaim {
    /// Builds the claim's row. The object does not show the release policy, so the claim is kept
    /// until the operator reports which policy its pod requests.
    fn to_claim(&self, ledger: &Ledger) -> Arc<Claim> {
        let context = Context {
            ledger,
            revision: self.id.revision(),
            now_ms: ledger.ledger_time_ms(),
            wall_ms: ledger.wall_time_ms(),
        };
        let mut row = new_claim(&context, self.id, &self.name, Policy::Never);
        row.addresses.clone_from(&self.addresses);
        let life_cycle = row.life_cycle_mut();
        life_cycle.had_holder = true;
        life_cycle.is_policy_assumed = true;
        Arc::new(row)
    }
}

/// Compares a ledger with a copy that has changes which the ledger lacks.
#[derive(Clone, Copy)]
struct Planner<'a> {
    ledger: &'a Ledger,
    copy: &'a Ledger,
    fork: &'a Fork,
}

impl Planner<'_> {
    fn deleted_claims(self) -> impl Iterator<Item = Record> {
        let is_deleted = move |own: &&Arc<Claim>| match self.copy.claim_named(&own.name) {
            None => self.fork.is_untouched(own),
            // Delete a slot's claim if the copy has other addresses for it. The old addresses would
            // otherwise block the update of the template's ranges.
            Some(copied) => {
                own.name.template().is_some()
                    && own.addresses != copied.addresses
                    && !self.fork.overrides(self.ledger, copied)
            }
        };
        let deleted = self.ledger.claims().filter(is_deleted);
        deleted.cloned().map(Record::Claim)
    }

    fn is_deleted(self, setting: &Record) -> bool {
        self.fork.shared.0 > 0
            && rows::find(self.copy, setting).is_none()
            && !self.fork.has_changed(setting)
    }

    /// Returns those of the copy's nodes or settings that differ from the ledger's, unless the
    /// ledger has changed them later.
    fn changed(self, rows: impl Iterator<Item = Record>) -> impl Iterator<Item = Record> {
        rows.filter(move |row| !self.fork.has_changed(row))
            .filter_map(move |row| rows::translate(row, self.copy, self.ledger))
            .filter(move |row| rows::find(self.ledger, row).as_ref() != Some(row))
    }

    fn changed_claims(self) -> impl Iterator<Item = Record> {
        let is_changed = move |copied: &&Arc<Claim>| {
            let is_same = self.ledger.claim_named(&copied.name).is_some_and(|own| {
                own.addresses == copied.addresses && updated_claim(own, copied) == **own
            });
            !is_same && !self.fork.overrides(self.ledger, copied)
        };
        let changed = self.copy.claims().filter(is_changed).cloned();
        changed.filter_map(move |row| rows::translate(Record::Claim(row), self.copy, self.ledger))
    }

    /// Returns the earmarks to which the copy adds a former or waiting claim. The earmarks of next
    /// addresses come with their claims instead.
    fn earmarks(self) -> impl Iterator<Item = Record> {
        self.copy.earmarks().iter().filter_map(move |copied| {
            let address = copied.address;
            let own = self.ledger.earmark(address);
            let former = own.and_then(|own| own.former.as_ref());
            let awaited_by = own.and_then(|own| own.awaited_by.as_ref());
            let is_next_address = self.copy.is_next_address(copied);
            let waiting = copied.awaited_by.as_ref().filter(|_| !is_next_address);
            // A claim cannot get its former address back from a pod that has been given it since.
            let is_unused = self.ledger.holder(address).is_none();
            let copied_former = copied.former.as_ref().filter(|_| is_unused);
            let row = Earmark {
                address,
                vswitch: self.ledger.vswitch_containing(address)?.id,
                former: former.or(copied_former).cloned(),
                awaited_by: awaited_by.or(waiting).cloned(),
            };
            let has_more = row.former.as_ref() != former || row.awaited_by.as_ref() != awaited_by;
            (has_more && self.ledger.claim_with(address).is_none())
                .then(|| Record::Earmark(Arc::new(row)))
        })
    }

    /// Returns each identity for which the copy has revocations that the ledger lacks. The returned
    /// rows include those revocations.
    fn revocations(self) -> impl Iterator<Item = Record> {
        self.copy.identities().values().filter_map(move |copied| {
            let own = self.ledger.identities().get(&copied.name);
            let mut row = own.map_or_else(
                || Identity {
                    revocations: Vec::new(),
                    ..(**copied).clone()
                },
                |own| (**own).clone(),
            );
            let mut added = copied.revocations.clone();
            added.retain(|revocation| !row.revocations.contains(revocation));
            let has_more = !added.is_empty();
            row.revocations.extend(added);
            has_more.then(|| Record::Identity(Arc::new(row)))
        })
    }
}

/// Leaves out the commands that would break one of the ledger's invariants. A setting from one
/// branch of history can contradict a row from the other, such as a template that no longer has the
/// slot of a running pod.
fn keep_consistent(ledger: &Ledger, mut commands: Vec<MergeCopy>) -> Vec<MergeCopy> {
    if commands.is_empty() {
        return commands;
    }
    let violations = invariant::check_all(ledger).len();
    let is_consistent = |after: &Ledger| invariant::check_all(after).len() <= violations;
    if !is_consistent(&try_out(ledger, &commands)) {
        let mut trial = ledger.clone();
        commands.retain(|command| {
            let after = try_out(&trial, std::slice::from_ref(command));
            let is_kept = is_consistent(&after);
            if is_kept {
                trial = after;
            }
            is_kept
        });
    }
    commands
}

/// Applies the commands to a clone of the ledger.
fn try_out(ledger: &Ledger, commands: &[MergeCopy]) -> Ledger {
    let header = Header {
        ledger_time_ms: ledger.ledger_time_ms(),
        wall_time_ms: ledger.wall_time_ms(),
    };
    let proposals = commands.iter().map(|command| Proposal {
        principal: Principal::new("trial").expect("a plain word is a valid name"),
        request_id: RequestId::new("").expect("the empty id is valid"),
        trace_id: None,
        reason: Reason::new("").expect("the empty reason is valid"),
        facts: None,
        command: Command::MergeCopy(command.clone()),
    });
    let mut trial = ledger.clone();
    trial.apply(&header, proposals.collect());
    trial
}
