//! Supports running berthctl as the kubectl plugin `kubectl berth`, when it is installed in the
//! PATH as `kubectl-berth`. In that mode, it finds the servers through Kubernetes.

use std::ffi::OsStr;
use std::path::Path;

use berth_context::Files;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use crate::kubernetes::port_forward::PortForwards;
use berthctl_common::connection::Connection;
use berthctl_common::error::Error;

const FILE: &str = "kubectl-berth";
/// The plugin's name as users type it, which is shown in the help.
const NAME: &str = "kubectl berth";

/// The commands that do not call a Berth server, and so need no port-forward.
const OFFLINE_COMMANDS: &[(&str, &str)] = &[
    ("cloud", "preflight"),
    ("cloud", "verify"),
    ("login", ""),
    ("recover", "inspect"),
    ("recover", "force"),
    ("snapshot", "inspect"),
    ("snapshot", "restore"),
];

/// Returns true if this program runs as a kubectl plugin, which is detected from the name of its
/// executable.
pub fn is_plugin() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    Path::new(&program).file_name() == Some(OsStr::new(FILE))
}

/// Sets the program name in the help to `kubectl berth` when running as a plugin.
pub fn named(command: Command) -> Command {
    if is_plugin() {
        command.bin_name(NAME)
    } else {
        command
    }
}

/// Opens port-forwards to the servers, and points `connection` at them. This only happens if
/// berthctl runs as a kubectl plugin and the user gave no endpoints or context. Dropping the
/// returned value closes the port-forwards.
pub fn connect(
    matches: &ArgMatches,
    connection: &mut Connection,
) -> Result<Option<PortForwards>, Error> {
    if !is_plugin() || connection.context.is_some() || !needs_port_forward(matches) {
        return Ok(None);
    }
    let forwards = PortForwards::open(&Files::of_user()?.namespace()?)?;
    connection.endpoints = forwards.tunnels.keys().cloned().collect();
    connection.tunnels.clone_from(&forwards.tunnels);
    Ok(Some(forwards))
}

/// Returns true if the command calls a server, and the user has not specified any endpoint.
pub(super) fn needs_port_forward(matches: &ArgMatches) -> bool {
    let (noun, verbs) = matches.subcommand().unzip();
    let verb = verbs.and_then(ArgMatches::subcommand_name);
    let command = (noun.unwrap_or_default(), verb.unwrap_or_default());
    let is_default = matches.value_source("endpoints") == Some(ValueSource::DefaultValue);
    is_default && !OFFLINE_COMMANDS.contains(&command)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::needs_port_forward;
    use crate::commands::Arguments;

    /// Promise: who names servers, before or behind the command, is not led elsewhere; and who asks none needs no way to them.
    #[test]
    fn named_servers_are_asked() {
        let needs = |words: &str| {
            let words = format!("kubectl-berth {words}");
            let matches = Arguments::command().try_get_matches_from(words.split(' '));
            needs_port_forward(&matches.expect("a command"))
        };
        assert!(needs("node list") && needs("check"));
        assert!(!needs("--endpoint http://127.0.0.1:7400 node list"));
        assert!(!needs("node list --endpoint http://127.0.0.1:7400"));
        assert!(!needs("login") && !needs("recover inspect /data"));
    }
}
