//! The crates that are linked into the programs, without those of tests, build scripts, macros and other platforms.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Deserialize;

use crate::architecture::Architecture;
use crate::build::PROGRAMS;
use crate::error::{Error, Result};
use crate::workspace;

/// A package of `cargo metadata`.
#[derive(Debug, Deserialize)]
pub struct Crate {
    pub name: String,
    pub version: String,
    pub license: Option<String>,
    pub repository: Option<String>,
    /// None for our own crates.
    pub source: Option<String>,
    pub manifest_path: PathBuf,
    /// The ids of the linked crates that it uses directly.
    #[serde(skip)]
    pub uses: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Crate>,
}

impl Crate {
    pub fn id(&self) -> String {
        format!("{}@{}", self.name, self.version)
    }
}

/// The graph comes from `cargo tree`, because that of `cargo metadata` also has the features that only tests switch on.
pub fn linked(root: &Path, architecture: Architecture) -> Result<Vec<Crate>> {
    let cargo = |line: String| {
        let mut cargo = workspace::cargo();
        // With it, `cargo tree` shows the whole workspace.
        cargo.env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION");
        output(cargo.current_dir(root).args(line.split(' ')))
    };
    let (target, programs) = (architecture.rust_target(), PROGRAMS.join(" -p "));
    let mut graph = parse_tree(&cargo(format!(
        "tree --locked --color=never --edges=normal,no-proc-macro --prefix=depth --format=|{{p}} --target={target} -p {programs}"
    ))?);
    let metadata = cargo(format!(
        "metadata --locked --format-version=1 --filter-platform={target}"
    ))?;
    let metadata: Metadata = serde_json::from_str(&metadata).map_err(|error| {
        Error::new(format!(
            "cannot read cargo's metadata: {error}; use the cargo of rust-toolchain.toml"
        ))
    })?;
    let linked = metadata.packages.into_iter().filter_map(|package| {
        let uses = graph.remove(&package.id())?;
        Some(Crate { uses, ..package })
    });
    Ok(linked.collect())
}

/// Reads lines such as `2|bytes v1.11.1 (*)`, which begin with their depth.
fn parse_tree(tree: &str) -> BTreeMap<String, BTreeSet<String>> {
    let parse = |line: &str| {
        let (depth, package) = line.split_once('|')?;
        let id = package.split(" (").next()?.replace(" v", "@");
        Some((depth.parse().ok()?, id))
    };
    let mut graph: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let mut ancestors: Vec<String> = Vec::new();
    for (depth, id) in tree.lines().filter_map(parse) {
        ancestors.truncate(depth);
        if let Some(parent) = ancestors.last() {
            graph.entry(parent.clone()).or_default().insert(id.clone());
        }
        graph.entry(id.clone()).or_default();
        ancestors.push(id);
    }
    graph
}

pub fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| Error::system(format!("cannot run {program}"), &error))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(Error::new(format!("{program} failed; see above")))
    }
}
