//! Reports to the servers which pods have no bandwidth limit in effect. The servers decide whether
//! that is a problem, because only they know for certain which pods request a limit.

use std::collections::BTreeMap;

use berth_datapath::{Owner, Shaping};
use berth_proto::v1::UnshapedPods;

use crate::clock::boot_time_ms;
use crate::pods::attachments::Attachments;
use parking_lot::Mutex;

/// How long to wait after first seeing a pod's interface before we trust its bandwidth settings.
/// The `bandwidth` plugin runs after Berth's ADD, so at first the limit may not be set yet.
const SETTLES_MS: u64 = 2_000;
/// The maximum number of pods whose bandwidth state is sent in one session renewal, as defined in
/// sessions.proto.
const PODS_MAX: usize = 1_000;

/// The bandwidth limits that the last periodic repair found on each pod's interface.
#[derive(Default)]
pub struct Observed(Mutex<BTreeMap<Owner, Observation>>);

struct Observation {
    first_ms: u64,
    /// The limits found on the interface. `None` while the pod is too new for them to be
    /// meaningful.
    shaping: Option<Shaping>,
}

impl Observed {
    pub fn update(&self, found: BTreeMap<Owner, Shaping>) {
        let now_ms = boot_time_ms();
        let mut known = self.0.lock();
        let observations = found.into_iter().map(|(owner, shaping)| {
            let first_ms = known
                .get(&owner)
                .map_or(now_ms, |observation| observation.first_ms);
            let shaping = (now_ms >= first_ms + SETTLES_MS).then_some(shaping);
            (owner, Observation { first_ms, shaping })
        });
        *known = observations.collect();
    }

    pub fn for_renewal(&self, attachments: &Attachments) -> UnshapedPods {
        let known = self.0.lock();
        let binds = attachments.iter().filter_map(|(key, allocation)| {
            Some((allocation.generation, known.get(&key.owner())?.shaping?))
        });
        let mut pods = UnshapedPods::default();
        for (bind, shaping) in binds.take(PODS_MAX) {
            pods.ingress
                .extend((!shaping.limits_ingress).then_some(bind));
            pods.egress.extend((!shaping.limits_egress).then_some(bind));
            pods.bypassing.extend(shaping.bypasses_node.then_some(bind));
        }
        pods
    }
}
