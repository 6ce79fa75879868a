//! Filters history events by address ranges and name patterns, using the same syntax as
//! `ListHoldings`.

use super::holdings;
use crate::event::facts;
use berth_domain::event::EventGroup;
use berth_domain::row::{Change, VSwitch};
use berth_proto::v1;
use berthd_api::grpc::decode::Decoded;
use berthd_replica::history::Words;
use berthd_replica::history::holdings::Query;
use std::net::IpAddr;

pub(super) struct Holders {
    asked: v1::HolderFilter,
    pub query: Query,
}

impl Holders {
    pub fn of(asked: &v1::HolderFilter) -> Decoded<Self> {
        let query = holdings::query(&v1::ListHoldingsRequest {
            address: asked.address.clone(),
            cluster: asked.cluster.clone(),
            namespace: asked.namespace.clone(),
            pod: asked.pod.clone(),
            workload: asked.workload.clone(),
            node: asked.node.clone(),
            claim: asked.claim.clone(),
            vswitch: asked.vswitch.clone(),
            ..Default::default()
        })?;
        let asked = asked.clone();
        Ok(Self { asked, query })
    }

    /// Adds the literal parts of the namespace and pod patterns to `words`. This speeds up the
    /// query, because a word search skips most events without decoding them.
    pub fn narrow(&self, words: Option<Words>) -> Words {
        let names = format!("{} {}", self.asked.namespace, self.asked.pod);
        words
            .unwrap_or_default()
            .and(&names.replace(['*', '?'], " "))
    }

    /// Returns true if a stored event may match the filter. The node and vSwitch patterns are not
    /// checked, because a stored event has only their IDs.
    pub fn may_match(&self, group: &EventGroup) -> bool {
        group
            .changes
            .iter()
            .any(|change| self.admits(group, change))
    }

    /// Returns true if an event matches the whole filter. `written` is the formatted event, which
    /// provides the names of nodes and vSwitches.
    pub fn matches(&self, group: &EventGroup, written: &v1::EventGroup) -> bool {
        let mut rows = group.changes.iter().zip(&written.changes);
        rows.any(|(change, row)| {
            self.query.node.matches(&row.node)
                && self.query.vswitch.matches(&row.vswitch)
                && self.admits(group, change)
        })
    }

    fn admits(&self, group: &EventGroup, change: &Change) -> bool {
        let holder = facts::holder(group, change);
        let has_names = match &holder {
            Some(holder) => self.query.matches(holder),
            None => !self.needs_holder(),
        };
        if !has_names || self.asked.address.is_empty() {
            return has_names;
        }
        let is_asked = |address: &IpAddr| self.query.addresses.period_of(*address).is_some();
        match change {
            Change::Address { address, .. } => is_asked(address),
            Change::VSwitch { before, after, .. } => {
                self.reserves_more(before.as_deref(), after.as_deref())
                    || self.reserves_more(after.as_deref(), before.as_deref())
            }
            _ => holder.is_some_and(|holder| holder.addresses().iter().any(is_asked)),
        }
    }

    fn needs_holder(&self) -> bool {
        let asked = &self.asked;
        let names = [
            &asked.cluster,
            &asked.namespace,
            &asked.pod,
            &asked.workload,
            &asked.claim,
        ];
        names.iter().any(|name| !name.is_empty())
    }

    /// Returns true if `row` has a reservation that covers a requested address, and `other` does
    /// not have the same reservation.
    fn reserves_more(&self, row: Option<&VSwitch>, other: Option<&VSwitch>) -> bool {
        row.into_iter()
            .flat_map(VSwitch::reservations)
            .any(|reservation| {
                self.query
                    .addresses
                    .periods_in(reservation.range)
                    .next()
                    .is_some()
                    && other.and_then(|other| other.reservation_of(reservation.range.first))
                        != Some(reservation)
            })
    }
}
