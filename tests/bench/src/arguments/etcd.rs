//! Defines the options of `berth-bench etcd`.

use berth_loadtest::arguments::{ClusterArguments, OutputArguments, ScenarioArguments};
use berth_loadtest::scenario::{Allocate, Scenario};
use berth_loadtest::{Error, Watched};
use clap::Args;

#[derive(Debug, Args)]
pub struct EtcdArguments {
    #[command(flatten)]
    scenario: ScenarioArguments,
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Report this process's CPU time and memory; may be repeated
    #[arg(long, value_name = "NAME=PROCESS_ID", value_parser = Watched::parse)]
    pub watch: Vec<Watched>,
    #[command(flatten)]
    pub output: OutputArguments,
}

impl EtcdArguments {
    pub fn scenario(&self) -> Result<Allocate, Error> {
        match self.scenario.load("allocate")? {
            Scenario::Allocate(scenario) => Ok(scenario),
            Scenario::Churn(_) => Err(Error::Refused(
                "etcd cannot run a churn scenario; use --scenario allocate".to_owned(),
            )),
        }
    }
}
