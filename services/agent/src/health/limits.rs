//! Why a node uses less than all of DataPath V2. With `--data-path auto` that is a note, and no fault.

use std::fs;
use std::path::Path;

use berth_datapath::Problem;

/// The servers make it a note, which fails no check and raises neither event nor alert.
pub const LIMITED: &str = "DataPathLimited";
/// In the state directory, for `inspect`.
const FILE: &str = "data-path-limits";

/// Whether it costs only speed.
pub fn is_limit(problem: &Problem) -> bool {
    [LIMITED, Problem::PAUSED, "DataPathFallback"].contains(&problem.reason)
}

pub fn save(state_dir: &Path, problems: &[Problem]) {
    let limits = problems.iter().filter(|one| is_limit(one));
    let text = String::from_iter(limits.map(|one| format!("Note: {}\n", one.message)));
    if text != saved(state_dir) {
        // The log and the servers have them too, and the next round tries again.
        drop(fs::write(state_dir.join(FILE), text));
    }
}

/// As of the agent's last round, a line each.
pub fn saved(state_dir: &Path) -> String {
    fs::read_to_string(state_dir.join(FILE)).unwrap_or_default()
}
