//! Defines the options that either select the servers to test, or start local ones. The options for
//! selecting servers are the same as those of `berthctl`.

use std::path::PathBuf;

use crate::{Cluster, Error, interrupt};
use berth_client::Options;
use berth_context::Context;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, value_parser};

const HEADING: &str = "Servers";

#[derive(Debug, Args)]
struct Flags {
    /// Start this many servers on this machine for the run, 3 by default. Their data is stored in
    /// $TMPDIR, and removed afterwards
    #[arg(long, help_heading = HEADING, value_name = "SERVERS", num_args = 0..=1, default_missing_value = "3", value_parser = value_parser!(u8).range(1..=5))]
    local: Option<u8>,
    /// The servers' client URLs; the leader is found automatically
    #[arg(long, help_heading = HEADING, visible_alias = "endpoint", env = "BERTH_ENDPOINTS", value_delimiter = ',', value_name = "URL", default_value = "http://127.0.0.1:7400")]
    endpoints: Vec<String>,
    /// Take endpoints and certificates from this context of berthctl [default: its current context]
    #[arg(long, help_heading = HEADING, value_name = "NAME")]
    context: Option<String>,
    /// For https endpoints: the CA that signed the servers' certificates [default: the one saved by
    /// `berthctl login`]
    #[arg(long, help_heading = HEADING, env = "BERTH_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// The client certificate; for Berth it must be an administrator's
    #[arg(long, help_heading = HEADING, env = "BERTH_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// The client certificate's private key
    #[arg(long, help_heading = HEADING, env = "BERTH_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Do not ask for confirmation before running on a cluster that has other users
    #[arg(short, long, help_heading = HEADING)]
    yes: bool,
}

/// The options that select the servers.
///
/// Whether a value overrides a berthctl context depends on where it came from, such as a flag or an
/// environment variable. Only the `ArgMatches` has that information, so the clap traits are
/// implemented by hand to keep it.
#[derive(Debug)]
pub struct ClusterArguments {
    flags: Flags,
    matches: Box<ArgMatches>,
}

impl ClusterArguments {
    /// Returns the cluster to test, starting local servers if `--local` is given. It also installs
    /// signal handlers. From then on, a signal makes [`Cluster::run`] return instead of killing the
    /// process.
    pub fn open(&self) -> Result<Cluster, Error> {
        let cluster = match self.flags.local {
            Some(count) => Cluster::local(count)?,
            None => Cluster::new(self.options()?, self.flags.yes),
        };
        interrupt::install()?;
        Ok(cluster)
    }

    /// Like [`Self::open`], but rejects `--local`. This is for commands that are useless on newly
    /// started servers.
    pub fn open_existing(&self) -> Result<Cluster, Error> {
        if self.is_local() {
            Err(Error::Refused("this command needs existing servers; use --endpoints or --context in place of --local".into()))
        } else {
            self.open()
        }
    }

    pub fn is_local(&self) -> bool {
        self.flags.local.is_some()
    }

    /// Returns true if a server option was given on the command line. Environment variables do not
    /// count.
    pub fn has_server_flags(&self) -> bool {
        let mut flags = ["local", "endpoints", "context", "tls_ca", "tls_cert"].into_iter();
        flags.any(|id| self.matches.value_source(id) == Some(ValueSource::CommandLine))
    }

    fn options(&self) -> Result<Options, Error> {
        let flags = &self.flags;
        let given = Context {
            endpoints: flags.endpoints.clone(),
            tls_ca: flags.tls_ca.clone(),
            tls_cert: flags.tls_cert.clone(),
            tls_key: flags.tls_key.clone(),
            time_zone: None,
        };
        let context = given.resolve(flags.context.as_deref(), &self.matches)?;
        Ok(Options {
            tls: context.tls()?,
            ..Options::endpoints(&context.endpoints)
        })
    }
}

impl FromArgMatches for ClusterArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        // Check for conflicts with `--local` by hand. clap's check would also count environment
        // variables, which `--local` should simply override.
        let is_on_command_line =
            |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        if is_on_command_line("local")
            && ["endpoints", "context", "tls_ca", "tls_cert"]
                .into_iter()
                .any(is_on_command_line)
        {
            let message =
                "--local starts its own servers; leave out --endpoints, --context and --tls-*";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
        }
        Ok(Self {
            flags: Flags::from_arg_matches(matches)?,
            matches: Box::new(matches.clone()),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for ClusterArguments {
    fn augment_args(command: Command) -> Command {
        Flags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args_for_update(command)
    }
}
