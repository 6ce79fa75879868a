//! Decides whether a claim must move or end before a new pod starts with it. This code does no I/O.
//!
//! A claim changes only between two pods. A new sandbox of the same pod keeps the claim as it is,
//! and so does a failover, in which the claim passes directly from one sandbox to the next.

use super::{Decision, added_family, claim, other_zone, pod_info_for_decision};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::request::Addresses;
use berth_domain::command::{ClaimNote, Command, NoteClaim, SetNextAddress, TakeNextAddress};
use berth_domain::id::{VSwitchId, VSwitchName};
use berth_domain::row::{Claim, ClaimState, MoveSource, NextAddress, Node};
use berth_domain::version::V13;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// Returns the next step if the claim must change first, or `None` if the pod gets it as it is.
pub(super) fn decide(add: &Add, node: &Node, claim: &Claim, world: &World<'_>) -> Option<Decision> {
    let is_new_pod = matches!(claim.state, ClaimState::Held { .. })
        && !claim.was_last_used_by(add.request.pod.uid.as_str());
    if !is_new_pod || world.view.version() < V13 || world.view.recovering().is_some() {
        return None;
    }
    // Only the pod's annotations show whether it takes an annotated next address, so wait for them.
    if claim.next.iter().any(|next| next.is_annotated())
        && add.pod_request.fact.is_none()
        && let Err(decision) = pod_info_for_decision(add, node, world)
    {
        return Some(*decision);
    }
    let pod = NewPod {
        add,
        node,
        claim,
        world,
    };
    let command = if claim.is_ending() {
        pod.end_claim()
    } else {
        pod.take_next().or_else(|| pod.follow_annotations())?
    };
    Some(Decision::Refuse(Failure::ClaimChangeNeeded(Box::new(
        command,
    ))))
}

/// The ADD of a pod that has not used its claim yet.
struct NewPod<'a> {
    add: &'a Add,
    node: &'a Node,
    claim: &'a Claim,
    world: &'a World<'a>,
}

impl NewPod<'_> {
    fn end_claim(&self) -> Command {
        Command::NoteClaim(NoteClaim {
            claim: self.claim.id,
            name: self.claim.name.clone(),
            note: ClaimNote::GivesWay(self.claim.generation),
        })
    }

    /// Returns the command that moves the claim to its next address, if this pod can
    /// use that address.
    fn take_next(&self) -> Option<Command> {
        let claim = self.claim;
        let next = claim.next.as_ref()?;
        let is_for_pod = (!next.is_annotated() || self.annotated_vswitch() == Some(next.vswitch))
            && self.is_request_met_by(next.vswitch, &next.addresses)
            && self.can_node_serve(next.vswitch);
        is_for_pod.then(|| {
            Command::TakeNextAddress(TakeNextAddress {
                claim: claim.id,
                pod: self.add.request.pod.uid.clone(),
                is_required: next.is_annotated()
                    || !self.is_request_met_by(claim.vswitch, &claim.addresses),
            })
        })
    }

    /// If the pod's annotations ask for a vSwitch or address that the claim does not have, returns
    /// the command that sets the claim's next address or ends the claim.
    fn follow_annotations(&self) -> Option<Command> {
        let claim = self.claim;
        let asked = &self.add.pod_request.request.asked;
        let vswitch = self.annotated_vswitch()?;
        let addresses = match asked.addresses.get() {
            Some(Addresses::Exactly(addresses)) => addresses.clone(),
            _ => Vec::new(),
        };
        let is_met = |at: &IpAddr| {
            claim.addresses.contains(at) || added_family::may_gain(claim, *at, self.world)
        };
        let differs = vswitch != claim.vswitch || !addresses.iter().all(is_met);
        let may_change = differs
            && claim.follows_annotations()
            && claim.next.iter().all(|next| next.is_annotated())
            && !self.world.facts.is_declared(&claim.name)
            && self.is_request_met_by(vswitch, &addresses)
            && self.can_node_serve(vswitch);
        if !may_change {
            return None;
        }
        // Another claim of the namespace, with a key, may already hold the named address. If no pod
        // uses that claim, end the pod's own claim, so that the pod uses the other one.
        let keyed = asked.key().map(|key| super::key::name(self.add, key));
        let keyed = keyed.and_then(|name| self.world.view.claim(&name));
        let is_vacant = |keyed: &Claim| matches!(keyed.state, ClaimState::Held { .. });
        if keyed.is_some_and(|keyed| keyed.id != claim.id && is_vacant(keyed))
            && !addresses.is_empty()
        {
            return Some(self.end_claim());
        }
        // The leader's admission code chooses the addresses that the pod does not name.
        Some(Command::SetNextAddress(SetNextAddress {
            claim: claim.id,
            next: Some(NextAddress {
                vswitch,
                addresses,
                source: MoveSource::Annotation,
            }),
        }))
    }

    /// Returns the vSwitch that the pod's annotations name, directly or through an address.
    fn annotated_vswitch(&self) -> Option<VSwitchId> {
        self.add.pod_request.request.asked.vswitch.get().copied()
    }

    /// Returns true if these addresses are what the ADD and its network's definition ask for.
    fn is_request_met_by(&self, vswitch: VSwitchId, addresses: &[IpAddr]) -> bool {
        let request = &self.add.request;
        let row = self.world.view.vswitch_by_id(vswitch);
        let is_named = |name: &VSwitchName| row.is_some_and(|row| row.name == *name);
        request.vswitch.iter().all(is_named)
            && request.requested.iter().all(|at| addresses.contains(at))
            && addresses.iter().all(|at| self.add.may_have(*at))
    }

    fn can_node_serve(&self, vswitch: VSwitchId) -> bool {
        let moved = Claim {
            vswitch,
            ..self.claim.clone()
        };
        other_zone::check_zone(&moved.name, vswitch, self.node, self.world).is_ok()
            && claim::need(self.add, self.node, &moved, self.world).is_ok()
    }
}
