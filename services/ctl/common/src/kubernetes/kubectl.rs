//! Runs `kubectl` as a child process and captures its output.

use std::io::Write;
use std::process::{Child, Command, Output, Stdio};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::json::{items, text};
use crate::error::Error;

const PROGRAM: &str = "kubectl";

#[derive(Clone)]
pub struct Kubectl {
    context: Option<String>,
}

// === impl Kubectl ===

impl Kubectl {
    /// Creates a runner for the given kubectl context, or for kubectl's current context if
    /// `context` is `None`.
    pub fn new(context: Option<String>) -> Self {
        Self { context }
    }

    /// Runs kubectl and returns its stdout. If it fails, the error contains its stderr.
    pub fn run(&self, arguments: &[&str]) -> Result<Vec<u8>, Error> {
        self.feed(arguments, b"")
    }

    /// Runs kubectl with `--output json`, and parses its output.
    pub fn json(&self, arguments: &[&str]) -> Result<Value, Error> {
        self.read(arguments)
    }

    /// Runs kubectl with `--output json`, and parses its output into a `T`. Output that does not
    /// fit `T` is an error, so it is never mistaken for a missing object.
    pub fn read<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T, Error> {
        let output = self.run(&[arguments, &["--output", "json"]].concat())?;
        parse(arguments, &output)
    }

    /// Fetches one object, or returns `None` if it does not exist. kubectl ignores `namespace` for
    /// a cluster-scoped kind.
    pub fn get<T: DeserializeOwned>(
        &self,
        namespace: &str,
        kind: &str,
        name: &str,
    ) -> Result<Option<T>, Error> {
        let arguments = ["get", kind, name, "--namespace", namespace];
        let options = ["--ignore-not-found", "--output", "json"];
        let output = self.run(&[&arguments[..], &options].concat())?;
        if output.trim_ascii().is_empty() {
            return Ok(None);
        }
        parse(&arguments, &output).map(Some)
    }

    /// Lists the objects of `kinds`, which are separated by commas. `options` are additional
    /// kubectl arguments, such as a selector or `--all-namespaces`.
    pub fn list<T: DeserializeOwned>(
        &self,
        namespace: &str,
        kinds: &str,
        options: &[&str],
    ) -> Result<Vec<T>, Error> {
        #[derive(Deserialize)]
        struct List<T> {
            items: Vec<T>,
        }
        let arguments = [&["get", kinds, "--namespace", namespace], options].concat();
        Ok(self.read::<List<T>>(&arguments)?.items)
    }

    /// Returns the objects with this kind and name in `namespace`, or in all namespaces if that is
    /// `None`.
    pub fn find(
        &self,
        kind: &str,
        name: &str,
        namespace: Option<&str>,
    ) -> Result<Vec<Value>, Error> {
        let scope = namespace.map_or("--all-namespaces".to_owned(), |name| {
            format!("--namespace={name}")
        });
        let selector = format!("--field-selector=metadata.name={name}");
        let found = self.json(&["get", kind, &scope, &selector])?;
        Ok(items(&found["items"]).cloned().collect())
    }

    /// Returns the user name under which Kubernetes authenticates us.
    pub fn username(&self) -> Result<String, Error> {
        let review = self.json(&["auth", "whoami"])?;
        Ok(text(&review["status"]["userInfo"]["username"]).to_owned())
    }

    pub fn create(&self, object: &impl Serialize) -> Result<(), Error> {
        let json = serde_json::to_vec(object).map_err(Error::Json)?;
        self.feed(&["create", "--filename", "-"], &json)?;
        Ok(())
    }

    /// Creates or updates `object` with a server-side apply. `options` are additional kubectl
    /// arguments.
    pub fn apply(&self, object: &impl Serialize, options: &[&str]) -> Result<(), Error> {
        let arguments = [&["apply", "--server-side", "--filename", "-"], options].concat();
        let json = serde_json::to_vec(object).map_err(Error::Json)?;
        self.feed(&arguments, &json)?;
        Ok(())
    }

    /// Spawns kubectl with stdin, stdout and stderr piped.
    pub fn start(&self, arguments: &[&str]) -> Result<Child, Error> {
        let mut command = Command::new(PROGRAM);
        if let Some(context) = &self.context {
            command.args(["--context", context]);
        }
        command
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let next = "install kubectl, or add it to PATH";
        let refused = |error| kubectl_error(arguments, &format!("{error}; {next}"));
        command.spawn().map_err(refused)
    }

    fn feed(&self, arguments: &[&str], input: &[u8]) -> Result<Vec<u8>, Error> {
        let output = self.output(arguments, input)?;
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(kubectl_error(
                arguments,
                &String::from_utf8_lossy(&output.stderr),
            ))
        }
    }

    /// Runs kubectl with `input` on stdin, and returns its exit status and output even if it fails.
    pub fn output(&self, arguments: &[&str], input: &[u8]) -> Result<Output, Error> {
        let mut child = self.start(arguments)?;
        if let Some(mut stdin) = child.stdin.take() {
            // Ignore write errors. They mean that kubectl has exited early, and its stderr then
            // explains why.
            let _ = stdin.write_all(input);
        }
        let output = child.wait_with_output();
        output.map_err(|error| kubectl_error(arguments, &error.to_string()))
    }
}

/// Parses the JSON that kubectl printed when it was run with `arguments`.
fn parse<T: DeserializeOwned>(arguments: &[&str], output: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(output).map_err(|error| {
        let command = arguments.join(" ");
        Error::with_remedy(
            format!("kubectl's output is not the expected JSON: {error}"),
            format!("inspect it with `kubectl {command} --output json`"),
        )
    })
}

/// Builds the error for a failed kubectl command. It includes only the first two arguments, which
/// are enough to identify the command.
fn kubectl_error(arguments: &[&str], reason: &str) -> Error {
    let command: Vec<&str> = arguments.iter().take(2).copied().collect();
    Error::Kubectl {
        command: command.join(" "),
        reason: reason.trim().to_owned(),
    }
}
