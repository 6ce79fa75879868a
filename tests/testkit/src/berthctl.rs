//! What an administrator does with `berthctl`, and what it says for Kubernetes.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::process::{binary, program};
use crate::shell::output_with_input;

/// The default of 10 s is too short for a call that must succeed on a busy machine.
const TIMEOUT: [&str; 2] = ["--timeout", "100s"];

/// The outcome of one command.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The exit status; -1 after a signal.
    pub exit: i32,
    /// Null if stdout is not one JSON document.
    pub json: Value,
    pub stdout: String,
    pub stderr: String,
}

/// What Kubernetes says of its pods, until this value goes.
#[derive(Debug)]
pub struct Facts(Child);

/// `berthctl` for these servers, without arguments and without the user's environment.
pub fn command(endpoints: &[impl AsRef<str>]) -> Command {
    let endpoints: Vec<&str> = endpoints.iter().map(AsRef::as_ref).collect();
    let mut command = Command::new(program("berthctl"));
    command
        .env_clear()
        .env("BERTH_ENDPOINTS", endpoints.join(","));
    // Commands on data directories run the server's program.
    if let Ok(berthd) = binary("berthd") {
        command.env("BERTHD", berthd);
    }
    command
}

/// Runs `berthctl -o json` with these words.
pub fn call(endpoints: &[impl AsRef<str>], words: &[&str]) -> Answer {
    Answer::of(command(endpoints).args(["-o", "json"]).args(words))
}

/// The JSON answer of a command that must succeed.
#[track_caller]
pub fn run(endpoints: &[String], line: &str) -> Value {
    let words: Vec<&str> = line.split_whitespace().chain(TIMEOUT).collect();
    let answer = call(endpoints, &words);
    assert_eq!(
        answer.exit, 0,
        "berthctl {line}: {}{}",
        answer.stderr, answer.stdout
    );
    answer.json
}

/// What `berthctl check` finds, a sentence each.
pub fn findings(endpoints: &[String]) -> Vec<String> {
    let Answer { json, stderr, .. } = call(endpoints, &["check"]);
    let findings = json["findings"].as_array();
    let findings = findings.unwrap_or_else(|| panic!("it could not look: {stderr}"));
    let texts = findings.iter().filter_map(Value::as_str);
    texts.map(str::to_owned).collect()
}

/// The warnings of `berthctl check`, each as JSON.
pub fn warnings(endpoints: &[String]) -> Vec<String> {
    let report = call(endpoints, &["check"]).json;
    let warnings = report["warnings"].as_array().into_iter().flatten();
    warnings.map(Value::to_string).collect()
}

impl Answer {
    /// Runs a [`command`] to its end.
    pub fn of(command: &mut Command) -> Self {
        Self::with_input(command, "")
    }

    /// The same with this text on its stdin.
    pub fn with_input(command: &mut Command, input: &str) -> Self {
        let output = output_with_input(command, input);
        Self {
            exit: output.status.code().unwrap_or(-1),
            json: serde_json::from_slice(&output.stdout).unwrap_or_default(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// The JSON of a command that must have succeeded.
    #[track_caller]
    pub fn good(self) -> Value {
        assert_eq!(self.exit, 0, "{}{}", self.stderr, self.stdout);
        self.json
    }

    /// The message of a command that must have failed.
    #[track_caller]
    pub fn refused(self) -> String {
        assert_ne!(self.exit, 0, "it succeeded: {}", self.stdout);
        self.stderr
    }

    /// The JSON of a command that prints one document a line.
    pub fn lines(&self) -> Vec<Value> {
        let parse = |line| serde_json::from_str(line).expect("a document a line");
        self.stdout.lines().map(parse).collect()
    }
}

impl Facts {
    /// A line each, as `berthctl facts report --help` shows them, and nothing else exists. The leader knows all of it when this returns.
    pub fn report(endpoints: &[String], lines: &[&str]) -> Self {
        Self::hold(
            endpoints,
            "default",
            &[lines, &[r#"{"kind":"synced"}"#]].concat(),
        )
    }

    /// Reports exactly these lines for this Kubernetes cluster, and waits until the leader has them.
    pub fn hold(endpoints: &[impl AsRef<str>], cluster: &str, lines: &[&str]) -> Self {
        let mut command = command(endpoints);
        command.args(["-o", "json", "facts", "report", "--hold"]);
        command.args(["--cluster", cluster]).args(TIMEOUT);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("it runs");
        let mut input = child.stdin.take().expect("a pipe");
        let output = child.stdout.take().expect("a pipe");
        let facts = Self(child);
        for line in lines {
            writeln!(input, "{line}").expect("it reads");
        }
        drop(input);
        let last = format!(r#""acknowledged_line":{}}}"#, lines.len());
        let mut said = BufReader::new(output).lines().map_while(Result::ok);
        assert!(said.any(|line| line.contains(&last)), "they were not taken");
        facts
    }
}

impl Drop for Facts {
    fn drop(&mut self) {
        if self.0.kill().is_ok() {
            let _ = self.0.wait();
        }
    }
}
