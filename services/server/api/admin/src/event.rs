//! Converts history events to API messages. Each changed row is described in a sentence for people,
//! and address states are also sent as enum values for programs.

pub(crate) mod facts;
mod rows;
mod settings;
#[cfg(test)]
mod tests;

use berth_domain::command::CommandKind;
use berth_domain::event::EventGroup;
use berth_domain::id::{AttachmentKey, ClaimId, NodeId, NodePoolId, VSwitchId};
use berth_domain::row::{
    AddressState, Allocation, Change, Claim, ClaimState, Eni, Reservation, Stray, UNKNOWN_NODES,
};
use berth_proto::v1;
use berthd_allocator::request::policy_annotation_value;
use berthd_replica::codec::hex;
use berthd_replica::history::reservation_change;
use settings::Settings;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The names of the nodes, vSwitches and pools that rows refer to by ID. An object that is missing
/// here is shown by its ID.
#[derive(Debug, Default)]
pub struct Names {
    /// The names of nodes, including removed ones that the history still records.
    pub nodes: BTreeMap<NodeId, String>,
    /// The names of vSwitches, including deleted ones that old events still refer to.
    pub vswitches: BTreeMap<VSwitchId, String>,
    /// The names of the pools that currently exist.
    pub pools: BTreeMap<NodePoolId, String>,
}

/// A description of one row before and after a change, with the row's kind and key.
struct Sides {
    kind: &'static str,
    key: String,
    before: Option<String>,
    after: Option<String>,
}

pub(crate) fn group(group: &EventGroup, names: &Names) -> v1::EventGroup {
    let writer = Writer { group, names };
    v1::EventGroup {
        revision: group.revision.0,
        ledger_time_ms: group.ledger_time_ms,
        wall_time_ms: group.wall_time_ms,
        principal: group.principal.to_string(),
        request_id: group.request_id.to_string(),
        trace_id: group.trace_id.map(|id| hex(&id)).unwrap_or_default(),
        cause: group.cause.to_string(),
        reason: group.reason.to_string(),
        changes: group
            .changes
            .iter()
            .map(|change| writer.change(change))
            .collect(),
        chain: hex(&group.chain.0),
        continues: false,
    }
}

/// Describes how an event group changed the reservation that covers `address`. The result is
/// formatted as a change to the address itself. Returns `None` if the group did not change that
/// reservation.
pub(crate) fn reservation(group: &EventGroup, address: IpAddr) -> Option<v1::RowChange> {
    let side = |side: Option<&Reservation>| {
        let Some(reservation) = side else {
            return ("not reserved".to_owned(), v1::AddressState::Free);
        };
        let range =
            (reservation.range.size() > 1).then(|| format!("as part of {}", reservation.range));
        let until = reservation
            .until_wall_ms
            .map(|until| format!("until {}", berthd_leader::wall_clock::date(until)));
        let parts: Vec<String> = [Some(reservation.purpose()), range, until]
            .into_iter()
            .flatten()
            .collect();
        (parts.join(", "), v1::AddressState::Excluded)
    };
    let [(before, state_before), (after, state_after)] =
        reservation_change(group, address)?.map(side);
    Some(v1::RowChange {
        kind: "address".into(),
        key: address.to_string(),
        before,
        after,
        state_before: state_before.into(),
        state_after: state_after.into(),
        address: address.to_string(),
        ..Default::default()
    })
}

/// Converts an address state to its API enum value.
pub(crate) fn state(state: &AddressState) -> v1::AddressState {
    use v1::AddressState as Wire;
    match state {
        AddressState::Free { .. } => Wire::Free,
        AddressState::Reserved { .. } => Wire::Reserved,
        AddressState::Idle { .. } | AddressState::Lent { .. } => Wire::Idle,
        AddressState::Bound { .. } => Wire::Bound,
        AddressState::Cooling { .. } => Wire::Cooling,
        AddressState::Releasing { .. } => Wire::Releasing,
        AddressState::Held { .. } => Wire::Held,
        AddressState::Disputed { .. } => Wire::Disputed,
        AddressState::Quarantined { .. } => Wire::Quarantined,
        AddressState::Foreign | AddressState::Answered { .. } => Wire::Foreign,
        AddressState::Excluded => Wire::Excluded,
    }
}

// === impl Names ===

impl Names {
    /// Returns the IDs of the nodes that an event group refers to, whose names are needed to format
    /// it.
    pub fn nodes_in(group: &EventGroup) -> BTreeSet<NodeId> {
        let mut ids = BTreeSet::new();
        for change in &group.changes {
            match change {
                Change::Address { before, after, .. } => {
                    ids.extend(before.iter().chain(after).filter_map(AddressState::node));
                }
                Change::Allocation { before, after, .. } => {
                    ids.extend(before.iter().chain(after).map(|row| row.node));
                }
                Change::Claim { before, after, .. } => {
                    let egress = before.iter().chain(after).flat_map(|row| &row.egress);
                    ids.extend(egress.flat_map(|state| state.holders()));
                    ids.extend(
                        before
                            .iter()
                            .chain(after)
                            .filter_map(|row| match &row.state {
                                ClaimState::Bound { node, .. } => Some(*node),
                                ClaimState::Held { .. } => None,
                            }),
                    );
                }
                Change::PortBlocks(change) => {
                    let blocks = change.before.iter().chain(&change.after);
                    ids.extend(blocks.map(|block| block.node));
                }
                Change::OwedReport { node, .. }
                | Change::Stray { node, .. }
                | Change::Session { node, .. } => {
                    ids.insert(*node);
                }
                Change::Eni { before, after, .. } => {
                    ids.extend(before.iter().chain(after).map(|row| row.node));
                }
                _ => {}
            }
        }
        ids
    }
}

struct Writer<'a> {
    group: &'a EventGroup,
    names: &'a Names,
}

// === impl Writer ===

impl Writer<'_> {
    fn change(&self, change: &Change) -> v1::RowChange {
        let (state_before, state_after) = match change {
            Change::Address { before, after, .. } => (side(before), side(after)),
            _ => (0, 0),
        };
        let sides = self.sides(change);
        v1::RowChange {
            kind: sides.kind.into(),
            key: sides.key,
            before: sides.before.unwrap_or_default(),
            after: sides.after.unwrap_or_default(),
            state_before,
            state_after,
            ..facts::of_change(self.group, change, self.names)
        }
    }

    fn sides(&self, change: &Change) -> Sides {
        match change {
            // Describe the address both before and after the change, even if the ledger has no row
            // for it at one of those times. An address without a row is free and has never been
            // used.
            Change::Address {
                address,
                before,
                after,
                ..
            } => sides(
                "address",
                address.to_canonical().to_string(),
                Some(self.previous_address(before.as_ref())),
                Some(self.address(after.as_ref())),
            ),
            Change::Allocation { key, before, after } => sides(
                "allocation",
                key.to_string(),
                before.as_ref().map(|row| self.allocation(row)),
                after.as_ref().map(|row| self.allocation(row)),
            ),
            Change::Claim { id, before, after } => {
                let name = either(before, after).map(|row| row.name.to_string());
                sides(
                    "claim",
                    name.unwrap_or_else(|| format!("claim {id}")),
                    before.as_ref().map(|row| self.claim(row)),
                    after.as_ref().map(|row| self.claim(row)),
                )
            }
            Change::PortBlocks(change) => {
                let text = |blocks| Some(rows::changed_blocks(blocks, |node| self.node_name(node)));
                sides(
                    "claim",
                    change.name.to_string(),
                    text(&change.before),
                    text(&change.after),
                )
            }
            Change::Node { id, before, after } => {
                let name = either(before, after)
                    .map(|row| row.name.to_string())
                    .unwrap_or_else(|| format!("node {id}"));
                let [before, after] =
                    self.describe_with_settings(before, after, rows::node, settings::node);
                sides("node", name, before, after)
            }
            Change::VSwitch { id, before, after } => {
                let name = either(before, after)
                    .map(|row| row.name.to_string())
                    .unwrap_or_else(|| format!("vSwitch {id}"));
                let settings = if self.group.is_trimmed {
                    settings::trimmed_vswitch
                } else {
                    settings::vswitch
                };
                let [before, after] =
                    self.describe_with_settings(before, after, rows::vswitch, settings);
                sides("vswitch", name, before, after)
            }
            Change::Tombstone { key, before, after } => {
                let expires = |at_ms: u64| format!("kept for {}", self.time_until(at_ms));
                let before = before.as_ref().map(|row| match row.expires_at_ms {
                    at_ms if self.has_passed(at_ms) => "kept (period over)".into(),
                    at_ms => expires(at_ms),
                });
                let after = after.as_ref().map(|row| expires(row.expires_at_ms));
                sides("tombstone", key.to_string(), before, after)
            }
            Change::Request {
                principal,
                id,
                before,
                after,
            } => {
                let known = "answered".to_owned();
                let before = before.as_ref().map(|_| known.clone());
                let after = after.as_ref().map(|_| known);
                sides("request", format!("{principal}/{id}"), before, after)
            }
            Change::Cluster { before, after } if before.clock_step != after.clock_step => {
                let [before, after] = [before, after].map(|row| {
                    let step = row.clock_step?;
                    let [from, to] =
                        [step.from_wall_ms, step.to_wall_ms].map(berthd_leader::wall_clock::date);
                    Some(format!("jumped from {from} to {to}"))
                });
                sides("cluster", "clock".into(), before, after)
            }
            Change::Cluster { before, after }
                if before.version == after.version && before != after =>
            {
                let [before, after] = [before, after].map(|row| Some(rows::cloud(row)));
                sides("cluster", "cloud".into(), before, after)
            }
            Change::Cluster { before, after } => Sides {
                kind: "cluster",
                key: "version".into(),
                before: Some(before.version.to_string()),
                after: Some(after.version.to_string()),
            },
            Change::Member { id, before, after } => {
                let [before, after] =
                    self.describe_with_settings(before, after, rows::member, settings::member);
                sides("member", id.to_string(), before, after)
            }
            Change::Recovery { before, after } => sides(
                "recovery",
                either(before, after).map_or_else(String::new, |row| row.cluster.to_string()),
                text(before, rows::recovery),
                text(after, rows::recovery),
            ),
            Change::OwedReport {
                node,
                before,
                after,
            } => {
                let name = match *node {
                    UNKNOWN_NODES => "the nodes that joined since the backup".to_owned(),
                    node => self.node_name(node),
                };
                let owed = |owes: bool| owes.then(|| "waiting for its recovery report".to_owned());
                sides("report", name, owed(*before), owed(*after))
            }
            Change::Eni {
                number,
                before,
                after,
            } => sides(
                "eni",
                either(before, after)
                    .and_then(|row| row.id.as_ref())
                    .map_or_else(|| format!("ENI {number}"), ToString::to_string),
                before.as_ref().map(|row| self.eni(row)),
                after.as_ref().map(|row| self.eni(row)),
            ),
            Change::NodePool { before, after, .. } => {
                let name = either(before, after).map(|row| row.name.to_string());
                let [before, after] =
                    self.describe_with_settings(before, after, rows::pool, settings::pool);
                sides("node pool", name.unwrap_or_default(), before, after)
            }
            Change::PodNetworking { before, after, .. } => {
                let name = either(before, after).map(|row| row.name.to_string());
                let row = rows::pod_networking;
                let settings = settings::pod_networking;
                let [before, after] = self.describe_with_settings(before, after, row, settings);
                sides("pod networking", name.unwrap_or_default(), before, after)
            }
            Change::BgpPeer {
                name,
                before,
                after,
            } => {
                let [before, after] =
                    self.describe_with_settings(before, after, rows::bgp_peer, settings::bgp_peer);
                sides("bgp peer", name.to_string(), before, after)
            }
            Change::ClaimTemplate {
                name,
                before,
                after,
            } => sides(
                "claim template",
                name.to_string(),
                text(before, rows::claim_template),
                text(after, rows::claim_template),
            ),
            Change::Quota {
                cluster,
                namespace,
                before,
                after,
            } => {
                let before = text(before, rows::quota);
                let after = text(after, rows::quota);
                sides("quota", format!("{cluster}/{namespace}"), before, after)
            }
            Change::Earmark {
                address,
                before,
                after,
            } => sides(
                "earmark",
                address.to_string(),
                text(before, rows::earmark),
                text(after, rows::earmark),
            ),
            Change::Reporter {
                cluster,
                before,
                after,
            } => {
                let before = text(before, rows::reporter);
                let after = text(after, rows::reporter);
                sides("reporter", cluster.to_string(), before, after)
            }
            Change::Acknowledgement {
                finding,
                before,
                after,
            } => sides(
                "acknowledgement",
                finding.to_string(),
                text(before, rows::acknowledgement),
                text(after, rows::acknowledgement),
            ),
            Change::Identity {
                name,
                before,
                after,
            } => {
                let before = text(before, rows::identity);
                let after = text(after, rows::identity);
                sides("identity", name.to_string(), before, after)
            }
            Change::Job { id, before, after } => {
                let before = text(before, rows::job);
                let after = text(after, rows::job);
                sides("job", id.to_string(), before, after)
            }
            Change::Session {
                node,
                before,
                after,
            } => sides(
                "session",
                self.node_name(*node),
                text(before, rows::session),
                text(after, rows::session),
            ),
            Change::Stray {
                key, before, after, ..
            } => sides(
                "stray",
                key.to_string(),
                before.as_ref().map(|row| self.stray(row)),
                after.as_ref().map(|row| self.stray(row)),
            ),
        }
    }

    /// Describes a row before and after a change. Each of the two texts starts with the summary
    /// that `row` returns, followed by the `settings` that the change affected.
    fn describe_with_settings<T>(
        &self,
        before: &Option<Arc<T>>,
        after: &Option<Arc<T>>,
        row: fn(&T) -> String,
        settings: fn(&T, &Names) -> Settings,
    ) -> [Option<String>; 2] {
        let settings_of =
            |side: &Option<Arc<T>>| side.as_deref().map(|side| settings(side, self.names));
        let own = [settings_of(before), settings_of(after)];
        let others = [&own[1], &own[0]];
        let sides = [(before, &own[0], others[0]), (after, &own[1], others[1])];
        sides.map(|(side, own, other)| {
            let text = row(side.as_deref()?);
            let settings = own
                .iter()
                .flat_map(|own| own.differences_from(other.as_ref()));
            Some(
                { std::iter::once(text) }
                    .chain(settings)
                    .collect::<Vec<_>>()
                    .join(", "),
            )
        })
    }

    /// Formats the time from this event until the ledger time `until_ms`.
    fn time_until(&self, until_ms: u64) -> String {
        settings::duration(until_ms.saturating_sub(self.group.ledger_time_ms))
    }

    fn has_passed(&self, until_ms: u64) -> bool {
        until_ms <= self.group.ledger_time_ms
    }

    /// Describes an ENI, such as "in use on worker-1, primary 10.0.0.5".
    fn eni(&self, row: &Eni) -> String {
        let node = self.node_name(row.node);
        format!("{} on {node}, primary {}", row.state.name(), row.primary)
    }

    fn node_name(&self, id: NodeId) -> String {
        let known = self.names.nodes.get(&id).cloned();
        known.unwrap_or_else(|| format!("node {id}"))
    }

    /// Describes the state that an address had before this event. A period that has run out is not
    /// shown with its remaining time, because "cooling for 0s" reads as if it had never cooled.
    fn previous_address(&self, state: Option<&AddressState>) -> String {
        match state {
            Some(AddressState::Cooling { until_ms, .. }) if self.has_passed(*until_ms) => {
                "cooling (period over)".into()
            }
            Some(AddressState::Answered { by, until_ms }) if self.has_passed(*until_ms) => {
                format!("foreign (the host with MAC {by} used this address)")
            }
            _ => self.address(state),
        }
    }

    /// Describes an address state, such as "bound web/web-0 on worker-1".
    fn address(&self, state: Option<&AddressState>) -> String {
        match state {
            None => "never used".into(),
            Some(AddressState::Free { .. }) => "free".into(),
            Some(AddressState::Reserved { node, job }) => {
                format!(
                    "reserved for node {} by cloud job {job}",
                    self.node_name(*node)
                )
            }
            Some(AddressState::Idle { node, .. }) => format!("idle on {}", self.node_name(*node)),
            Some(AddressState::Lent { node, .. }) => {
                format!(
                    "lent to the agent of {} as a warm address",
                    self.node_name(*node)
                )
            }
            Some(AddressState::Bound { node, key, .. }) => {
                format!("bound {} on {}", self.holder(key), self.node_name(*node))
            }
            Some(AddressState::Cooling { until_ms, .. }) => {
                format!("cooling for {}", self.time_until(*until_ms))
            }
            Some(AddressState::Releasing { node, job }) => match node {
                Some(node) => format!(
                    "releasing from node {} by cloud job {job}",
                    self.node_name(*node)
                ),
                None => format!("releasing by cloud job {job}"),
            },
            Some(AddressState::Held { claim, on: None }) => {
                format!("held for claim {}", self.claim_name(*claim))
            }
            Some(AddressState::Held {
                claim,
                on: Some(on),
            }) => format!(
                "held for claim {} on ENI {} of {}",
                self.claim_name(*claim),
                on.eni,
                self.node_name(on.node)
            ),
            Some(AddressState::Disputed { claim }) => {
                format!("disputed for claim {}", self.claim_name(*claim))
            }
            Some(AddressState::Quarantined { .. }) => "quarantined".into(),
            Some(AddressState::Foreign) => "foreign".into(),
            Some(AddressState::Answered { by, until_ms }) => {
                format!(
                    "foreign (the host with MAC {by} uses this address, so no pod gets it for {})",
                    self.time_until(*until_ms)
                )
            }
            Some(AddressState::Excluded) => "excluded".into(),
        }
    }

    /// Returns the claim's name for display. The name is only known if this event group also
    /// changes the claim. Otherwise returns the claim's ID.
    fn claim_name(&self, claim: ClaimId) -> String {
        let mut changes = self.group.changes.iter();
        let name = changes.find_map(|change| match change {
            Change::Claim { id, before, after } if *id == claim => {
                Some(rows::claim_name(&either(before, after)?.name))
            }
            _ => None,
        });
        name.unwrap_or_else(|| claim.to_string())
    }

    /// Returns the name of the attachment's pod for display. The name is only known if this event
    /// group also changes the pod's allocation. Otherwise returns the attachment key.
    fn holder(&self, key: &Arc<AttachmentKey>) -> String {
        let allocation = self.group.changes.iter().find_map(|change| match change {
            Change::Allocation {
                key: of,
                before,
                after,
            } if of == key => either(before, after),
            _ => None,
        });
        match allocation {
            Some(row) if !row.pod.name.as_str().is_empty() => {
                format!("{}/{}", row.pod.namespace, row.pod.name)
            }
            _ => key.to_string(),
        }
    }

    fn stray(&self, row: &Stray) -> String {
        let addresses: Vec<String> = row.addresses.iter().map(ToString::to_string).collect();
        format!(
            "{} on {}: {}",
            addresses.join(", "),
            self.node_name(row.node),
            row.cause.text()
        )
    }

    fn allocation(&self, row: &Allocation) -> String {
        let addresses: Vec<String> = row.addresses.iter().map(ToString::to_string).collect();
        let pod = match row.pod.name.as_str() {
            "" => String::new(),
            _ => format!(" of {}/{}", row.pod.namespace, row.pod.name),
        };
        let node = self.node_name(row.node);
        let role = if row.is_standby { ", standby" } else { "" };
        let owners = match &row.owners {
            Some(owners) if self.group.cause == CommandKind::NoteOwners => {
                format!(", owned by {owners}")
            }
            _ => String::new(),
        };
        format!(
            "{}{pod} on {node}, generation {}{role}{owners}",
            addresses.join(" "),
            row.generation
        )
    }

    fn claim(&self, row: &Claim) -> String {
        let addresses = row
            .addresses
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(" ");
        let policy = policy_annotation_value(row.policy);
        let policy = match &row.description {
            Some(description) => format!("{policy}, \"{description}\""),
            None => policy,
        };
        let policy = format!("{policy}{}", rows::pending_claim_changes(row));
        match &row.state {
            ClaimState::Held { .. } => match &row.lost {
                None if let Some(egress) = &row.egress => {
                    format!(
                        "{addresses}, {policy}, {}",
                        rows::egress(egress, |node| self.node_name(node))
                    )
                }
                None => format!("{addresses}, {policy}, held"),
                Some(lost) => format!("{addresses}, {policy}, lost to {}", lost.owner),
            },
            ClaimState::Bound { node, .. } => {
                let migrating = row.standby().map_or("", |_| ", migrating");
                format!(
                    "{addresses}, {policy}, bound on {}{migrating}",
                    self.node_name(*node)
                )
            }
        }
    }
}

fn sides(kind: &'static str, key: String, before: Option<String>, after: Option<String>) -> Sides {
    Sides {
        kind,
        key,
        before,
        after,
    }
}

fn side(state_of: &Option<AddressState>) -> i32 {
    state_of
        .as_ref()
        .map_or(v1::AddressState::Free, state)
        .into()
}

fn either<'a, T>(before: &'a Option<Arc<T>>, after: &'a Option<Arc<T>>) -> Option<&'a T> {
    after.as_deref().or(before.as_deref())
}

fn text<T>(row: &Option<Arc<T>>, write: fn(&T) -> String) -> Option<String> {
    row.as_deref().map(write)
}
