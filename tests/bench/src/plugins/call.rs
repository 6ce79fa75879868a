//! Runs one CNI plugin call as a process, and measures how long the process runs.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use berth_loadtest::Error;
use berth_loadtest::random::mix;

/// One CNI call for one sandbox, as a container runtime would make it.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) verb: &'static str,
    /// The sandbox's unique number, from which its container id and pod name are derived.
    pub(crate) number: u64,
    /// The CNI network configuration, which the plugin reads from its standard input.
    pub(crate) config: String,
}

/// The result of one CNI plugin call.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    /// The time from just before the process was spawned until it exited.
    pub(crate) took: Duration,
    /// The plugin's error message, or `None` if the call succeeded.
    pub(crate) error: Option<String>,
}

// === impl Call ===

impl Call {
    /// Builds the command that runs `program` for this call. The caller sets up the standard
    /// streams.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        self.set_environment(&mut command);
        command
    }

    /// Replaces the command's environment with the CNI variables for this call.
    pub(crate) fn set_environment(&self, command: &mut Command) {
        let container = berth_loadtest::target::container_id(mix(self.number), self.number);
        let pod = format!(
            "IgnoreUnknown=1;K8S_POD_NAMESPACE=plugins;K8S_POD_NAME=pod-{};K8S_POD_INFRA_CONTAINER_ID={container};K8S_POD_UID={}",
            self.number,
            berth_loadtest::target::uid(self.number)
        );
        command
            .env_clear()
            .env("CNI_COMMAND", self.verb)
            .env("CNI_NETNS", format!("/var/run/netns/{container}"))
            .env("CNI_CONTAINERID", container)
            .env("CNI_IFNAME", "eth0")
            .env("CNI_PATH", "/opt/cni/bin")
            .env("CNI_ARGS", pod);
    }

    /// Runs the plugin `program` for this call, and waits for it to exit.
    pub(crate) fn run(&self, program: &Path) -> Result<Answer, Error> {
        let failed = |source| Error::File {
            path: program.to_owned(),
            source,
        };
        let mut command = self.command(program);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(Stdio::null());
        let begun = Instant::now();
        let mut process = command.spawn().map_err(failed)?;
        let mut text = String::new();
        if let Some(mut input) = process.stdin.take() {
            match input.write_all(self.config.as_bytes()) {
                // Ignore a broken pipe. It means that the plugin exited before reading all its
                // input, and its output explains why.
                Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                    return Err(failed(error));
                }
                _ => drop(input),
            }
        }
        if let Some(mut output) = process.stdout.take() {
            output.read_to_string(&mut text).map_err(failed)?;
        }
        let status = process.wait().map_err(failed)?;
        let took = begun.elapsed();
        Ok(Answer {
            took,
            error: (!status.success()).then(|| message(&text)),
        })
    }
}

/// Extracts the message from a CNI error document. If `text` is not such a document, the result
/// quotes it.
fn message(text: &str) -> String {
    let document: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let message = document["msg"].as_str().map(str::to_owned);
    message.unwrap_or_else(|| format!("the plugin failed without a CNI error: {text:?}"))
}
