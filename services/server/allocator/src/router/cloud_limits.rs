//! Provides the scheduler with the [`CloudLimits`]: what the cloud currently rejects, and which of
//! its resources are unusable.

use super::Router;
use crate::term::{CloudLimits, Flaw, Scope};
use berth_actors::{Context, Handler, Reply};
use berth_domain::id::NodeId;
use std::collections::BTreeMap;

/// After a cloud error, Berth pauses before it retries. The scheduler keeps avoiding the affected
/// resources for this long after the pause, to give the retry time to finish. It must not avoid
/// them forever, because only a new pod would trigger another attempt.
const GRACE_MS: u64 = 30_000;

/// Requests the current [`CloudLimits`]. A server that is not the leader drops the reply.
#[derive(Debug)]
pub struct GetCloudLimits(pub Reply<CloudLimits>);

impl Handler<GetCloudLimits> for Router {
    fn handle(&mut self, GetCloudLimits(reply): GetCloudLimits, context: &mut Context<Self>) {
        let Some(leading) = self.leading() else {
            return;
        };
        let view = leading.term.view.borrow();
        let errors = leading.term.troubles.borrow();
        let since_ms = context.now_ms().saturating_sub(GRACE_MS);
        let refusal = |scope| {
            errors
                .pause_of(scope, since_ms)
                .map(|(_, why)| why.to_owned())
        };
        let by_node = |scope: fn(NodeId) -> Scope| -> BTreeMap<NodeId, String> {
            view.nodes()
                .filter_map(|node| Some((node.id, refusal(scope(node.id))?)))
                .collect()
        };
        let vswitches = view.vswitches().map(|row| row.id);
        let flawed = &errors.drift.enis;
        let outdated = errors.outdated.keys();
        let moved = flawed.keys().filter(|eni| flawed[*eni] == Flaw::Moved);
        reply.answer(CloudLimits {
            closed: flawed.keys().chain(outdated).copied().collect(),
            left_alone: moved.chain(&errors.left_alone).copied().collect(),
            withheld: (errors.drift.unknown.keys())
                .map(|id| (id.clone(), errors.drift.withheld_sets(id)))
                .collect(),
            outage: errors.outage().map(str::to_owned),
            broken: vswitches
                .clone()
                .filter(|id| errors.bad_vswitch(*id).is_some())
                .collect(),
            vswitches: vswitches
                .filter(|id| refusal(Scope::VSwitch(*id)).is_some())
                .collect(),
            groups: errors.drift.groups.clone(),
            classes: errors.paused_classes(since_ms),
            nodes: by_node(Scope::Node),
            enis: by_node(Scope::Enis),
            is_parking_refused: errors.is_parking_refused(),
        });
    }
}
