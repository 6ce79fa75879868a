//! The trial run of an import. It applies the rows to a copy of the ledger, and records the result
//! of each row.

use berth_domain::Ledger;
use berth_domain::command::{Command, Header, ImportStep, Proposal};
use berth_domain::id::{ClaimName, VSwitchId};
use berth_proto::v1;
use berth_proto::v1::RowAction;
use berthd_api::grpc::decode::Decoded;
use berthd_leader::{Clearance, return_command};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The result of importing one row. The values are documented in usage.proto.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Change,
    Keep,
    Skip(String),
    Refuse(String),
    Unchecked,
}

pub(crate) struct Trial {
    pub ledger: Ledger,
    /// The steps that have changed the copy of the ledger. Together they form the real import
    /// command.
    pub steps: Vec<ImportStep>,
    /// For each vSwitch, the addresses that are lent to agents and lie in the new reservations. The
    /// agents must return them before the import can be committed.
    pub lent: BTreeMap<VSwitchId, BTreeSet<IpAddr>>,
    /// What the import must wait for before the new claims can get their addresses.
    pub clearance: Clearance,
    /// The claims that the import creates, each with its row number.
    pub new_claims: Vec<(u32, ClaimName)>,
    actions: BTreeMap<u32, Action>,
    /// The proposal from which each step takes its caller and reason.
    template: Proposal,
    revision: u64,
}

impl Action {
    pub(crate) fn of_change(is_changed: bool) -> Self {
        if is_changed { Self::Change } else { Self::Keep }
    }
}

impl Trial {
    /// Starts a trial on a copy of the ledger. `template` must be an import without steps. It is
    /// applied first, so that a cluster version that is too low for imports fails immediately.
    pub fn new(ledger: Ledger, template: Proposal) -> Decoded<Self> {
        let mut trial = Self {
            revision: ledger.revision().0,
            ledger,
            steps: Vec::new(),
            lent: BTreeMap::new(),
            clearance: Clearance::default(),
            new_claims: Vec::new(),
            actions: BTreeMap::new(),
            template,
        };
        trial.apply(trial.template.command.clone())?;
        Ok(trial)
    }

    /// Applies a step to the copy of the ledger. If it changes something, adds it to `steps` and
    /// returns true.
    pub fn step(&mut self, step: ImportStep) -> Decoded<bool> {
        let is_changed = self.apply(step.clone().command(&self.ledger))?;
        self.steps.extend(is_changed.then_some(step));
        Ok(is_changed)
    }

    /// Applies a command to the copy of the ledger, without adding it to the import's steps.
    /// Returns true if it changed something.
    pub fn apply(&mut self, command: Command) -> Decoded<bool> {
        let header = Header {
            ledger_time_ms: self.ledger.ledger_time_ms(),
            wall_time_ms: berthd_leader::wall_clock::now_wall_ms(),
        };
        let proposal = Proposal {
            command,
            ..self.template.clone()
        };
        let applied = self.ledger.apply(&header, vec![proposal]);
        for answer in applied.answers {
            answer.result?;
        }
        Ok(!applied.groups.is_empty())
    }

    /// If this address is lent to an agent that has an open session, simulates its return in the
    /// copy of the ledger. Also records that it must be recalled before the real import.
    pub(crate) fn expect_back(&mut self, vswitch: VSwitchId, address: IpAddr) {
        if return_command(&self.ledger, address)
            .is_some_and(|returned| self.apply(returned).is_ok())
        {
            self.lent.entry(vswitch).or_default().insert(address);
        }
    }

    /// Adds a step that frees an address for the next claim, if that is possible. It is possible if
    /// a node has only pre-allocated the address, or if that same claim recently released it (it is
    /// in `own_cooling`).
    pub(super) fn clear(&mut self, address: IpAddr, own_cooling: &BTreeSet<IpAddr>) {
        let reclaim = self
            .clearance
            .clear(&mut self.ledger, address, own_cooling, &self.template);
        self.steps.extend(reclaim.map(ImportStep::Reclaim));
    }

    pub(super) fn record(&mut self, row: u32, action: Action) {
        // The same row number can get several results, because a row may be split into several
        // parts or the caller may reuse a number. A refusal is never overwritten, and "keep" never
        // overwrites another result.
        match (self.actions.get(&row), &action) {
            (Some(Action::Refuse(_)), _) | (Some(_), Action::Keep) => {}
            _ => {
                self.actions.insert(row, action);
            }
        }
    }

    pub fn refuse(&mut self, row: u32, why: impl ToString) {
        self.record(row, Action::Refuse(why.to_string()));
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.actions
            .values()
            .any(|action| matches!(action, Action::Refuse(_)))
    }

    pub fn response(&self) -> v1::ImportRowsResponse {
        let result = |(row, action): (&u32, &Action)| {
            let (action, cause) = match action {
                Action::Create => (RowAction::Create, ""),
                Action::Change => (RowAction::Change, ""),
                Action::Keep => (RowAction::Keep, ""),
                Action::Skip(cause) => (RowAction::Skip, cause.as_str()),
                Action::Refuse(cause) => (RowAction::Refuse, cause.as_str()),
                Action::Unchecked => (RowAction::Unchecked, ""),
            };
            v1::RowResult {
                row: *row,
                action: action.into(),
                cause: cause.into(),
            }
        };
        v1::ImportRowsResponse {
            results: self.actions.iter().map(result).collect(),
            applied: false,
            revision: self.revision,
        }
    }
}
