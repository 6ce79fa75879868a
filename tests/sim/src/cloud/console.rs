//! What happens to the cloud's instances and zones.

use super::{ANNEX_ZONE, Cloud, ZONE};
use crate::fleet::Fleet;
use berth_domain::Ledger;

impl Cloud {
    /// A dead machine's instance takes a while to stop. It is released at some time after its node was removed.
    pub fn retire_instances(&mut self, fleet: &Fleet, ledger: &Ledger) {
        for (number, machine) in fleet.machines.iter().enumerate() {
            for id in (0..machine.incarnation).map(|old| Fleet::identity_of(number, old)) {
                let instances = &mut self.simulator.setup().instances;
                let Some(instance) = instances.iter_mut().find(|instance| instance.id == id) else {
                    continue;
                };
                let is_stopped = instance.status == "Stopped" || self.outages.chance(300);
                instance.status = if is_stopped { "Stopped" } else { "Stopping" }.into();
                if ledger.nodes().all(|node| node.identity.as_str() != id)
                    && self.random.chance(100)
                {
                    self.simulator.release_instance(&id);
                }
            }
        }
    }

    /// Now and then a zone fails, or comes back.
    pub fn fail_zones(&mut self) {
        let failed = &mut self.simulator.setup().faults.failed_zones;
        for zone in [ZONE, ANNEX_ZONE] {
            if self.outages.chance(3) {
                failed.insert(zone.into());
            } else if self.outages.chance(50) {
                failed.remove(zone);
            }
        }
    }
}
