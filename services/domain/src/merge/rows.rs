//! Identifies the rows of a copy by name. IDs cannot do that, because they are revision numbers,
//! and two branches of history give the same numbers to different rows.

use crate::Ledger;
use crate::id::{NodeId, VSwitchId};
use crate::row::{Change, Record};
use std::fmt;
use std::sync::Arc;

/// The kind and name of a claim, node or setting.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowName {
    kind: &'static str,
    name: String,
}

impl RowName {
    /// Returns the row's name, or `None` for a kind of row that is not merged.
    pub fn of(row: &Record) -> Option<Self> {
        let (kind, name) = match row {
            Record::VSwitch(row) => ("vSwitch", row.name.to_string()),
            Record::NodePool(row) => ("node pool", row.name.to_string()),
            Record::PodNetworking(row) => ("PodNetworking", row.name.to_string()),
            Record::ClaimTemplate(row) => ("claim template", row.name.to_string()),
            Record::Quota(row) => ("quota", format!("{}/{}", row.cluster, row.namespace)),
            Record::BgpPeer(row) => ("BGP peer", row.name.to_string()),
            Record::Identity(row) => ("identity", row.name.to_string()),
            Record::Acknowledgement(row) => ("acknowledgement", row.finding.to_string()),
            Record::Node(row) => ("node", row.name.to_string()),
            Record::Claim(row) => ("claim", row.name.to_string()),
            Record::Earmark(row) => ("earmark", row.address.to_string()),
            _ => return None,
        };
        Some(Self { kind, name })
    }

    /// Returns the name of the node or setting that a change creates, updates or deletes.
    pub(super) fn of_change(change: &Change) -> Option<Self> {
        macro_rules! row_of {
            ($($kind:ident)*) => {
                match change {
                    $(Change::$kind { before, after, .. } => {
                        Record::$kind(after.as_ref().or(before.as_ref())?.clone())
                    })*
                    _ => return None,
                }
            };
        }
        let row = row_of!(
            VSwitch NodePool PodNetworking ClaimTemplate Quota BgpPeer Acknowledgement Node
        );
        Self::of(&row)
    }
}

impl fmt::Display for RowName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

/// Returns the ledger's row that has the same kind and name as `row`.
pub(crate) fn find(ledger: &Ledger, row: &Record) -> Option<Record> {
    Some(match row {
        Record::VSwitch(row) => Record::VSwitch(ledger.vswitch_named(&row.name)?.clone()),
        Record::NodePool(row) => Record::NodePool(ledger.node_pool_named(&row.name)?.clone()),
        Record::PodNetworking(row) => {
            Record::PodNetworking(ledger.pod_networking_named(&row.name)?.clone())
        }
        Record::ClaimTemplate(row) => {
            Record::ClaimTemplate(ledger.claim_template(&row.name)?.clone())
        }
        Record::Quota(row) => Record::Quota(ledger.quota(&row.cluster, &row.namespace)?.quota),
        Record::BgpPeer(row) => Record::BgpPeer(ledger.bgp_peer(&row.name)?.clone()),
        Record::Identity(row) => Record::Identity(ledger.identities().get(&row.name)?.clone()),
        Record::Acknowledgement(row) => {
            Record::Acknowledgement(ledger.acknowledgements().get(&row.finding)?.clone())
        }
        Record::Node(row) => Record::Node(ledger.node_named(&row.name)?.clone()),
        Record::Claim(row) => Record::Claim(ledger.claim_named(&row.name)?.clone()),
        Record::Earmark(row) => Record::Earmark(ledger.earmark(row.address)?.clone()),
        _ => return None,
    })
}

/// Returns the ledger's settings, except for vSwitches, which have their own stage. Identities are
/// left out too, because a merge only adds revocations to them.
pub(super) fn settings(ledger: &Ledger) -> impl Iterator<Item = Record> {
    let acknowledgements = ledger.acknowledgements().values().cloned();
    (ledger.node_pools().cloned().map(Record::NodePool))
        .chain(ledger.pod_networkings().cloned().map(Record::PodNetworking))
        .chain(ledger.claim_templates().cloned().map(Record::ClaimTemplate))
        .chain(ledger.quotas().cloned().map(Record::Quota))
        .chain(ledger.bgp_peers().cloned().map(Record::BgpPeer))
        .chain(acknowledgements.map(Record::Acknowledgement))
}

pub(super) fn vswitches(ledger: &Ledger) -> impl Iterator<Item = Record> {
    ledger.vswitches().cloned().map(Record::VSwitch)
}

/// Returns a row of `copy` with its references changed to the IDs that `ledger` uses. Returns
/// `None` if the row needs a vSwitch or pool that `ledger` lacks.
pub(super) fn translate(mut row: Record, copy: &Ledger, ledger: &Ledger) -> Option<Record> {
    let vswitch = |id: &VSwitchId| Some(ledger.vswitch_named(&copy.vswitch(*id)?.name)?.id);
    let node = |id: NodeId| Some(ledger.node_named(&copy.node(id)?.name)?.id);
    match &mut row {
        Record::NodePool(row) => {
            let row = Arc::make_mut(row);
            row.vswitches = row.vswitches.iter().map(vswitch).collect::<Option<_>>()?;
            row.draining = row.draining.iter().filter_map(vswitch).collect();
        }
        Record::PodNetworking(row) => {
            let spec = &mut Arc::make_mut(row).spec;
            spec.vswitches = spec.vswitches.iter().map(vswitch).collect::<Option<_>>()?;
        }
        Record::ClaimTemplate(row) => Arc::make_mut(row).vswitch = vswitch(&row.vswitch)?,
        Record::Node(row) => {
            let row = Arc::make_mut(row);
            row.fences = Default::default();
            row.reported_in = None;
            if let Some(pool) = &mut row.pool {
                *pool = ledger.node_pool_named(&copy.node_pool(*pool)?.name)?.id;
            }
        }
        Record::Claim(row) if row.next.is_some() => {
            let row = Arc::make_mut(row);
            row.next = row.next.take().and_then(|mut next| {
                Arc::make_mut(&mut next).vswitch = vswitch(&next.vswitch)?;
                Some(next)
            });
        }
        Record::Claim(row) if row.egress.is_some() => {
            let egress = Arc::make_mut(Arc::make_mut(row).egress.as_mut()?);
            let translate_node = |id: &mut NodeId| node(*id).map(|own| *id = own).is_some();
            egress.former_announcers.retain_mut(translate_node);
            egress
                .blocks
                .retain_mut(|block| translate_node(&mut block.node));
            egress
                .announcers
                .retain_mut(|announcer| translate_node(&mut announcer.node));
        }
        _ => {}
    }
    Some(row)
}
