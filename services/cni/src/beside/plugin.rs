//! Executes another CNI plugin's binary. The binary inherits our environment, which carries the CNI
//! command, the sandbox and `CNI_ARGS`.

use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{env, thread};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::error::{Code, Error};

/// An environment variable that is set for every plugin that we execute. It prevents endless
/// recursion if such a plugin calls berth-cni again.
const NESTED: &str = "BERTH_CNI_NESTED";
/// How many seconds to keep retrying if a plugin's binary is busy, because its installer is still
/// writing it. libcni waits equally long.
const BUSY_SECONDS: usize = 5;

/// Returns true if this process was started, directly or indirectly, by another berth-cni.
pub fn is_nested() -> bool {
    env::var_os(NESTED).is_some()
}

pub fn type_of(config: &Value) -> &str {
    config["type"].as_str().unwrap_or_default()
}

/// Returns the path of the plugin's binary, searching the folders in `CNI_PATH`.
pub fn find(input: &Value) -> Result<PathBuf, Error> {
    let name = type_of(input);
    let folders = env::var_os("CNI_PATH").unwrap_or_default();
    let mut paths = env::split_paths(&folders).map(|folder| folder.join(name));
    paths.find(|path| !name.contains('/') && path.is_file()).ok_or_else(|| {
        failure(input, &format!("its program is not in CNI_PATH {folders:?}; install it if that network is still in use"))
    })
}

/// Runs a plugin with `input` on its stdin, and returns its stdout. If the plugin fails, the error
/// keeps the plugin's own code and details.
pub fn run(input: &Value, timeout: Option<Duration>) -> Result<Vec<u8>, Error> {
    let output = spawn(&find(input)?)
        .and_then(|child| communicate(child, input.to_string(), timeout))
        .map_err(|error| {
            failure(
                input,
                &format!("{error}; check that network's installation"),
            )
        })?;
    // Pass the plugin's log on to the runtime. A failure to write it does not fail the call.
    let _ = io::stderr().write_all(&output.stderr);
    if output.status.success() {
        return Ok(output.stdout);
    }
    let plugin_error: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let printed = [output.stdout, output.stderr].concat();
    let printed = format!(
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&printed).trim()
    );
    Err(Error {
        foreign_code: plugin_error["code"]
            .as_u64()
            .and_then(|code| code.try_into().ok()),
        details: plugin_error.get("details").cloned(),
        ..failure(input, plugin_error["msg"].as_str().unwrap_or(&printed))
    })
}

fn failure(input: &Value, reason: &str) -> Error {
    let message = format!(
        "plugin {} of the network {} failed: {reason}",
        input["type"], input["name"]
    );
    Error::new(Code::Io, message)
}

fn spawn(program: &Path) -> io::Result<Child> {
    let mut command = Command::new(program);
    command.env(NESTED, "1").stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    for _ in 0..BUSY_SECONDS {
        match command.spawn() {
            Err(error) if error.kind() == ErrorKind::ExecutableFileBusy => {
                thread::sleep(Duration::from_secs(1))
            }
            spawned => return spawned,
        }
    }
    command.spawn()
}

/// Writes `input` to the child's stdin and collects its output. Kills the child if it exceeds the
/// timeout.
fn communicate(mut child: Child, input: String, timeout: Option<Duration>) -> io::Result<Output> {
    let pid = Pid::from_child(&child);
    let wait = move || {
        if let Some(mut stdin) = child.stdin.take() {
            // Ignore a write error. If the plugin exited without reading its input, its output
            // explains why.
            let _ = stdin.write_all(input.as_bytes());
        }
        child.wait_with_output()
    };
    let Some(timeout) = timeout else {
        return wait();
    };
    let (sender, receiver) = mpsc::channel();
    thread::Builder::new().spawn(move || sender.send(wait()))?;
    receiver.recv_timeout(timeout).unwrap_or_else(|_| {
        kill_process(pid, Signal::KILL)?;
        Err(ErrorKind::TimedOut.into())
    })
}
