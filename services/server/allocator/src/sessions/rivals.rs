//! Distinguishes a rebooted machine from another machine with the same node name, such as a clone
//! of its disk image.
//!
//! Two boots of one machine never run at the same time. So if the old boot renews its session after
//! a new boot has asked for the node, the new boot must be on a different machine.

use berth_domain::id::{BootId, NodeIdentity};
use std::collections::BTreeMap;

/// The maximum number of other machines that are remembered for trying to use one node's name. That
/// is enough for troubleshooting. The oldest entry is dropped first.
const RIVALS_MAX: usize = 8;
/// How long a competing machine is remembered after its last request.
const KEPT_MS: u64 = 3_600_000;
/// A competing machine is shown to users only if it has made a request within this time.
const SHOWN_MS: u64 = 60_000;

/// What an agent reports about its machine's previous boot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Former {
    /// The request does not say. Agents always do, but the load tester does not, and neither does
    /// the leader when it registers a node that has no agent.
    #[default]
    Unreported,
    /// The machine has no record of an earlier boot.
    None,
    /// The ID of the previous boot, and the time of the last session renewal that the agent saved
    /// during that boot. The time is on that boot's clock.
    Boot(BootId, u64),
}

/// A machine that requests a session for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimant {
    pub boot: BootId,
    pub identity: Option<NodeIdentity>,
    /// What the machine has recorded about its previous boot.
    pub former: Former,
}

/// A machine that asked for a node's session, but was rejected because another machine is already
/// running as that node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rival {
    pub boot: BootId,
    pub identity: Option<NodeIdentity>,
    /// The time since the machine's last request.
    pub heard_ms_ago: u64,
}

#[derive(Debug)]
struct Row {
    claimant: Claimant,
    asked_at_ms: u64,
    /// True if the node's current boot has renewed its session since this request. That proves that
    /// the requester is not the same machine after a reboot.
    is_another: bool,
    /// True if the requester reported a different identity than the node's. That is no proof,
    /// because an agent may try several identities.
    has_other_identity: bool,
}

/// The other machines that have tried to use a node's name. The outer key is the node's current
/// boot ID, and the inner key is the other machine's boot ID.
#[derive(Debug, Default)]
pub(super) struct Rivals {
    rows: BTreeMap<BootId, BTreeMap<BootId, Row>>,
}

// === impl Former ===

impl Former {
    /// Returns the time of the last renewal that the machine saved during `boot`, or `None` if that
    /// is not its recorded previous boot.
    pub fn of(&self, boot: &BootId) -> Option<u64> {
        match self {
            Self::Boot(known, at_ms) if known == boot => Some(*at_ms),
            _ => None,
        }
    }
}

// === impl Rivals ===

impl Rivals {
    /// Records that a machine has asked for a node's session. `current_boot` is the node's current
    /// boot ID. `has_other_identity` is true if the machine reported a different identity than the
    /// node's.
    pub fn record_request(
        &mut self,
        current_boot: &BootId,
        claimant: &Claimant,
        has_other_identity: bool,
        now_ms: u64,
    ) {
        let rows = self.rows.entry(current_boot.clone()).or_default();
        let known = rows.remove(&claimant.boot);
        let row = Row {
            claimant: claimant.clone(),
            asked_at_ms: now_ms,
            is_another: known.is_some_and(|known| known.is_another),
            has_other_identity,
        };
        rows.insert(claimant.boot.clone(), row);
        if rows.len() > RIVALS_MAX {
            let oldest = rows
                .iter()
                .min_by_key(|(_, row)| row.asked_at_ms)
                .map(|(boot, _)| boot.clone());
            oldest.and_then(|boot| rows.remove(&boot));
        }
    }

    /// Records a session renewal from the node's current boot. That boot is evidently still
    /// running, so the other boots that asked for the node are marked as different machines.
    ///
    /// There is one exception. A new boot may have this very renewal in the record of its previous
    /// boot. It is then the same machine after a reboot, and the renewal merely arrived late.
    pub fn record_renewal(&mut self, current_boot: &BootId, sent_at_ms: u64) {
        for row in self
            .rows
            .get_mut(current_boot)
            .into_iter()
            .flat_map(BTreeMap::values_mut)
        {
            let remembered = row.claimant.former.of(current_boot);
            row.is_another |= remembered.is_none_or(|at_ms| sent_at_ms > at_ms);
        }
    }

    /// Returns true if `boot` is certainly on a different machine than the node's current boot.
    pub(crate) fn is_another(&self, current_boot: &BootId, boot: &BootId) -> bool {
        let row = self.rows.get(current_boot).and_then(|rows| rows.get(boot));
        row.is_some_and(|row| row.is_another)
    }

    /// Returns the boots that asked for the node while its current boot was still renewing its
    /// session.
    pub fn known_clones(&self, current_boot: &BootId) -> Vec<BootId> {
        let rows = self.rows.get(current_boot).into_iter().flatten();
        let clones = rows.filter(|(_, row)| row.is_another);
        clones.map(|(boot, _)| boot.clone()).collect()
    }

    /// Called when a new boot has taken over a node. Forgets the other machines that had competed
    /// with the old boot for that node.
    pub fn forget(&mut self, old_boot: &BootId) {
        self.rows.remove(old_boot);
    }

    /// Returns the other machines that have recently asked for the node, for display to users.
    pub fn recent_rivals(&self, current_boot: &BootId, now_ms: u64) -> Vec<Rival> {
        let rows = self
            .rows
            .get(current_boot)
            .into_iter()
            .flat_map(BTreeMap::values)
            .filter(|row| row.is_another || row.has_other_identity);
        let rivals = rows.map(|row| Rival {
            boot: row.claimant.boot.clone(),
            identity: row.claimant.identity.clone(),
            heard_ms_ago: now_ms.saturating_sub(row.asked_at_ms),
        });
        rivals
            .filter(|rival| rival.heard_ms_ago < SHOWN_MS)
            .collect()
    }

    /// Forgets the machines that have made no request for `KEPT_MS`.
    pub fn forget_expired(&mut self, now_ms: u64) {
        self.rows.retain(|_, rows| {
            rows.retain(|_, row| now_ms < row.asked_at_ms + KEPT_MS);
            !rows.is_empty()
        });
    }
}
