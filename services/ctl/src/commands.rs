//! Defines the structure of the command line: the global options, followed by a noun (such as
//! `claim`) and a verb (such as `list`).

mod allocation;
mod bgp;
mod capacity;
mod check;
mod claim;
mod cloud;
pub mod completion;
mod connectivity;
mod console;
pub mod context;
mod denials;
mod eni;
mod facts;
mod finding;
mod flows;
mod forecast;
mod history;
mod holder_options;
mod holdings;
mod identity;
mod job;
mod login;
mod member;
mod node;
mod offline;
mod operator;
mod plan;
mod policy;
mod pool;
mod quota;
mod raft;
mod rebuild;
mod recover;
mod refusals;
mod reservation;
mod sessions;
mod snapshot;
mod status;
mod top;
mod trace;
mod uninstall;
pub mod version;
mod vswitch;
mod whohas;

use clap::{CommandFactory, Parser, Subcommand};

use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::output::listing;
use berthctl_common::output::{Document, Format};
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl status
  berthctl vswitch create zone-a --zone a --cidr 10.0.3.0/24
  berthctl node register worker-1 --zone a --identity i-0abc
  berthctl claim create shop/db-0 --vswitch zone-a --address 10.0.3.7 --reason 'firewall rule 12'
  berthctl explain shop/db-0
  berthctl whohas 10.0.3.7 --at 14:02:11
  berthctl history --ip 10.0.3.7 --since '1h ago'
  berthctl raft status -o json

Times can be written as 2026-01-31 14:02 (optionally with an offset or Z), 14:02 (its most recent occurrence), yesterday 14:02,
1h or 5m ago, or seconds since 1970. Times without an offset are read and shown in UTC, unless --time-zone, the context or TZ
names a zone. JSON always uses UTC. Durations are written as 500ms, 30s, 10min, 2h or 3d.

Exit status: 0 success, 1 the request was refused or no server was reachable, 2 invalid command line.";

/// Inspect and manage a Berth cluster.
#[derive(Debug, Parser)]
#[command(name = "berthctl", version, after_help = EXAMPLES, max_term_width = 110)]
pub struct Arguments {
    /// The options for connecting to the cluster.
    #[command(flatten)]
    pub connection: Connection,
    /// Output format
    #[arg(short, long, global = true, value_enum, ignore_case = true, default_value_t = Format::Table, help_heading = "Options of every command")]
    pub output: Format,
    /// The subcommand to run.
    #[command(subcommand)]
    pub noun: Noun,
}

/// Builds the complete clap command: [`Arguments`], plus the options that all list commands share.
pub fn command() -> clap::Command {
    let command = with_create_and_delete(crate::help::grouped(Arguments::command()));
    listing::with_options(command.mut_subcommands(with_checked_names))
}

/// Makes the `import` commands validate `--zone` and `--cluster` while parsing. Otherwise an
/// invalid value would be reported as an error in every imported row.
fn with_checked_names(noun: clap::Command) -> clap::Command {
    let name = |text: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_valid = text.len() <= 63 && text.chars().all(is_allowed);
        is_valid
            .then(|| text.to_owned())
            .ok_or("use up to 63 letters, digits, '-', '_' and '.'")
    };
    let checked = |arg: clap::Arg| match arg.get_long() {
        Some("zone" | "cluster") => arg.value_parser(name),
        _ => arg,
    };
    match noun.get_name() {
        "import" => noun.mut_subcommands(|verb| verb.mut_args(checked)),
        _ => noun,
    }
}

/// Adds `create` and `delete` as aliases of verbs such as `set`, `add` and `remove`, so that the
/// same two verbs work for every kind of object.
fn with_create_and_delete(command: clap::Command) -> clap::Command {
    command.mut_subcommands(|noun| {
        let lacks = |verb| noun.find_subcommand(verb).is_none();
        let lacks_create = lacks("create");
        let lacks_delete = lacks("delete");
        with_create_and_delete(noun.mut_subcommands(|verb| match verb.get_name() {
            "set" | "register" | "add" | "save" if lacks_create => verb.visible_alias("create"),
            "remove" | "release" if lacks_delete => verb.visible_alias("delete"),
            _ => verb,
        }))
    })
}

/// The top-level subcommands of berthctl. Most are named after the kind of object that they manage.
#[derive(Debug, Subcommand)]
pub enum Noun {
    /// Show overall health on one screen: servers, nodes, subnets and warnings. Start here
    Status(status::Status),
    /// Manage the subnets that pods get addresses from
    #[command(subcommand, visible_alias = "subnet")]
    Vswitch(vswitch::Command),
    /// Manage the routers to which nodes announce pod addresses, and list the BGP sessions
    #[command(subcommand)]
    Bgp(bgp::Command),
    /// Manage the nodes that pods run on. For the Berth servers, see member
    #[command(subcommand)]
    Node(node::Command),
    /// Manage groups of cloud nodes with the same ENI settings. For pools of addresses, see vswitch
    #[command(subcommand)]
    Pool(pool::Command),
    /// Manage PodNetworking rules: where selected pods get addresses. For NetworkPolicies, see
    /// trace
    #[command(subcommand)]
    Policy(policy::Command),
    /// List Berth's cloud network interfaces (ENIs), and adopt or delete those that Berth has lost
    /// track of
    #[command(subcommand)]
    Eni(eni::Command),
    /// List the cloud API operations in progress
    #[command(subcommand)]
    Job(job::Command),
    /// List the nodes' agents, and when each was last seen
    #[command(subcommand)]
    Session(sessions::Command),
    /// Manage claims: static addresses that pods keep across restarts, or share for outgoing calls
    #[command(subcommand)]
    Claim(claim::Command),
    /// List, explain and release the addresses that pods have now
    #[command(subcommand)]
    Allocation(allocation::Command),
    /// Explain a pod's state: its addresses, what it is waiting for, and what to do. Same as
    /// `allocation explain`
    Explain(allocation::explain::Explain),
    /// Show the history of changes: what changed, when, by whom and why
    History(history::History),
    /// List which pod, claim or reservation held each address, and for which period
    Holdings(holdings::Holdings),
    /// List the pods that were refused an address, and why. For blocked traffic, see denials
    Refusals(refusals::Refusals),
    /// Show who has an address, now or at a past time. Also accepts a CIDR
    Whohas(whohas::WhoHas),
    /// Annotate a log: add to each line the pods that had the line's IP addresses at that time
    Enrich(berthctl_enrich::Enrich),
    /// Work out whether NetworkPolicies allow a connection, and which rule decides; sends no packet
    Trace(trace::Trace),
    /// List recorded connections: source, destination, port, count, and whether they were allowed
    Flows(flows::Flows),
    /// List the connections that NetworkPolicies blocked. For pods without an address, see refusals
    Denials(denials::Denials),
    /// Serve the web console on this machine, using your credentials
    Console(console::Console),
    /// Show how full the subnets are and when they will run out, with what-if scenarios
    Forecast(forecast::Forecast),
    /// Show which namespaces, nodes or vSwitches use the most addresses
    Top(top::Top),
    /// Manage reservations: ranges that no pod gets, with an owner, a comment and an end date
    #[command(subcommand)]
    Reservation(reservation::Command),
    /// Manage limits on the number of addresses per namespace
    #[command(subcommand)]
    Quota(quota::Command),
    /// Show how many pods fit on a node of an instance type, and whether Berth supports that type
    Capacity(capacity::Capacity),
    /// Check a planned cluster's network layout before you create it
    #[command(subcommand)]
    Plan(plan::Command),
    /// Check a cloud account, or show the state of Berth's cloud API calls
    #[command(subcommand)]
    Cloud(cloud::Command),
    /// Manage the Berth servers: list, add, promote, replace, remove
    #[command(subcommand)]
    Member(member::Command),
    /// Show the servers' Raft state, or transfer the leadership
    #[command(subcommand)]
    Raft(raft::Command),
    /// Manage backup files: save one, inspect it, or start a new cluster from it
    #[command(subcommand, visible_alias = "backup")]
    Snapshot(snapshot::Command),
    /// Restore the newest scheduled backup, on Kubernetes; replaces the servers' data
    Restore(rebuild::restore::Restore),
    /// Rebuild the cluster from the last server that has data, or show which nodes a recovery is
    /// waiting for
    Recover(recover::Recover),
    /// Remove Berth from Kubernetes and its nodes, however it was installed; keeps the ledger
    Uninstall(uninstall::Uninstall),
    /// Print the versions of berthctl, the servers and the agents; show or raise the cluster
    /// version
    Version(version::Version),
    /// Report nodes, pods and workloads to the servers, for a cluster without berth-operator
    #[command(subcommand)]
    Facts(facts::Command),
    /// Stop pods from waiting for a berth-operator that cannot return
    #[command(subcommand)]
    Operator(operator::Command),
    /// Import addresses from a spreadsheet, or from the IPAM plugin that the running pods use
    #[command(subcommand)]
    Import(berthctl_import::Command),
    /// Get an administrator's certificate through Kubernetes
    Login(login::Login),
    /// Revoke or restore a client certificate, or all certificates with a given name
    #[command(subcommand)]
    Identity(identity::Command),
    /// Manage contexts: saved endpoints and certificates of Berth clusters
    #[command(subcommand)]
    Context(context::Command),
    /// Print a shell completion script for commands and names
    Completion(completion::Completion),
    /// Check in depth that the servers' ledgers are consistent, agree with each other, and match
    /// what nodes report
    Check(check::Check),
    /// List the problems that the servers have noticed, and acknowledge those that you accept
    #[command(subcommand)]
    Finding(finding::Command),
    /// Test the cluster's network with real packets between temporary pods
    Connectivity(connectivity::Connectivity),
    /// The server that runs in the test pods of `connectivity`
    #[command(hide = true)]
    ConnectivityServer(connectivity::probe::Server),
    /// The client that runs in the test pods of `connectivity`
    #[command(hide = true)]
    ConnectivityClient(connectivity::probe::Client),
}

// === impl Noun ===

impl Noun {
    /// Runs the subcommand and returns its result, which the caller prints.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Status(command) => command.run(session).await,
            Self::Vswitch(command) => command.run(session).await,
            Self::Bgp(command) => command.run(session).await,
            Self::Node(command) => command.run(session).await,
            Self::Pool(command) => command.run(session).await,
            Self::Policy(command) => command.run(session).await,
            Self::Eni(command) => command.run(session).await,
            Self::Job(command) => command.run(session).await,
            Self::Session(command) => command.run(session).await,
            Self::Claim(command) => command.run(session).await,
            Self::Allocation(command) => command.run(session).await,
            Self::Explain(command) => command.run(session).await,
            Self::History(command) => command.run(session).await,
            Self::Holdings(command) => command.run(session).await,
            Self::Refusals(command) => command.run(session).await,
            Self::Whohas(command) => command.run(session).await,
            Self::Enrich(command) => command.run(session).await,
            Self::Trace(command) => command.run(session).await,
            Self::Flows(command) => command.run(session).await,
            Self::Denials(command) => command.run(session).await,
            Self::Capacity(command) => command.run(session).await,
            Self::Plan(command) => command.run(session).await,
            Self::Cloud(command) => command.run(session).await,
            Self::Member(command) => command.run(session).await,
            Self::Raft(command) => command.run(session).await,
            Self::Snapshot(command) => command.run(session).await,
            Self::Restore(command) => command.run(session.connection()).await,
            Self::Recover(command) => command.run(session).await,
            Self::Uninstall(command) => command.run(session.connection()),
            Self::Version(command) => command.run(session).await,
            Self::Facts(command) => command.run(session).await,
            Self::Operator(command) => command.run(session).await,
            Self::Import(command) => command.run(session).await,
            Self::Login(command) => command.run().await,
            Self::Identity(command) => command.run(session).await,
            Self::Console(command) => command.run(session).await,
            Self::Forecast(command) => command.run(session).await,
            Self::Top(command) => command.run(session).await,
            Self::Reservation(command) => command.run(session).await,
            Self::Quota(command) => command.run(session).await,
            Self::Context(command) => command.run(session.connection()),
            Self::Completion(command) => command.run(),
            Self::Finding(command) => command.run(session).await,
            Self::Check(command) => command.run(session).await,
            Self::Connectivity(command) => command.run(session.connection().timeout).await,
            Self::ConnectivityServer(command) => command.run(),
            Self::ConnectivityClient(command) => Ok(command.run(session.connection().timeout)),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::Arguments;

    /// Promise: the grammar is consistent: no flag twice, no missing value name.
    #[test]
    fn the_grammar_is_consistent() {
        super::command().debug_assert();
    }

    /// Promise: every verb has a help text, and every verb that takes arguments shows an example.
    #[test]
    fn every_verb_explains_itself() {
        let root = Arguments::command();
        let mut silent = Vec::new();
        for noun in root.get_subcommands() {
            for verb in noun.get_subcommands() {
                if verb.get_about().is_none() || verb.get_after_help().is_none() {
                    silent.push(format!("{} {}", noun.get_name(), verb.get_name()));
                }
            }
        }
        assert!(silent.is_empty(), "no help or no example: {silent:?}");
    }
}
