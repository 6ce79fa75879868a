//! Tracks the reasons why a node does not use all of DataPath V2, the eBPF data path. With
//! `--data-path auto`, these reasons are informational notes rather than faults.

use std::fs;
use std::path::Path;

use berth_conventions::reason::Reason;
use berth_datapath::Problem;

/// The file in the state directory from which `berth-agent inspect` reads the current limitations.
const FILE: &str = "data-path-limits";

/// Returns true if the problem means that DataPath V2 is limited, paused or not in use.
fn is_limit(problem: &Problem) -> bool {
    [
        Reason::DataPathLimited,
        Reason::DataPathPaused,
        Reason::DataPathFallback,
    ]
    .contains(&problem.reason)
}

/// Downgrades the DataPath V2 limitations among `problems` to informational notes, if
/// `cost_only_speed` is true.
pub fn as_notes_if(cost_only_speed: bool, mut problems: Vec<Problem>) -> Vec<Problem> {
    for problem in problems
        .iter_mut()
        .filter(|problem| cost_only_speed && is_limit(problem))
    {
        problem.reason = Reason::DataPathLimited;
    }
    problems
}

pub fn save(state_dir: &Path, problems: &[Problem]) {
    let limits = problems.iter().filter(|problem| is_limit(problem));
    let text = String::from_iter(limits.map(|problem| format!("Note: {}\n", problem.message)));
    if text != saved(state_dir) {
        // Ignore a failure. The log and the servers also have these messages, and the next round
        // tries again.
        drop(fs::write(state_dir.join(FILE), text));
    }
}

/// Returns the DataPath V2 limitations that the agent last saved, one per line.
pub fn saved(state_dir: &Path) -> String {
    fs::read_to_string(state_dir.join(FILE)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a limit that costs only speed is a note. One that nothing takes over stays a fault, and so does any other problem.
    #[test]
    fn only_slowness_is_a_note() {
        let problems = [Reason::DataPathFallback, Reason::Firewall]
            .map(|reason| Problem::new(reason, String::new()));
        for (cost_only_speed, reason) in [
            (true, Reason::DataPathLimited),
            (false, Reason::DataPathFallback),
        ] {
            let noted = as_notes_if(cost_only_speed, problems.to_vec());
            assert_eq!(
                [&noted[0].reason, &noted[1].reason],
                [&reason, &Reason::Firewall]
            );
        }
    }
}
