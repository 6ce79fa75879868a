//! Implements `berthctl context`, which manages the named connection settings that are saved in
//! `~/.config/berth/contexts.toml`.

use berth_context::Context;
pub(crate) use berth_context::Contexts;
use clap::{ArgMatches, Subcommand};
use serde::Serialize;

use crate::kubernetes::plugin;
use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::output::view::{Item, List};
use berthctl_common::output::{Document, Format};
use berthctl_common::session::Session;
use berthctl_common::time::zone::Source;

const EXAMPLES: &str = "\
Examples:
  berthctl context set production --endpoint https://berth-1:7400 --tls-ca ca.pem --tls-cert me.pem --tls-key me.key
  berthctl context set production --time-zone Asia/Shanghai

Order of precedence: command-line options, then --context, then the BERTH_ environment variables, then the current context.";

/// The subcommands of `berthctl context`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Save this command's --endpoint, --tls-* and --time-zone options as a context, replacing any
    /// context of that name. --time-zone alone changes only the zone
    #[command(after_help = EXAMPLES)]
    Set {
        /// The context's name
        name: String,
    },
    /// Make a context the current one
    #[command(after_help = "Example:\n  berthctl context use production")]
    Use {
        /// The context's name
        name: String,
    },
    /// List contexts
    #[command(after_help = "Example:\n  berthctl context list -o wide")]
    List,
    /// Delete a context
    #[command(after_help = "Example:\n  berthctl context delete production")]
    Delete {
        /// The context's name
        name: String,
    },
}

#[derive(Debug, Serialize)]
struct Named {
    name: String,
    current: bool,
    #[serde(flatten)]
    context: Context,
}

impl Command {
    /// Runs the subcommand on the local contexts file, and returns the resulting list of contexts.
    /// This does not contact a server.
    pub fn run(self, connection: &Connection) -> Result<Box<dyn Document>, Error> {
        let mut all = Contexts::read()?;
        match &self {
            Self::Set { name }
                if sets_only_zone(connection)
                    && let Some(saved) = all.contexts.get_mut(name) =>
            {
                saved.time_zone.clone_from(&connection.time_zone);
            }
            Self::Set { name } => all
                .contexts
                .extend([(name.clone(), to_checked_context(connection)?)]),
            Self::Use { name } => all.current = Some(all.named(name).map(|_| name.clone())?),
            Self::Delete { name } => {
                all.named(name)?;
                all.contexts.remove(name);
                all.current.take_if(|current| current == name);
            }
            Self::List => drop(
                all.current
                    .as_ref()
                    .map(|name| all.named(name))
                    .transpose()?,
            ),
        }
        if !matches!(self, Self::List) {
            all.write()?;
        }
        let named = |(name, context)| Named {
            current: all.current.as_ref() == Some(&name),
            name,
            context,
        };
        Ok(Box::new(List::new(
            all.contexts.into_iter().map(named).collect(),
            0,
        )))
    }
}

impl Item for Named {
    const HEADER: &'static [&'static str] = &["NAME", "CURRENT", "ENDPOINTS"];
    const NONE: &'static str = "no context is configured for berthctl; create one with `berthctl context set NAME --endpoint URL`";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.name.clone(),
            if self.current { "yes" } else { "no" }.into(),
            self.context.endpoints.join(","),
        ]]
    }
}

/// Fills in `connection` from the saved context that `--context` names, or else from berthctl's
/// current context.
///
/// When berthctl runs as a kubectl plugin, it ignores its own current context, because kubectl's
/// context selects the cluster.
pub fn apply(matches: &ArgMatches, connection: &mut Connection) -> Result<(), Error> {
    let name = connection.context.as_deref();
    if name.is_none() && plugin::is_plugin() {
        return Ok(());
    }
    let context = connection.to_context().resolve(name, matches)?;
    connection.endpoints = context.endpoints;
    connection.tls.tls_ca = context.tls_ca;
    connection.tls.tls_cert = context.tls_cert;
    connection.tls.tls_key = context.tls_key;
    Ok(())
}

/// Determines where the time zone comes from: the command line, a context, or the environment, with
/// the same precedence as for the connection settings. This runs before clap parses the arguments,
/// because parsing times requires the zone.
pub fn time_zone() -> Source {
    if let Some(zone) = raw_option_value("--time-zone").or_else(|| raw_option_value("--timezone")) {
        return Source::Flag(zone);
    }
    let is_set = |variable| std::env::var_os(variable).is_some();
    let ignores_current = is_set("TZ")
        || is_set("BERTH_ENDPOINTS")
        || raw_option_value("--endpoint").is_some()
        || raw_option_value("--endpoints").is_some()
        || plugin::is_plugin();
    let saved = || {
        // Ignore an unreadable file or an unknown context name here. `apply` reports those errors
        // later.
        let mut all = Contexts::read().ok()?;
        let name = raw_option_value("--context").or(all.current.filter(|_| !ignores_current))?;
        all.contexts.remove(&name)?.time_zone
    };
    saved().map_or(Source::Environment, Source::Context)
}

/// Returns the last value given for `option` on the raw command line, without using clap.
fn raw_option_value(option: &str) -> Option<String> {
    let mut words = std::env::args_os()
        .map(|word| word.to_string_lossy().into_owned())
        .take_while(|word| word != "--");
    let mut found = None;
    while let Some(word) = words.next() {
        match word.split_once('=') {
            Some((name, value)) if name == option => found = Some(value.to_owned()),
            None if word == option => found = words.next(),
            _ => {}
        }
    }
    found
}

fn sets_only_zone(connection: &Connection) -> bool {
    let others = ["--endpoint", "--endpoints", "--tls-ca", "--tls-cert"];
    connection.time_zone.is_some()
        && others
            .into_iter()
            .all(|option| raw_option_value(option).is_none())
}

/// Converts the connection options to a context for saving. Fails if the endpoints or certificate
/// files are invalid, since no command could use such a context.
fn to_checked_context(connection: &Connection) -> Result<Context, Error> {
    Session::open(connection, Format::Table)?;
    let here = std::env::current_dir().map_err(Error::CurrentDirectory)?;
    Ok(connection.to_context().under(here))
}
