//! Helper commands that the Helm chart runs before the agent. They set up the mounts that the agent
//! needs, on the node and in its own container.

mod mounts;
mod prepare;

use clap::{Args, ValueEnum};

pub use mounts::{ExecError, run_agent};
pub use prepare::prepare_node;

/// The agent's options that determine which data path it uses.
#[derive(Clone, Debug, Args)]
pub struct DataPath {
    /// The --data-path value that the agent runs with
    #[arg(long = "data-path", env = "BERTH_AGENT_DATA_PATH", ignore_case = true)]
    chosen: Option<Choice>,
    /// The data path that the operator has recorded for the cluster; used if --data-path is not
    /// given
    #[arg(
        long = "recorded-data-path",
        env = "BERTH_RECORDED_DATA_PATH",
        default_value = "v1",
        ignore_case = true
    )]
    recorded: Choice,
    /// Whether the agent runs with --ipam-only
    #[arg(long, env = "BERTH_AGENT_IPAM_ONLY")]
    pub ipam_only: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Choice {
    Auto,
    V1,
    V2,
}

impl DataPath {
    fn choice(&self) -> Choice {
        self.chosen.unwrap_or(self.recorded)
    }

    /// Returns the value for the agent's --data-path.
    fn name(&self) -> &'static str {
        match self.choice() {
            Choice::Auto => "auto",
            Choice::V1 => "v1",
            Choice::V2 => "v2",
        }
    }

    pub fn uses_v2(&self) -> bool {
        match self.choice() {
            Choice::Auto => !self.ipam_only,
            Choice::V1 => false,
            Choice::V2 => true,
        }
    }
}
