//! A copy of the ledger on which an import is tried, and what has come of each row.

use crate::grpc::decode::Decoded;
use berth_domain::Ledger;
use berth_domain::command::{Command, Header, ImportStep, Proposal};
use berth_domain::id::{ClaimName, VSwitchId};
use berth_proto::v1;
use berthd_leader::{Clearance, return_of};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// What comes of a row; see usage.proto.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Change,
    Keep,
    Skip(String),
    Refuse(String),
    Unchecked,
}

pub(in crate::grpc::admin) struct Trial {
    pub ledger: Ledger,
    /// Those that have changed the copy.
    pub steps: Vec<ImportStep>,
    /// What agents have to return before the reservations can be made.
    pub lent: BTreeMap<VSwitchId, BTreeSet<IpAddr>>,
    /// What the claims wait for.
    pub clearance: Clearance,
    /// With their rows.
    pub new_claims: Vec<(u32, ClaimName)>,
    actions: BTreeMap<u32, Action>,
    /// Who asks, and why.
    template: Proposal,
    revision: u64,
}

impl Action {
    pub(crate) fn of_change(is_changed: bool) -> Self {
        if is_changed { Self::Change } else { Self::Keep }
    }
}

impl Trial {
    /// `template` is an import without steps; a cluster whose version is too low refuses that already.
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

    /// Tries a step, and keeps it if it changes something; says whether it does.
    pub fn step(&mut self, step: ImportStep) -> Decoded<bool> {
        let is_changed = self.apply(step.clone().command(&self.ledger))?;
        self.steps.extend(is_changed.then_some(step));
        Ok(is_changed)
    }

    /// Changes only the copy.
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

    /// If an agent has borrowed this address and can be asked for it, goes on as if it had returned it.
    pub(crate) fn expect_back(&mut self, vswitch: VSwitchId, address: IpAddr) {
        if return_of(&self.ledger, address).is_some_and(|returned| self.apply(returned).is_ok()) {
            self.lent.entry(vswitch).or_default().insert(address);
        }
    }

    /// Takes back an address that the next claim names, if it is warm or that claim's own cooling one.
    pub(super) fn clear(&mut self, address: IpAddr, own_cooling: &BTreeSet<IpAddr>) {
        let reclaim = self
            .clearance
            .clear(&mut self.ledger, address, own_cooling, &self.template);
        self.steps.extend(reclaim.map(ImportStep::Reclaim));
    }

    pub(super) fn note(&mut self, row: u32, action: Action) {
        // A row may have several parts, and a caller may give two rows one number. That must not hide a refusal or a change.
        match (self.actions.get(&row), &action) {
            (Some(Action::Refuse(_)), _) | (Some(_), Action::Keep) => {}
            _ => {
                self.actions.insert(row, action);
            }
        }
    }

    pub fn refuse(&mut self, row: u32, why: impl ToString) {
        self.note(row, Action::Refuse(why.to_string()));
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.actions
            .values()
            .any(|action| matches!(action, Action::Refuse(_)))
    }

    pub fn response(&self) -> v1::ImportRowsResponse {
        let result = |(row, action): (&u32, &Action)| {
            let (action, cause) = match action {
                Action::Create => ("create", ""),
                Action::Change => ("change", ""),
                Action::Keep => ("keep", ""),
                Action::Skip(cause) => ("skip", cause.as_str()),
                Action::Refuse(cause) => ("refuse", cause.as_str()),
                Action::Unchecked => ("unchecked", ""),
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
