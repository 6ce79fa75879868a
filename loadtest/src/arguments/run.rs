//! Defines the options of `berth-loadtest run`.

use crate::{Error, Plan, Watched};
use clap::Args;

use super::{ClusterArguments, OutputArguments, ScenarioArguments};

#[derive(Debug, Args)]
pub struct RunArguments {
    #[command(flatten)]
    scenario: ScenarioArguments,
    #[command(flatten)]
    pub cluster: ClusterArguments,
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
        Ok(Plan {
            scenario,
            cluster: self.cluster.open()?,
            watched: self.watch.clone(),
        })
    }
}
