//! What the cloud's owner does beside Berth.

use super::{BEGIN_MS, Cloud, request};
use crate::fleet::Fleet;
use berth_cloud::Call;
use berth_cloud::eni::EniStatus;
use berth_cloud::id::EniId;
use berth_domain::Ledger;

impl Cloud {
    /// A dead machine's instance is stopped. It is released at some time after its node was removed.
    pub fn retire_instances(&mut self, fleet: &Fleet, ledger: &Ledger) {
        for (number, machine) in fleet.machines.iter().enumerate() {
            for id in (0..machine.incarnation).map(|old| Fleet::identity_of(number, old)) {
                let instances = &mut self.simulator.setup().instances;
                let Some(instance) = instances.iter_mut().find(|one| one.id == id) else {
                    continue;
                };
                instance.status = "Stopped".into();
                if ledger.nodes().all(|node| node.identity.as_str() != id)
                    && self.random.chance(100)
                {
                    self.simulator.release_instance(&id);
                }
            }
        }
    }

    /// Deletes the detached ENIs that a lost cluster has made, as `berthctl check --cloud` advises. Berth leaves those to a person.
    pub fn delete_orphans(&mut self, ledger: &Ledger, now: u64) {
        let orphans = self.truth().into_values().filter(|eni| {
            eni.status == EniStatus::Available && super::truth::is_orphan(ledger, eni)
        });
        for eni in Vec::from_iter(orphans.filter_map(|eni| EniId::new(&eni.id))) {
            self.simulator.handle(
                BEGIN_MS + now * self.moment_ms,
                &request(&Call::DeleteNetworkInterface { eni }),
            );
        }
    }
}
