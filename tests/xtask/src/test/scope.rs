//! Chooses the tests of a run.
//!
//! A test that needs more than Rust and a C compiler is marked as ignored with what it needs, or its whole program has `test = false`
//! in the manifest. A cargo feature would compile its package twice.

use std::collections::BTreeSet;
use std::process::Command;

use super::built::Program;
use super::cannot_run;
use crate::error::{Error, Result};

/// `Portable` and `Remaining` together run each test of `All` once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    All,
    Portable,
    Remaining,
}

pub const LEFT_OUT: &str = "\
left out by --portable, and run by --remaining:
  pods' packets, containerd, partitions, full disks and power cuts (need root and kube-proxy)
  the chart and the operator on API servers and kubelets (need root, helm, etcd and Kubernetes' programs)
  the console in a browser, forecasts and alert rules (need root, Node.js 20 and promtool)
  the cloud's official SDK and the example shim (need python3-venv and the network)
  the README's examples and the Go client (need root, grpcurl, Go and protoc)
  backups in S3, certificate commands, shell scripts and eBPF objects (need SeaweedFS, openssl, shellcheck and clang 14)";

/// Lists each program's tests. Programs without any are dropped, because one that is given no names runs all its tests.
pub fn select(mut programs: Vec<Program>, scope: Scope, filter: &[String]) -> Result<Vec<Program>> {
    for program in &mut programs {
        let ignored = list(program, "--ignored")?;
        let mut tests = list(program, "--include-ignored")?;
        tests.retain(|test| {
            let is_portable = program.is_portable && !ignored.contains(test);
            scope == Scope::All || is_portable == (scope == Scope::Portable)
        });
        tests.retain(|test| {
            let name = format!("{}: {test}", program.name);
            filter.is_empty() || filter.iter().any(|part| name.contains(part))
        });
        program.tests = tests;
    }
    programs.retain(|program| !program.tests.is_empty());
    Ok(programs)
}

fn list(program: &Program, which: &str) -> Result<BTreeSet<String>> {
    let mut command = Command::new(&program.path);
    command.args(["--list", "--format=terse", which]);
    let output = command.output();
    let output = output.map_err(|error| cannot_run(&command, &error))?;
    if !output.status.success() {
        let path = program.path.display();
        return Err(Error::new(format!(
            "cannot list the tests; run `{path} --list` to see why"
        )));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let names = text.lines().filter_map(|line| line.strip_suffix(": test"));
    Ok(names.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::{Program, Scope, select};

    /// How many tests of this program, with `part` in their name, the portable, the remaining and the whole run take.
    fn counts(is_portable: bool, part: &str) -> [usize; 3] {
        let program = Program {
            name: "xtask".into(),
            path: std::env::current_exe().unwrap(),
            folder: Default::default(),
            is_portable,
            tests: Default::default(),
        };
        [Scope::Portable, Scope::Remaining, Scope::All].map(|scope| {
            let chosen = select(vec![program.clone()], scope, &[part.into()]).unwrap();
            chosen.iter().map(|program| program.tests.len()).sum()
        })
    }

    /// Promise: the portable tests and the remaining ones are all tests, each once.
    #[test]
    fn the_two_runs_share_all_tests() {
        assert_eq!(counts(true, "the_two_runs"), [1, 0, 1]);
        assert_eq!(counts(false, "the_two_runs"), [0, 1, 1]);
        assert_eq!(counts(true, "the_remaining_run"), [0, 1, 1]);
    }

    /// Promise: the run that takes the marked tests is root's.
    #[test]
    #[ignore = "needs root"]
    fn the_remaining_run_has_root() {
        assert!(rustix::process::geteuid().is_root());
    }
}
