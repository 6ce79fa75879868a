//! Defines the options of `berth-loadtest run`.

use berth_loadtest::{Error, Plan, System, Watched};
use clap::Args;

use super::{ClusterArguments, OutputArguments, ScenarioArguments};

#[derive(Debug, Args)]
pub struct RunArguments {
    #[command(flatten)]
    scenario: ScenarioArguments,
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Test an etcd cluster at the endpoints instead of Berth. Each ADD is replaced by a
    /// create-if-absent transaction of the same size
    #[arg(long, conflicts_with_all = ["local", "context"])]
    etcd: bool,
    /// Report this process's CPU time and memory; may be repeated
    #[arg(long, value_name = "NAME=PROCESS_ID", value_parser = Watched::parse)]
    watch: Vec<Watched>,
    #[command(flatten)]
    pub output: OutputArguments,
}

// === impl RunArguments ===

impl RunArguments {
    /// Builds the plan for the run from the chosen scenario and the command-line flags.
    pub fn plan(&self) -> Result<Plan, Error> {
        self.plan_with(if self.cluster.is_local() {
            "mixed"
        } else {
            "allocate"
        })
    }

    pub(super) fn plan_with(&self, default_scenario: &str) -> Result<Plan, Error> {
        let scenario = self.scenario.load(default_scenario)?;
        let cluster = self.cluster.open()?;
        Ok(Plan {
            scenario,
            system: if self.etcd {
                System::Etcd(cluster)
            } else {
                System::Berth(cluster)
            },
            watched: self.watch.clone(),
        })
    }
}
