//! Why a node uses less than all of DataPath V2. With `--data-path auto` that is a note, and no fault.

use std::fs;
use std::path::Path;

use berth_datapath::Problem;

/// The servers make it a note, which fails no check and raises neither event nor alert.
pub const LIMITED: &str = "DataPathLimited";
/// In the state directory, for `inspect`.
const FILE: &str = "data-path-limits";

/// Whether it is about using less than all of V2.
fn is_limit(problem: &Problem) -> bool {
    [LIMITED, Problem::PAUSED, "DataPathFallback"].contains(&problem.reason)
}

/// Turns what costs only speed into notes. Those among `of_services` stay faults unless kube-proxy takes over.
pub fn make_notes(problems: &mut [Problem], of_services: &[Problem], has_kube_proxy: bool) {
    for problem in problems {
        if is_limit(problem) && (has_kube_proxy || !of_services.contains(problem)) {
            problem.reason = LIMITED;
        }
    }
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

    /// Promise: Services that nothing takes over stay a fault, while slower forwarding is a note.
    #[test]
    fn services_without_kube_proxy_stay_a_fault() {
        let fallback = |message: &str| Problem::new("DataPathFallback", message.to_owned());
        for (has_kube_proxy, reason) in [(true, LIMITED), (false, "DataPathFallback")] {
            let mut problems = [fallback("forwarding"), fallback("Services")];
            make_notes(&mut problems, &[fallback("Services")], has_kube_proxy);
            assert_eq!(problems.map(|one| one.reason), [LIMITED, reason]);
        }
    }
}
