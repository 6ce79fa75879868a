//! Checks one promise: a workload that declares a static address, and never withdraws it, has that
//! address at every start.
//!
//! These runs use the same servers, disks and links as all others. In place of the fleet (the
//! other runs' simulated nodes and pods), they have a small Kubernetes cluster with workloads, an
//! operator, kubelets and agents. Read `story.rs` first, and then `oracle.rs`.
//!
//! Time is virtual, and advances in steps that are called moments.

mod agent;
mod copy;
mod faults;
mod kubelet;
mod kubernetes;
mod link;
mod operator;
mod oracle;
mod plan;
mod resource;
mod scene;
mod story;
mod workload;

pub use plan::{Control, Declaration, Fault, Plan};

use crate::run::{Broken, Report};
use crate::world::World;
use berthd_leader::guard::short_hash;
use scene::Scene;
use std::collections::BTreeSet;

/// Runs one seed in a world whose servers have just started.
pub(crate) fn run(world: World, seed: u64, plan: &Plan, log: bool) -> Result<Report, Broken> {
    // Code that runs between two moments must read the runtime's paused clock too.
    let runtime = world.cluster.runtime().handle().clone();
    let _entered = runtime.enter();
    let mut scene = Scene::new(world, seed, plan.clone(), log);
    let result = scene.play();
    let moment = scene.moments;
    result.map_err(|violation| Broken { violation, moment })?;
    let cluster = &scene.world.cluster;
    let oracle = &scene.oracle;
    Ok(Report {
        trace: scene.world.trace_hash() ^ short_hash(cluster.oracle.ledger().chain()),
        events: cluster.events(),
        checks: oracle.static_starts,
        slots: 0,
        commands: BTreeSet::new(),
        virtual_ms: scene.kubernetes.now_ms,
        text: format!(
            "{} starts of static pods and {} of ordinary pods, in {moment} moments",
            oracle.static_starts, oracle.ordinary_starts
        ),
    })
}
