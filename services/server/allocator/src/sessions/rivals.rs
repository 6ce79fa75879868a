//! Tells a rebooted machine from another machine with the same node name, such as a clone of its image. The boots of one machine
//! never overlap. So if the old boot renews after a new one has asked, the new one is another machine.

use berth_domain::id::{BootId, NodeIdentity};
use std::collections::BTreeMap;

/// As many as anybody will look for; the oldest is forgotten.
const RIVALS_MAX: usize = 8;
/// One that has not asked for so long is gone.
const KEPT_MS: u64 = 3_600_000;
/// People are shown who has asked within this time.
const SHOWN_MS: u64 = 60_000;

/// What a machine remembers of the boot before this one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Former {
    /// Its agent is of a release that does not say it.
    #[default]
    Unsaid,
    /// It remembers no earlier boot.
    None,
    /// This one, and when it wrote down its last renewal, by the clock of that boot.
    Boot(BootId, u64),
}

/// A machine that asks for a node's session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimant {
    pub boot: BootId,
    pub identity: Option<NodeIdentity>,
    /// What it remembers.
    pub former: Former,
}

/// A machine that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rival {
    pub boot: BootId,
    pub identity: Option<NodeIdentity>,
    /// Since it asked last.
    pub heard_ms_ago: u64,
}

#[derive(Debug)]
struct Row {
    claimant: Claimant,
    asked_at_ms: u64,
    /// The node's own boot was heard of since: it is not that machine after a reboot.
    is_another: bool,
    /// By its own word it is not. Agents try several words, so that proves nothing.
    says_another: bool,
}

/// By the boot that speaks for the node, and their own.
#[derive(Debug, Default)]
pub(super) struct Rivals {
    rows: BTreeMap<BootId, BTreeMap<BootId, Row>>,
}

// === impl Former ===

impl Former {
    /// When it wrote down the last renewal of this boot; none = it does not remember that one.
    pub fn of(&self, boot: &BootId) -> Option<u64> {
        match self {
            Self::Boot(known, at_ms) if known == boot => Some(*at_ms),
            _ => None,
        }
    }
}

// === impl Rivals ===

impl Rivals {
    /// One asks. `says_another`: it names another machine than the node's.
    pub fn ask(&mut self, speaks: &BootId, claimant: &Claimant, says_another: bool, now_ms: u64) {
        let rows = self.rows.entry(speaks.clone()).or_default();
        let known = rows.remove(&claimant.boot);
        let row = Row {
            claimant: claimant.clone(),
            asked_at_ms: now_ms,
            is_another: known.is_some_and(|known| known.is_another),
            says_another,
        };
        rows.insert(claimant.boot.clone(), row);
        if rows.len() > RIVALS_MAX {
            let oldest = rows.iter().min_by_key(|(_, row)| row.asked_at_ms);
            let oldest = oldest.map(|(boot, _)| boot.clone());
            oldest.and_then(|boot| rows.remove(&boot));
        }
    }

    /// The node's own boot is heard of. What it sent before its end may come late: a machine that remembers that is the same one.
    pub fn heard(&mut self, speaks: &BootId, sent_at_ms: u64) {
        for row in self
            .rows
            .get_mut(speaks)
            .into_iter()
            .flat_map(BTreeMap::values_mut)
        {
            let remembered = row.claimant.former.of(speaks);
            row.is_another |= remembered.is_none_or(|at_ms| sent_at_ms > at_ms);
        }
    }

    /// Whether this one is certainly not the node's machine.
    pub(crate) fn is_another(&self, speaks: &BootId, boot: &BootId) -> bool {
        let row = self.rows.get(speaks).and_then(|rows| rows.get(boot));
        row.is_some_and(|row| row.is_another)
    }

    /// The boots that have asked while the node's own was still heard.
    pub fn known_clones(&self, speaks: &BootId) -> Vec<BootId> {
        let rows = self.rows.get(speaks).into_iter().flatten();
        let clones = rows.filter(|(_, row)| row.is_another);
        clones.map(|(boot, _)| boot.clone()).collect()
    }

    /// Another boot speaks for the node now.
    pub fn settle(&mut self, speaks: &BootId) {
        self.rows.remove(speaks);
    }

    /// Who has asked lately and is another machine.
    pub fn shown(&self, speaks: &BootId, now_ms: u64) -> Vec<Rival> {
        let rows = self.rows.get(speaks).into_iter().flat_map(BTreeMap::values);
        let rows = rows.filter(|row| row.is_another || row.says_another);
        let rivals = rows.map(|row| Rival {
            boot: row.claimant.boot.clone(),
            identity: row.claimant.identity.clone(),
            heard_ms_ago: now_ms.saturating_sub(row.asked_at_ms),
        });
        rivals
            .filter(|rival| rival.heard_ms_ago < SHOWN_MS)
            .collect()
    }

    /// Forgets who asks no more.
    pub fn look(&mut self, now_ms: u64) {
        self.rows.retain(|_, rows| {
            rows.retain(|_, row| now_ms < row.asked_at_ms + KEPT_MS);
            !rows.is_empty()
        });
    }
}
