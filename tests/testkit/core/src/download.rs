//! Lets a test download a tool, although `tests/isolate` has given it a network without any uplink.

use std::ffi::OsStr;
use std::process::Command;

/// The variable in which `tests/isolate` names the machine's network namespace.
const MACHINE_NETWORK: &str = "BERTH_MACHINE_NETWORK";

/// Returns a command that runs a package manager in the machine's network, without the capabilities
/// to change that network. Never use it for Berth's own programs.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let Ok(namespace) = std::env::var(MACHINE_NETWORK) else {
        return Command::new(program);
    };
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net={namespace}"))
        .args(["setpriv", "--bounding-set=-net_admin,-net_raw,-sys_admin"])
        .arg(program);
    command
}
