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
use report::PluginSamples;
pub use report::{AtLevel, PluginResult, Plugins};

use berth_loadtest::{Cluster, Error};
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

/// Runs the benchmark on this thread. `on_level` is called with a summary line after each level.
pub fn measure(plan: &Plan, on_level: impl Fn(&str)) -> Result<Plugins, Error> {
    plan.cluster.run(run_benchmark(plan, on_level))
}

async fn run_benchmark(plan: &Plan, on_level: impl Fn(&str)) -> Result<Plugins, Error> {
    let mut pool = Pool::make(plan).await?;
    let mut host_local = plan
        .host_local
        .is_file()
        .then(|| HostLocal::make(&plan.host_local, &plan.data, pool.size()))
        .transpose()?;
    let series = Series {
        calls: plan.calls,
        time_limit: Duration::from_secs(u64::from(plan.seconds)),
    };
    let mut report = Plugins::new(plan, pool.version(), pool.size(), host_local.is_some());
    let mut next = 0;
    for level in &plan.levels {
        let in_use = level.in_use(pool.size(), plan.calls);
        pool.fill(in_use).await?;
        let shim = pool.subject(&plan.berth_cni);
        let mut berth = PluginSamples::new("berth-cni");
        let mut files = PluginSamples::new("host-local");
        if let Some(host_local) = &mut host_local {
            host_local.fill(in_use)?;
        }
        for _ in 0..plan.rounds {
            pool.wait_until_settled(in_use).await?;
            series.run_round(&shim, &mut next, &mut berth)?;
            if let Some(host_local) = &host_local {
                series.run_round(host_local, &mut next, &mut files)?;
            }
        }
        pool.wait_until_settled(in_use).await?;
        berth.measure_usage(&shim, &mut next)?;
        let mut turns = vec![berth];
        if let Some(host_local) = &host_local {
            files.measure_usage(host_local, &mut next)?;
            turns.push(files);
        }
        on_level(&report.add_level(level, in_use, turns));
    }
    Ok(report)
}
