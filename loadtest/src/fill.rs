//! Implements `berth-loadtest fill`, which creates many allocations as fast as possible and leaves
//! them in place. This prepares a large ledger, for example to measure how long a server takes to
//! restart.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use serde::Serialize;

use crate::load;
use crate::setup::{self, Keep, Requirements};
use crate::target::BerthAdd;
use crate::{Cluster, Error};

/// The number of pods per simulated node, which is about what an Alibaba Cloud ecs.g7.4xlarge
/// instance can hold.
const PER_NODE: u64 = 200;
/// The subnets to fill: one for each of four zones, with about a million addresses each.
const CIDRS: [&str; 4] = [
    "10.0.0.0/12",
    "10.16.0.0/12",
    "10.32.0.0/12",
    "10.48.0.0/12",
];

/// The settings for filling a cluster with allocations.
#[derive(Clone, Debug)]
pub struct Fill {
    pub cluster: Cluster,
    /// The total number of ADDs to send.
    pub allocations: u64,
    /// The number of concurrent ADDs.
    pub in_flight: u32,
}

#[derive(Clone, Debug, Serialize)]
pub struct FillReport {
    /// The number of ADDs that succeeded.
    pub allocations: u64,
    /// The number of simulated nodes that the pods were spread over.
    pub nodes: u32,
    /// The time from the first ADD until the last answer.
    pub seconds: f64,
    /// The number of successful ADDs per second.
    pub per_second: f64,
    /// The number of failed ADDs for each reason.
    pub failed: BTreeMap<String, u64>,
    /// The number of addresses that were assigned twice. Must be 0.
    pub duplicates: u64,
}

/// Creates the vSwitches and nodes, and then sends the ADDs. The servers answer each ADD only after
/// committing it.
pub fn fill(fill: &Fill) -> Result<FillReport, Error> {
    fill.cluster.run(run_fill(fill))
}

async fn run_fill(fill: &Fill) -> Result<FillReport, Error> {
    let nodes = fill.allocations.div_ceil(PER_NODE).max(CIDRS.len() as u64);
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    let wanted = Requirements {
        prefix: setup::PREFIX,
        cidrs: &CIDRS.map(str::to_owned),
        nodes,
        warm_target: 0,
        cooling_ms: 0,
        seed: 1,
        calls: 2 * fill.allocations,
        keep: Keep::OnOwnCluster,
        facts: None,
    };
    let prepared = Arc::new(setup::prepare(&fill.cluster, wanted).await?);
    let target = BerthAdd::connect(prepared).await?;
    let next = Rc::new(Cell::new(0));
    let measured = load::counted(target.clone(), fill.in_flight, fill.allocations, next).await;
    let book = target.into_book();
    let seconds = measured.lasted.as_secs_f64();
    let counts = book.counts();
    Ok(FillReport {
        allocations: counts.allocations,
        nodes,
        seconds,
        per_second: counts.allocations as f64 / seconds,
        failed: measured.recorder.failures(),
        duplicates: counts.duplicates,
    })
}

// === impl Filled ===

impl FillReport {
    /// Returns true if every ADD succeeded and no address was assigned twice.
    pub fn passed(&self) -> bool {
        self.failed.is_empty() && self.duplicates == 0
    }

    pub fn line(&self) -> String {
        format!(
            "{} allocations on {} nodes in {:.1} s: {:.0}/s, {} failed, duplicates {}",
            self.allocations,
            self.nodes,
            self.seconds,
            self.per_second,
            self.failed.values().sum::<u64>(),
            self.duplicates
        )
    }
}
