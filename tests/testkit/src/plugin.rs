//! The plugin as a runtime runs it: environment and stdin in, stdout and exit status out.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::process::program;
use crate::shell::output_with_input;

/// What came back.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The JSON on stdout; None if there was nothing.
    pub json: Option<Value>,
    /// The exit status.
    pub exit: i32,
    /// What people would read.
    pub log: String,
}

/// Runs a plugin to its end, with exactly this environment.
pub fn run(plugin: &Path, environment: &[(String, String)], stdin: &str) -> Answer {
    answer(output_with_input(&mut command(plugin, environment), stdin))
}

/// Runs `berth-cni` with this network configuration.
pub fn call(environment: &[(String, String)], configuration: &Value) -> Answer {
    run(
        &program("berth-cni"),
        environment,
        &configuration.to_string(),
    )
}

/// What a runtime sets for eth0 of a sandbox. The pod is in the namespace "shop", and has the UID "uid-CONTAINER".
pub fn environment(verb: &str, container: &str, pod: &str) -> Vec<(String, String)> {
    let arguments =
        format!("K8S_POD_NAMESPACE=shop;K8S_POD_NAME={pod};K8S_POD_UID=uid-{container}");
    [
        ("CNI_COMMAND", verb),
        ("CNI_CONTAINERID", container),
        ("CNI_NETNS", &format!("/run/netns/{container}")),
        ("CNI_IFNAME", "eth0"),
        ("CNI_PATH", "/opt/cni/bin"),
        ("CNI_ARGS", &arguments),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .into()
}

/// The plugin's command; stdin is a pipe.
pub fn command(plugin: &Path, environment: &[(String, String)]) -> Command {
    let mut command = Command::new(plugin);
    let variables = environment.iter().map(|(name, value)| (name, value));
    command.env_clear().envs(variables).stdin(Stdio::piped());
    command
}

fn answer(output: Output) -> Answer {
    let text = String::from_utf8(output.stdout).expect("stdout is text");
    let json = (!text.is_empty()).then(|| {
        serde_json::from_str(&text)
            .unwrap_or_else(|error| panic!("stdout is no JSON ({error}): {text}"))
    });
    Answer {
        json,
        exit: output.status.code().unwrap_or(-1),
        log: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
