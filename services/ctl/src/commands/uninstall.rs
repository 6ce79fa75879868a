//! Implements `kubectl berth uninstall`, which removes Berth regardless of how it was installed.
//!
//! The command uses only the Kubernetes API, so it needs no Berth server and no login. `read`
//! fetches the objects, `ownership` decides which of them Berth has made, `plan` chooses the next
//! step, and `cluster` takes it. `driver` repeats this until the planner reports the end.
//!
//! The command can be interrupted at any point, and run again. Its first change saves the
//! installation's image and pod settings in a ConfigMap, so that a later run still knows them after
//! Berth's workloads are gone.

mod chart;
mod cluster;
mod dependants;
mod driver;
mod facts;
mod helm;
mod inventory;
mod losses;
mod names;
mod nodes;
mod object;
mod ownership;
mod plan;
mod read;
mod record;
mod report;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;

use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::output::Document;
use berthctl_common::time;
use chart::Chart;
use cluster::Cluster;
use driver::Request;
use facts::Outcome;

const EXAMPLES: &str = "\
Examples:
  kubectl berth uninstall
  kubectl berth uninstall --image registry.example.org/berth:0.10.0
  kubectl berth uninstall --purge

Running pods keep their addresses, and the ledger stays for a later install. Only objects that Berth made are deleted, and no namespace.
If data, Services or BGP sessions would be lost, the command lists them and asks. Without a terminal, it then needs --yes.
If a GitOps tool manages Berth, remove it there first.
Here, --context is a kubectl context. If the command fails or is interrupted, run it again.";

/// Remove Berth from Kubernetes and its nodes, however it was installed; runs `kubectl`
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Uninstall {
    /// Also delete the ledger with all static addresses, its backups on the nodes, the
    /// certificates, and all objects of Berth's kinds. No pod may use Berth any more
    #[arg(long)]
    purge: bool,
    /// Do not ask before deleting data, or before ending Services or BGP sessions
    #[arg(short, long)]
    yes: bool,
    /// Berth's namespace [default: that of the last install, or else berth]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// The image of Berth that cleans the nodes [default: that of the last install]
    #[arg(long, value_name = "IMAGE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    image: Option<String>,
    /// How long each step may wait for Kubernetes and the nodes
    #[arg(long, value_parser = time::parse_distance, value_name = "TIME", default_value = "5min")]
    step_timeout: Duration,
}

/// The result of the command.
#[derive(Debug, Default, Serialize)]
struct Uninstalled {
    namespace: String,
    /// True if the clean-up has finished on all nodes.
    nodes_clean: bool,
    /// True if the ledger (Berth's database of addresses) was deleted too.
    purged: bool,
    /// Describes what remains, and what the user can do about it.
    notes: Vec<String>,
}

impl Document for Uninstalled {
    fn text(&self) -> String {
        self.notes.join("\n")
    }
}

impl Uninstall {
    pub fn run(self, connection: &Connection) -> Result<Box<dyn Document>, Error> {
        let chart = Chart::load()?;
        let kubectl = Kubectl::new(connection.context.clone());
        let namespace = read::find_namespace(&kubectl, self.namespace.as_deref())?;
        let mut cluster = Cluster {
            kubectl,
            chart: &chart,
            namespace: &namespace,
            is_confirmed: self.yes,
            timeout: self.step_timeout,
            last_step_at: Instant::now(),
        };
        let request = Request {
            namespace: &namespace,
            purges: self.purge,
            image: self.image.as_deref(),
        };
        let (outcome, notes) = driver::run(&mut cluster, &chart, &request)?;
        Ok(Box::new(Uninstalled {
            namespace,
            nodes_clean: outcome == Outcome::Clean,
            purged: self.purge,
            notes,
        }))
    }
}
