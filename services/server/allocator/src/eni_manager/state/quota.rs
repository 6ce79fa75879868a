//! Handles the cloud account's ENI quota. When it is reached, unused ENIs on any node are deleted
//! to make room for the ENIs that waiting pods need.

use super::{CloudWorld, Effect, EniManagerState, World};
use crate::eni_manager::supply::is_stuck;
use crate::eni_manager::supply::{self, Action, CREATES_MAX};
use berth_domain::id::NodeId;
use berth_domain::row::Work;

/// How long a node stops pre-allocating addresses after it has deleted ENIs to free quota for
/// another node. The pause lets the other node use the freed quota first.
const SPARED_MS: u64 = 60_000;

impl EniManagerState {
    /// Asks all nodes to delete unused ENIs, if this node has waiting pods and has hit the
    /// account's ENI quota. The request is sent once for each quota error from the cloud.
    pub(super) fn ask_for_room(
        &mut self,
        cloud: CloudWorld<'_>,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let reached_ms = cloud.troubles.quota_reached_ms(self.node.id);
        if reached_ms <= self.supply.room_asked_ms {
            return;
        }
        let own = self.supply.needs().filter(|need| need.is_member).count();
        let shared = self.supply.needs().count() - own;
        let needed = own + shared.div_ceil(self.node.addresses_per_eni.max(1) as usize);
        let going = world
            .view
            .jobs()
            .filter(|job| job.work == Work::DeleteEni && !is_stuck(job, world.ledger_ms()));
        // The count is at most `CREATES_MAX`, so the cast cannot overflow.
        let count = needed.min(CREATES_MAX).saturating_sub(going.count()) as u32;
        if needed > 0 {
            self.supply.room_asked_ms = reached_ms;
        }
        out.extend((count > 0).then_some(Effect::SpareEnis {
            count,
            from: NodeId(0),
        }));
    }

    /// Deletes up to `count` unused ENIs of this node, even recently created ones, and returns how
    /// many it is deleting.
    pub(crate) fn spare_enis(
        &mut self,
        count: u32,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> u32 {
        let Some(inventory) = self
            .inventory(world)
            .filter(|inventory| !inventory.keeps_all)
        else {
            return 0;
        };
        // Keep the ENIs that a waiting or scheduled pod on this node can use. Other unused ENIs,
        // which have the wrong vSwitch or security groups, are deleted. That applies even if this
        // node is the one that needs the quota.
        let spec = &inventory.model.spec;
        let expected = self.expected(spec, world);
        let expects_ordinary = expected.ordinary > self.warm.stock().lent_sets();
        let unused: Vec<_> = supply::unused(&inventory)
            .filter(|eni| {
                let mut needs = self.supply.needs().chain(&expected.others);
                !(expects_ordinary && spec.is_ordinary(&eni.class)
                    || needs.any(|need| spec.fits(need, eni.kind, &eni.class)))
            })
            .filter_map(|eni| eni.number)
            .take(count as usize)
            .collect();
        let mut spared = 0;
        for eni in unused {
            self.start_action(Action::Delete(eni), world, out);
            self.supply.spared_until_ms = world.now_ms + SPARED_MS;
            spared += 1;
        }
        spared
    }
}
