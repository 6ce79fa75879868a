//! Helper commands that the Helm chart runs before the agent. They set up the mounts that the agent
//! needs, on the node and in its own container.

mod mounts;
mod prepare;

use clap::Args;

pub use mounts::{ExecError, run_agent};
pub use prepare::prepare_node;

/// The agent's options that determine which data path it uses.
#[derive(Clone, Debug, Args)]
pub struct DataPath {
    /// The --data-path value that the agent runs with
    #[arg(long = "data-path", env = "BERTH_AGENT_DATA_PATH", ignore_case = true, value_parser = ["auto", "v1", "v2"])]
    pub chosen: Option<String>,
    /// The data path that the operator has recorded for the cluster; used if --data-path is not
    /// given
    #[arg(long = "recorded-data-path", env = "BERTH_RECORDED_DATA_PATH", default_value = "v1", ignore_case = true, value_parser = ["auto", "v1", "v2"])]
    pub recorded: String,
    /// Whether the agent runs with --ipam-only
    #[arg(long, env = "BERTH_AGENT_IPAM_ONLY")]
    pub ipam_only: bool,
}

impl DataPath {
    fn name(&self) -> &str {
        self.chosen.as_deref().unwrap_or(&self.recorded)
    }

    pub fn uses_v2(&self) -> bool {
        let name = self.name().to_lowercase();
        name == "v2" || name == "auto" && !self.ipam_only
    }
}
