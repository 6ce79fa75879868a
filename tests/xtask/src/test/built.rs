//! Builds the programs and the tests, and learns from cargo where the test programs are.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::Name;
use super::scope::Scope;
use super::stage::{Stage, announce};
use crate::build::{self, progress};
use crate::error::{Error, Result};
use crate::workspace;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// "services/domain model", "services/domain" for the tests in its sources.
    pub name: String,
    pub path: PathBuf,
    /// Its package's folder, in which cargo would run it.
    pub folder: PathBuf,
    /// False if its manifest says `test = false`.
    pub is_portable: bool,
    /// The tests to run; empty until they are listed.
    pub tests: BTreeSet<String>,
}

pub fn build(scope: Scope) -> Result<(Stage, Vec<Program>)> {
    let mut commands = vec![build::debug(&["--bins", "--tests"])?];
    if scope != Scope::Portable {
        commands.push(build::debug(&["--examples", "--test", "*"])?);
    }
    run(commands)
}

/// With a warning the stage does not hold, but the tests can run.
pub fn run(commands: Vec<Command>) -> Result<(Stage, Vec<Program>)> {
    let root = workspace::root()?;
    let mut programs = Vec::new();
    let stage = Stage::measure(Name::Build, || {
        let mut held = true;
        for mut command in commands {
            announce(Name::Build, &command);
            let output = progress::run(command.arg("--message-format=json"))?;
            let lines = output.stdout.split(|byte| *byte == b'\n');
            for message in lines.flat_map(serde_json::from_slice::<Value>) {
                if let Some(complaint) = complaint(&message) {
                    eprint!("{complaint}");
                    held = false;
                }
                let program = Program::of(&message, &root);
                programs.extend(program.filter(|program| !programs.contains(program)));
            }
            if !output.status.success() {
                return Err(Error::new("the tests do not build; see above"));
            }
        }
        Ok(held)
    })?;
    Ok((stage, programs))
}

/// An error or a warning, as people read it.
fn complaint(message: &Value) -> Option<&str> {
    message["message"]["rendered"].as_str()
}

impl Program {
    /// If this message of cargo's is about one.
    fn of(message: &Value, root: &Path) -> Option<Self> {
        let is_test = message["profile"]["test"].as_bool()?;
        let path = PathBuf::from(message["executable"].as_str()?);
        let folder = Path::new(message["manifest_path"].as_str()?).parent()?;
        let target = &message["target"];
        let package = folder.strip_prefix(root).unwrap_or(folder).display();
        let name = match target["kind"][0].as_str()? {
            "lib" => package.to_string(),
            _ => format!("{package} {}", target["name"].as_str()?),
        };
        is_test.then(|| Self {
            name,
            path,
            folder: folder.to_owned(),
            is_portable: target["test"] == true,
            tests: BTreeSet::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Program, run};
    use crate::test::stage::Stages;
    use std::path::Path;
    use std::process::Command;

    /// Promise: of all that cargo builds the test programs are run, and a program that people get is not taken for one.
    #[test]
    fn test_programs_are_found() {
        let message = |kind: &str, is_test: bool| {
            format!(
                r#"{{"reason":"compiler-artifact","manifest_path":"/r/services/domain/Cargo.toml",
                "target":{{"kind":["{kind}"],"name":"model"}},"profile":{{"test":{is_test}}},"executable":"/r/target/model-1"}}"#
            )
        };
        let name = |message: &str| {
            let message = serde_json::from_str(message).expect("JSON");
            Program::of(&message, Path::new("/r")).map(|one| one.name)
        };
        assert_eq!(
            name(&message("lib", true)).as_deref(),
            Some("services/domain")
        );
        let test = name(&message("test", true));
        assert_eq!(test.as_deref(), Some("services/domain model"));
        assert_eq!(name(&message("bin", false)), None);
        assert_eq!(name(r#"{"reason":"build-finished","success":true}"#), None);
    }

    /// Promise: a build without a warning holds; one with a warning does not (negative control), and its programs are known all the same.
    #[test]
    fn a_warning_does_not_hold() {
        let program = r#"{"reason":"compiler-artifact","manifest_path":"/r/a/Cargo.toml","target":{"kind":["lib"],"name":"a"},"profile":{"test":true},"executable":"/r/a-1"}"#;
        let warning = r#"{"reason":"compiler-message","message":{"rendered":"warning: unused\n","level":"warning"}}"#;
        let held = |lines: &[&str]| {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("printf '%s\\n' {}", quoted(lines))]);
            let (stage, programs) = run(vec![command]).expect("sh runs");
            assert_eq!(programs.len(), 1);
            let mut stages = Stages::default();
            stages.add(stage);
            stages.held()
        };
        assert!(held(&[program]));
        assert!(!held(&[program, warning]));
    }

    fn quoted(lines: &[&str]) -> String {
        lines.iter().map(|line| format!("'{line}' ")).collect()
    }
}
