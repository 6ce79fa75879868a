//! `kubectl berth`: this program under the name `kubectl-berth`, anywhere in the PATH. It finds the servers through Kubernetes.

use std::ffi::OsStr;
use std::path::Path;

use berth_context::Files;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use crate::connection::Connection;
use crate::error::Error;
use crate::kubernetes::port_forward::PortForwards;

const FILE: &str = "kubectl-berth";
/// As people call it.
const NAME: &str = "kubectl berth";

/// Commands that call no server.
const OFFLINE_COMMANDS: &[(&str, &str)] = &[
    ("cloud", "preflight"),
    ("cloud", "verify"),
    ("login", ""),
    ("recover", "inspect"),
    ("recover", "force"),
    ("snapshot", "inspect"),
    ("snapshot", "restore"),
];

/// Whether kubectl runs it, by the name of its file.
pub fn is_plugin() -> bool {
    let said = std::env::args_os().next().unwrap_or_default();
    Path::new(&said).file_name() == Some(OsStr::new(FILE))
}

/// The command under the name that people typed.
pub fn named(command: Command) -> Command {
    if is_plugin() {
        command.bin_name(NAME)
    } else {
        command
    }
}

/// As a plugin, forwards ports to the servers, unless endpoints are given. Dropping the value closes them.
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

/// Whether a server is asked, and nobody said which.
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
