//! Runs `kubectl`.

use std::io::Write;
use std::process::{Child, Command, Output, Stdio};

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
    /// Without a context, kubectl uses its current one.
    pub fn new(context: Option<String>) -> Self {
        Self { context }
    }

    /// Returns its stdout. An error carries its stderr.
    pub fn run(&self, arguments: &[&str]) -> Result<Vec<u8>, Error> {
        self.feed(arguments, b"")
    }

    /// The same as JSON.
    pub fn json(&self, arguments: &[&str]) -> Result<Value, Error> {
        let said = self.run(&[arguments, &["--output", "json"]].concat())?;
        serde_json::from_slice(&said).map_err(|error| {
            let command = arguments.join(" ");
            Error::with_remedy(
                format!("kubectl's output is not JSON: {error}"),
                format!("inspect it with `kubectl {command} --output json`"),
            )
        })
    }

    /// The objects of a kind that have this name, in one namespace or in all.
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

    /// The user that Kubernetes authenticates us as.
    pub fn username(&self) -> Result<String, Error> {
        let review = self.json(&["auth", "whoami"])?;
        Ok(text(&review["status"]["userInfo"]["username"]).to_owned())
    }

    pub fn create(&self, object: &Value) -> Result<(), Error> {
        let text = object.to_string();
        self.feed(&["create", "--filename", "-"], text.as_bytes())?;
        Ok(())
    }

    /// Creates or changes an object; `options` are kubectl's.
    pub fn apply(&self, object: &Value, options: &[&str]) -> Result<(), Error> {
        let arguments = [&["apply", "--server-side", "--filename", "-"], options].concat();
        self.feed(&arguments, object.to_string().as_bytes())?;
        Ok(())
    }

    /// Starts it with all three streams piped.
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
        let refused = |error| refused(arguments, &format!("{error}; {next}"));
        command.spawn().map_err(refused)
    }

    fn feed(&self, arguments: &[&str], input: &[u8]) -> Result<Vec<u8>, Error> {
        let output = self.output(arguments, input)?;
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(refused(arguments, &String::from_utf8_lossy(&output.stderr)))
        }
    }

    /// All that it prints, whatever its exit status.
    pub fn output(&self, arguments: &[&str], input: &[u8]) -> Result<Output, Error> {
        let mut child = self.start(arguments)?;
        if let Some(mut stdin) = child.stdin.take() {
            // If kubectl exits early, its stderr has the cause.
            let _ = stdin.write_all(input);
        }
        let output = child.wait_with_output();
        output.map_err(|error| refused(arguments, &error.to_string()))
    }
}

/// The first words are enough to know which.
fn refused(arguments: &[&str], reason: &str) -> Error {
    let command: Vec<&str> = arguments.iter().take(2).copied().collect();
    Error::Kubectl {
        command: command.join(" "),
        reason: reason.trim().to_owned(),
    }
}
