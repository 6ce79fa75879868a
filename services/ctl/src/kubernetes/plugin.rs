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

/// The examples on the first help page. On Kubernetes, nodes register themselves, and subnets and
/// claims are objects, so no example creates them.
const EXAMPLES: &str = "\
Examples:
  kubectl berth login
  kubectl berth status
  kubectl berth explain shop/db-0
  kubectl berth whohas 10.0.3.7 --at 14:02:11
  kubectl berth history --ip 10.0.3.7 --since '1h ago'
  kubectl berth trace shop/web-0 shop/svc/db --port 5432
  kubectl berth allocation list -o json";
const ENDPOINT_HELP: &str = "A server's client endpoint; repeat it or use commas for several \
                             [default: the servers in kubectl's cluster, through port-forwards]";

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

/// Adapts the help to `kubectl berth` when running as a plugin.
pub fn named(command: Command) -> Command {
    if is_plugin() {
        with_plugin_help(command)
    } else {
        command
    }
}

fn with_plugin_help(root: Command) -> Command {
    let help = root
        .get_after_help()
        .cloned()
        .unwrap_or_default()
        .to_string();
    let (_, formats) = help.split_once("\n\n").unwrap_or_default();
    let root = root
        .bin_name(NAME)
        .after_help(format!("{EXAMPLES}\n\n{formats}"))
        .mut_arg("endpoints", |arg| {
            arg.help(ENDPOINT_HELP).hide_default_value(true)
        });
    with_plugin_examples(root)
}

/// Replaces the program's name in the examples of `command` and of all its subcommands.
fn with_plugin_examples(command: Command) -> Command {
    // The completion script is for the program `berthctl`, so its example keeps that name.
    if command.get_name() == "completion" {
        return command;
    }
    let command = match command.get_after_help().map(ToString::to_string) {
        Some(help) => command.after_help(help.replace("berthctl ", &format!("{NAME} "))),
        None => command,
    };
    command.mut_subcommands(with_plugin_examples)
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

    use super::{needs_port_forward, with_plugin_help};
    use crate::commands::Arguments;

    /// Promise: the plugin's help shows its own name, and neither a local endpoint nor advice for
    /// machines outside Kubernetes. Control: berthctl's help has all three.
    #[test]
    fn the_plugins_help_fits_kubernetes() {
        let help = |root: clap::Command, words: &str| {
            let refused = root.try_get_matches_from(words.split(' '));
            refused.expect_err("the help").to_string()
        };
        for (words, misfit) in [
            ("x --help", "  berthctl status"),
            ("x --help", "node register"),
            ("x --help", "vswitch create"),
            ("x --help", "127.0.0.1"),
            ("x backup save --help", "  berthctl snapshot save"),
            ("x backup save --help", "127.0.0.1"),
        ] {
            let root = crate::commands::command();
            assert!(help(root.clone(), words).contains(misfit), "{misfit}");
            assert!(
                !help(with_plugin_help(root), words).contains(misfit),
                "{misfit}"
            );
        }
    }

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
