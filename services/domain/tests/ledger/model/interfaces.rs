//! The naive model's part for all interfaces of a pod at once.

use super::lending::Word;
use super::naive::{Answer, Model, Said};
use berth_domain::command::*;
use berth_domain::id::AttachmentKey;
use berth_domain::row::{BOUND_AHEAD, UNKNOWN_PARAMETERS};
use std::collections::BTreeSet;

/// What was adopted or bound ahead is for its pod, whatever that asks for.
pub fn is_of_its_pod(old: &Bind) -> bool {
    [BOUND_AHEAD, UNKNOWN_PARAMETERS].contains(&old.parameters)
}

/// What was bound ahead is what the first that asks wants.
pub fn asked_by(old: &Bind, new: &Bind) -> [u8; 16] {
    if old.parameters == BOUND_AHEAD {
        new.parameters
    } else {
        old.parameters
    }
}

impl Model {
    /// One after the other; whoever calls this puts everything back if one is refused.
    pub fn bind_all(&mut self, all: &BindAll, mut next: u64) -> Answer {
        let binds = &all.binds;
        let is_strange = |bind: &Bind| {
            (&bind.pod, &bind.boot, bind.node) != (&binds[0].pod, &binds[0].boot, binds[0].node)
        };
        if binds.is_empty() || binds.len() > 16 || binds.iter().any(is_strange) {
            return Err("Invalid");
        }
        let names: BTreeSet<_> = binds.iter().map(|bind| &bind.key.interface).collect();
        if names.len() < binds.len() {
            return Err("Invalid");
        }
        let mut bound = Vec::new();
        for bind in binds {
            let was = self.clone();
            match self.bind_by(bind, Word::Nobodys, next) {
                Ok(Said::Bound(created, addresses)) => bound.push((created, addresses)),
                _ => return Err("NotAll"),
            }
            if !self.same_rows(&was) {
                self.revision = next;
                next += 1;
            }
        }
        Ok(Said::AllBound(bound))
    }

    /// What nobody has asked for beside sandboxes that have ended.
    pub fn end_ahead(&mut self, was: &Self, ended: &[AttachmentKey]) {
        for key in ended {
            let old = &was.sandboxes[key].bind;
            for (beside, row) in &was.sandboxes {
                let is_ahead = row.bind.parameters == BOUND_AHEAD
                    && beside.container == key.container
                    && row.bind.node == old.node
                    && row.bind.pod.name == old.pod.name;
                if is_ahead && !ended.contains(beside) {
                    self.end(beside, 0, false);
                }
            }
        }
    }
}
