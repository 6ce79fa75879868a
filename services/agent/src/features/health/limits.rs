//! Why a node uses less than all of DataPath V2. With `--data-path auto` that is a note, and no fault.

use std::fs;
use std::path::Path;

use berth_conventions::reason::Reason;
use berth_datapath::Problem;

/// In the state directory, for `inspect`.
const FILE: &str = "data-path-limits";

/// Whether it is about using less than all of V2.
fn is_limit(problem: &Problem) -> bool {
    [
        Reason::DataPathLimited,
        Reason::DataPathPaused,
        Reason::DataPathFallback,
    ]
    .contains(&problem.reason)
}

/// Turns the limits among these problems into notes, if they cost only speed.
pub fn as_notes_if(cost_only_speed: bool, mut problems: Vec<Problem>) -> Vec<Problem> {
    for problem in problems
        .iter_mut()
        .filter(|one| cost_only_speed && is_limit(one))
    {
        problem.reason = Reason::DataPathLimited;
    }
    problems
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
