//! What the cloud does not give at the moment, so that the scheduler can avoid the nodes that would need it.

use super::Router;
use crate::term::{Flaw, Scope};
use berth_actors::{Context, Handler, Reply};
use berth_domain::id::{EniNumber, NodeId, SecurityGroup, VSwitchId};
use berth_domain::version::AUDIT;
use std::collections::{BTreeMap, BTreeSet};

/// A refusal counts for so long after its pause, which bridges the retry. It must end, because only a new pod would try again.
const GRACE_MS: u64 = 30_000;

#[derive(Clone, Debug, Default)]
pub struct CloudLimits {
    /// Why no call gets through.
    pub outage: Option<String>,
    /// They give no addresses, whatever the ledger counts.
    pub vswitches: BTreeSet<VSwitchId>,
    /// A pod in one of these would have no network, even with a warm address.
    pub broken: BTreeSet<VSwitchId>,
    /// Why a node gets no addresses.
    pub nodes: BTreeMap<NodeId, String>,
    /// Why a node gets no further ENI.
    pub enis: BTreeMap<NodeId, String>,
    /// ENIs that get no new pods, and are replaced after their last one.
    pub closed: BTreeSet<EniNumber>,
    /// ENIs that get no new pods, and keep their slot even when they are empty.
    pub left_alone: BTreeSet<EniNumber>,
    /// Why no ENI can have a rule's or a claim's security group.
    pub groups: BTreeMap<SecurityGroup, String>,
    /// Why the cloud has refused a rule's or a claim's vSwitch with these groups.
    pub classes: BTreeMap<(VSwitchId, Vec<SecurityGroup>), String>,
}

impl CloudLimits {
    /// Why no node gets an ENI or an address of this class.
    pub fn bad_class(&self, vswitch: VSwitchId, groups: &[SecurityGroup]) -> Option<&str> {
        let audited = groups.iter().find_map(|id| self.groups.get(id));
        audited
            .or_else(|| self.classes.get(&(vswitch, groups.to_vec())))
            .map(String::as_str)
    }
}

/// Only a leader answers.
#[derive(Debug)]
pub struct GetCloudLimits(pub Reply<CloudLimits>);

impl Handler<GetCloudLimits> for Router {
    fn handle(&mut self, GetCloudLimits(reply): GetCloudLimits, context: &mut Context<Self>) {
        let Some(leading) = self.leading() else {
            return;
        };
        let (view, errors) = (leading.term.view.borrow(), leading.term.troubles.borrow());
        let since_ms = context.now_ms().saturating_sub(GRACE_MS);
        let refusal = |scope| errors.rests(scope, since_ms).map(|(_, why)| why.to_owned());
        let by_node = |scope: fn(NodeId) -> Scope| -> BTreeMap<NodeId, String> {
            view.nodes()
                .filter_map(|node| Some((node.id, refusal(scope(node.id))?)))
                .collect()
        };
        let vswitches = view.vswitches().map(|row| row.id);
        let flawed = &errors.drift.enis;
        let outdated = errors
            .outdated
            .keys()
            .filter(|_| view.cluster_row().version >= AUDIT);
        let moved = flawed.keys().filter(|eni| flawed[*eni] == Flaw::Moved);
        reply.answer(CloudLimits {
            closed: flawed.keys().chain(outdated).copied().collect(),
            left_alone: moved.chain(&errors.left_alone).copied().collect(),
            outage: errors.outage().map(str::to_owned),
            broken: vswitches
                .clone()
                .filter(|id| errors.bad_vswitch(*id).is_some())
                .collect(),
            vswitches: vswitches
                .filter(|id| refusal(Scope::VSwitch(*id)).is_some())
                .collect(),
            groups: errors.drift.groups.clone(),
            classes: errors.resting_classes(since_ms),
            nodes: by_node(Scope::Node),
            enis: by_node(Scope::Enis),
        });
    }
}
