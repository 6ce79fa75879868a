//! Where a static address waits for its pod, so that nobody else in the VPC takes it.

use super::{Need, NodeEnis, Shortage, Step};

impl NodeEnis {
    /// The need by which to park the address of a pod with this need. None = not on this node.
    ///
    /// No packet uses a parked address, so any security groups will do. It moves to the right ones when its pod comes.
    pub fn parking_need(&self, own: Need, may_create: bool) -> Option<Need> {
        let with_groups = |groups| Need {
            groups,
            is_member: false,
            ..own.clone()
        };
        let others = self
            .enis
            .iter()
            .map(|eni| with_groups(eni.class.groups.clone()));
        let on_existing = std::iter::once(own.clone())
            .chain(others)
            .find(|need| matches!(self.serve(need).as_deref(), Ok([Step::Assign(_)])));
        if on_existing.is_some() || !may_create {
            return on_existing;
        }
        let need = if self.serve(&own) == Err(Shortage::Quota) {
            with_groups(Vec::new())
        } else {
            own
        };
        // A shared ENI keeps its slot while an address is parked on it, so the last slot is left to pods.
        let has_spare_slot = self.spare_slots() > 1;
        let is_harmless = match self.serve(&need).ok()?.first()? {
            Step::Attach(..) => true,
            Step::Create(..) => has_spare_slot || self.spec.takes_warm(&need),
            Step::Remove(index) => {
                has_spare_slot && self.enis[*index].load() == self.enis[*index].warm
            }
            _ => false,
        };
        is_harmless.then_some(need)
    }
}
