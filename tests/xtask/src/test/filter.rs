//! Finds the test programs that a filter may match, before they are built.
//!
//! A test's name consists of its program's name and of identifiers in that program's sources. So a program is left out if a word of
//! the filter is in neither. A wrong guess only builds too much.

use std::cell::LazyCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::cannot_run;
use crate::build;
use crate::error::{Error, Result};
use crate::workspace;

/// Unit tests that depend on this package may start Berth's programs.
const TEST_KIT: &str = "berth-testkit";

/// A library, a program or a test program of the workspace.
struct Target {
    package: String,
    /// "lib", "bin" or "test"
    kind: String,
    name: String,
    /// The name of its test program, as in [`super::built::Program`].
    program: String,
    sources: PathBuf,
    starts_programs: bool,
}

/// The commands that build every test with a part of `filter` in its name.
pub fn builds(filter: &[String]) -> Result<Vec<Command>> {
    let mut targets = targets()?;
    targets.retain(|target| target.may_match(filter));
    if targets.is_empty() {
        return Err(Error::new(format!(
            "no test matches {filter:?}; give a part of a test's name, such as \"services/domain: apply::\""
        )));
    }
    let mut commands = Vec::new();
    if targets.iter().any(|target| target.starts_programs) {
        commands.push(build::debug(&["--bins"])?);
    }
    for target in &targets {
        commands.push(target.build()?);
    }
    Ok(commands)
}

fn targets() -> Result<Vec<Target>> {
    let root = workspace::root()?;
    let mut cargo = workspace::cargo();
    cargo.current_dir(&root);
    cargo.args(["metadata", "--no-deps", "--format-version=1"]);
    let output = cargo.output().map_err(|error| cannot_run(&cargo, &error))?;
    let metadata: Value = serde_json::from_slice(&output.stdout)
        .map_err(|_| Error::new("cannot list the packages; run `cargo metadata` to see why"))?;
    let mut targets = Vec::new();
    for package in items(&metadata["packages"]) {
        let own = items(&package["targets"]);
        targets.extend(own.filter_map(|target| Target::of(package, target, &root)));
    }
    Ok(targets)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Target {
    /// None if the target has no tests.
    fn of(package: &Value, target: &Value, root: &Path) -> Option<Self> {
        let kind = target["kind"][0].as_str()?;
        let name = target["name"].as_str()?;
        let folder = Path::new(package["manifest_path"].as_str()?).parent()?;
        let place = folder.strip_prefix(root).unwrap_or(folder).display();
        let is_unit = kind != "test";
        if is_unit && target["test"] != true {
            return None;
        }
        let mut dependencies = items(&package["dependencies"]);
        Some(Self {
            package: package["name"].as_str()?.to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            program: match kind {
                "lib" => place.to_string(),
                _ => format!("{place} {name}"),
            },
            sources: Path::new(target["src_path"].as_str()?).parent()?.to_owned(),
            starts_programs: !is_unit || dependencies.any(|used| used["name"] == TEST_KIT),
        })
    }

    fn may_match(&self, filter: &[String]) -> bool {
        let text = LazyCell::new(|| rust_text(&self.sources));
        filter.iter().any(|part| {
            let whole_name = format!("{}:", self.program);
            let (is_in_program, test) = match part.split_once(": ") {
                Some((program, test)) => (self.program.ends_with(program), test),
                None => (true, part.as_str()),
            };
            let mut words = test.split(':');
            let is_identifier = |word: &str| !word.contains(['/', ' ', '-']) && text.contains(word);
            whole_name.contains(part) || is_in_program && words.all(is_identifier)
        })
    }

    /// Only this package is incremental, so that the crates below it are those of every other build.
    fn build(&self) -> Result<Command> {
        let mut cargo = workspace::cargo();
        cargo.current_dir(workspace::root()?);
        cargo.args(["test", "--no-run", "--locked", "--profile=dev"]);
        cargo.args(["--package=workspace-hack", "--package", &self.package]);
        match self.kind.as_str() {
            "lib" => cargo.arg("--lib"),
            kind => cargo.arg(format!("--{kind}={}", self.name)),
        };
        if self.kind != "test" {
            let setting = format!("profile.dev.package.{}.incremental=true", self.package);
            cargo.args(["--config", &setting]);
        }
        Ok(cargo)
    }
}

/// The Rust code below this folder, without its comments.
fn rust_text(folder: &Path) -> String {
    let mut text = String::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            text += &rust_text(&path);
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            let source = fs::read_to_string(path).unwrap_or_default();
            let is_code = |line: &&str| !line.trim_start().starts_with("//");
            text.extend(source.lines().filter(is_code));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::targets;

    /// Promise: a filter builds only the programs that have its test, whether it names the test, the program or both.
    #[test]
    fn a_filter_chooses_its_programs() {
        let targets = targets().unwrap();
        for (filter, expected) in [
            ("a_filter_chooses_its", &["tests/xtask xtask"][..]),
            ("services/domain: apply::", &["services/domain"]),
            ("paths: reach::", &["tests/cni paths"]),
            (
                "services/domain",
                &["services/domain", "services/domain ledger"],
            ),
            ("services/domain: no such test", &[]),
        ] {
            let chosen = targets
                .iter()
                .filter(|target| target.may_match(&[filter.into()]));
            let programs = Vec::from_iter(chosen.map(|target| &target.program));
            assert_eq!(programs, expected, "{filter}");
        }
    }
}
