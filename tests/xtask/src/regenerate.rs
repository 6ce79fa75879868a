//! `cargo xtask regenerate`: rewrites every generated file from its source.
//!
//! Each generated file has a test that compares it with its source, and that writes the file
//! instead if `BERTH_REGENERATE` is set. This command runs those tests.

use std::process::{Command, Stdio};

use crate::error::{Error, Result};
use crate::workspace;

/// The tests that write one group of generated files.
struct Generator {
    /// The files' description for the user.
    files: &'static str,
    package: &'static str,
    /// The arguments of `cargo test` that select the tests.
    tests: &'static [&'static str],
    /// A program that the tests need, besides Rust and a C compiler.
    tool: Option<&'static str>,
}

/// The generators run in this order, because later ones are compiled with the earlier ones' output.
const GENERATORS: &[Generator] = &[
    Generator {
        files: "the Rust code of the gRPC API",
        package: "berth-proto",
        tests: &["--test=generated"],
        tool: None,
    },
    Generator {
        files: "the benchmark's client for etcd",
        package: "berth-bench",
        tests: &["--lib", "etcd::"],
        tool: None,
    },
    Generator {
        files: "the tests' client for container runtimes",
        package: "berth-cni-tests",
        tests: &["--test=portable", "generated::"],
        tool: None,
    },
    Generator {
        files: "the eBPF objects",
        package: "berth-datapath",
        tests: &["--test=objects"],
        tool: Some("clang-14"),
    },
    Generator {
        files: "the OpenAPI document",
        package: "berth-console",
        tests: &["--lib", "openapi::"],
        tool: None,
    },
    Generator {
        files: "the reference of findings, and their alerts",
        package: "berth-conventions",
        tests: &["--lib", "reason::"],
        tool: None,
    },
    Generator {
        files: "the ledger's tables of state transitions",
        package: "berth-domain",
        tests: &["--lib", "row::transition::"],
        tool: None,
    },
    Generator {
        files: "the expected outputs of the ledger's scripts",
        package: "berth-domain",
        tests: &["--test=ledger", "scripts::"],
        tool: None,
    },
    Generator {
        files: "the data path's expected rules and map entries",
        package: "berth-datapath",
        tests: &["--lib"],
        tool: None,
    },
    Generator {
        files: "berthctl's reference, and its expected tables and JSON",
        package: "berthctl",
        tests: &["--bins", "--", "tests::readme::", "tests::rendering::"],
        tool: None,
    },
    Generator {
        files: "the manifest deploy/berth.yaml, and what berthctl knows of the chart",
        package: "berth-tidy",
        tests: &[
            "--test=chart",
            "--",
            "the_plain_manifest_is_the_chart",
            "the_command_knows_the_chart",
        ],
        tool: Some("helm"),
    },
    Generator {
        files: "the other reference pages",
        package: "berth-tidy",
        tests: &["--test=repository", "manual::"],
        tool: None,
    },
];

/// Runs every generator whose tool is installed, and names the others.
pub fn run() -> Result<bool> {
    let mut skipped = Vec::new();
    for generator in GENERATORS {
        match generator.tool {
            Some(tool) if !is_installed(tool) => skipped.push((generator.files, tool)),
            _ => generator.run()?,
        }
    }
    for (files, tool) in skipped {
        println!("skipped {files}; install {tool}, and run this command again");
    }
    println!("Review the changes with `git diff`.");
    Ok(true)
}

fn is_installed(tool: &str) -> bool {
    Command::new(tool).arg("--help").output().is_ok()
}

impl Generator {
    fn run(&self) -> Result<()> {
        println!("regenerating {}", self.files);
        let mut cargo = workspace::cargo();
        // With this profile and workspace-hack, cargo reuses the crates of the other debug builds.
        cargo
            .current_dir(workspace::root()?)
            .args(["test", "--quiet", "--locked", "--profile=dev"])
            .args(["--package=workspace-hack", "--package", self.package])
            .args(self.tests)
            .env("BERTH_REGENERATE", "1")
            .stderr(Stdio::inherit());
        let output = cargo.output().map_err(|error| {
            Error::new(format!(
                "cannot run cargo: {error}; check that it is on the PATH"
            ))
        })?;
        let report = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            print!("{report}");
            return Err(Error::new(format!(
                "cannot regenerate {}; fix the error above, and run this command again",
                self.files
            )));
        }
        let mut results = report
            .lines()
            .filter(|line| line.starts_with("test result:"));
        if results.all(|line| line.contains(" 0 passed")) {
            return Err(Error::new(format!(
                "no test of {} matches {:?}; correct that generator in {}",
                self.package,
                self.tests,
                file!()
            )));
        }
        Ok(())
    }
}
