//! Measures CNI plugins as whole processes, from `exec` to exit, as a container runtime runs them.
//! It compares berth-cni with the file-based `host-local` plugin by running them in turn. The
//! measurement is repeated with more and more addresses in use.

mod call;
mod host_local;
mod level;
mod pool;
mod report;
pub mod resident;
mod series;

use std::path::PathBuf;
use std::time::Duration;

pub use level::Level;
use report::Turns;
pub use report::{AtLevel, OfPlugin, Plugins};

use crate::{Cluster, Error};
use host_local::HostLocal;
use pool::Pool;
use series::Series;

/// The settings of the CNI plugin benchmark.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The path of the `berth-cni` binary.
    pub berth_cni: PathBuf,
    pub cluster: Cluster,
    /// The path of the `host-local` binary. If it does not exist, it is skipped with a note in the
    /// report.
    pub host_local: PathBuf,
    /// The directory in which a temporary folder for `host-local`'s files is created.
    pub data: PathBuf,
    /// The numbers of addresses in use at which to measure, in ascending order.
    pub levels: Vec<Level>,
    /// The number of rounds that each plugin runs at each level.
    pub rounds: u32,
    /// The number of ADDs per round, each with a DEL. A round sends fewer if it reaches its time
    /// limit.
    pub calls: u32,
    /// The time limit for the ADDs of one round.
    pub seconds: u32,
}

/// Runs the benchmark on this thread. `said` is called with a summary line after each level.
pub fn measure(plan: &Plan, said: impl Fn(&str)) -> Result<Plugins, Error> {
    plan.cluster.run(measured(plan, said))
}

async fn measured(plan: &Plan, said: impl Fn(&str)) -> Result<Plugins, Error> {
    let mut pool = Pool::make(plan).await?;
    let host_local = plan.host_local.is_file();
    let mut host_local = host_local
        .then(|| HostLocal::make(&plan.host_local, &plan.data, pool.size()))
        .transpose()?;
    let series = Series {
        calls: plan.calls,
        longest: Duration::from_secs(u64::from(plan.seconds)),
    };
    let mut report = Plugins::new(plan, pool.version(), pool.size(), host_local.is_some());
    let mut next = 0;
    for level in &plan.levels {
        let in_use = level.in_use(pool.size(), plan.calls);
        pool.fill(in_use).await?;
        let shim = pool.subject(&plan.berth_cni);
        let mut berth = Turns::new("berth-cni");
        let mut files = Turns::new("host-local");
        if let Some(host_local) = &mut host_local {
            host_local.fill(in_use)?;
        }
        for _ in 0..plan.rounds {
            pool.settled(in_use).await?;
            series.turn(&shim, &mut next, &mut berth)?;
            if let Some(host_local) = &host_local {
                series.turn(host_local, &mut next, &mut files)?;
            }
        }
        pool.settled(in_use).await?;
        berth.weigh(&shim, &mut next)?;
        let mut turns = vec![berth];
        if let Some(host_local) = &host_local {
            files.weigh(host_local, &mut next)?;
            turns.push(files);
        }
        said(&report.at(level, in_use, turns));
    }
    Ok(report)
}
