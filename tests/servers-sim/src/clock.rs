//! Advances all parts of the model second by second, and checks safety after each second.

use std::collections::{BTreeMap, VecDeque};

use berth_testkit_core::random::Random;

use crate::operator::{self, Operator};
use crate::planted::Planted;
use crate::safety::Safety;
use crate::script::{Interruption, Script};
use crate::world::{Safeguards, World};
use crate::{berthd, kubernetes};

pub struct Run {
    pub world: World,
    operator: Operator,
    safety: Safety,
    pub planted: Option<Planted>,
    /// The interruptions of berthctl that have not happened yet.
    pub interruptions: VecDeque<Interruption>,
    pub may_crash: bool,
    /// The last time at which the operator took a step, or no cluster served.
    pub disturbed_s: u64,
    /// The last time at which a cluster served.
    pub served_s: u64,
}

impl Run {
    pub fn new(script: &Script, planted: Option<Planted>, keeps_log: bool) -> Self {
        let world = World {
            now_s: 0,
            random: Random::new(script.seed),
            storage: script.storage,
            may_rebuild: script.may_rebuild,
            can_count_nodes: script.can_count_nodes,
            has_backups: script.has_backups,
            safeguards: Safeguards {
                checks_record: planted != Some(Planted::ServersIgnoreTheRecord),
                waits_to_be_chosen: planted != Some(Planted::EmptyServersCreateClusters),
            },
            machines: BTreeMap::new(),
            network_disks: BTreeMap::new(),
            etcd: Default::default(),
            etcd_backup: None,
            namespace_backup: None,
            processes: Default::default(),
            operator_node: None,
            operator_since_s: 0,
            drains: BTreeMap::new(),
            deleted_s: BTreeMap::new(),
            last_id: 100,
            log: keeps_log.then(Vec::new),
        };
        Self {
            world,
            operator: Operator::default(),
            safety: Safety::default(),
            planted,
            interruptions: script.interruptions.iter().copied().collect(),
            may_crash: false,
            disturbed_s: 0,
            served_s: 0,
        }
    }

    pub fn tick(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.now_s += 1;
        kubernetes::tick(world);
        berthd::tick(world);
        operator::remember_record(world);
        self.safety.check(world)?;
        let is_serving = !berthd::serving(world).is_empty();
        if is_serving {
            self.served_s = world.now_s;
        }
        if self.operator.tick(world, self.planted, self.may_crash)? || !is_serving {
            self.disturbed_s = world.now_s;
        }
        Ok(())
    }

    /// Lets time pass until `is_done` holds, and returns false if that takes more than `limit_s`.
    pub fn wait(&mut self, limit_s: u64, is_done: impl Fn(&World) -> bool) -> Result<bool, String> {
        for _ in 0..limit_s {
            if is_done(&self.world) {
                return Ok(true);
            }
            self.tick()?;
        }
        Ok(is_done(&self.world))
    }
}
