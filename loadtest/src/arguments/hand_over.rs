//! Defines the options of `berth-loadtest hand-over`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::Cluster;
use crate::hand_over::{ChangeMethod, HandOver};
use clap::Args;

use super::ClusterArguments;

#[derive(Debug, Args)]
pub struct HandOverArguments {
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Kill the leader with SIGKILL instead of transferring leadership. Give this flag once for
    /// each server that may become leader. Killed servers are not restarted
    #[arg(long, value_name = "URL=PROCESS_ID", value_parser = parse_kill_target, conflicts_with = "local")]
    kill: Vec<(String, i32)>,
    /// Number of leader changes
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    cycles: u32,
    /// Write the report to this file as JSON; - is the standard output
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

fn parse_kill_target(text: &str) -> Result<(String, i32), String> {
    let parts = text
        .rsplit_once('=')
        .and_then(|(url, id)| Some((url.to_owned(), id.parse().ok()?)));
    parts
        .filter(|(_, id)| *id > 0)
        .ok_or_else(|| format!("{text:?} is not in the form URL=PROCESS_ID"))
}

// === impl HandOverArguments ===

impl HandOverArguments {
    pub fn plan(&self, cluster: Cluster) -> HandOver {
        let victims: BTreeMap<String, i32> = self.kill.iter().cloned().collect();
        HandOver {
            cluster,
            way: if victims.is_empty() {
                ChangeMethod::Asked
            } else {
                ChangeMethod::Killed(victims)
            },
            cycles: self.cycles,
        }
    }
}
