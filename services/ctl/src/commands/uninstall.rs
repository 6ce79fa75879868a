//! Implements `kubectl berth uninstall`, which removes Berth regardless of how it was installed.
//!
//! The command uses only the Kubernetes API, so it needs no Berth server and no login. Every step
//! can be repeated. The first step saves the installation's image and pod settings in a ConfigMap,
//! so that a later run still knows them after Berth's workloads are gone.

mod chart;
mod cluster;
mod nodes;
mod objects;
mod purge;

use std::time::Duration;

use berth_conventions::output::note;
use clap::Args;
use serde::Serialize;
use serde_json::Value;

use super::rebuild::ask;
use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::output::Document;
use berthctl_common::time;
use chart::Chart;
use cluster::Cluster;
use nodes::Outcome;

const EXAMPLES: &str = "\
Examples:
  kubectl berth uninstall
  kubectl berth uninstall --image registry.example.org/berth:0.8.0
  kubectl berth uninstall --purge

Running pods keep their network, and the ledger stays for a later install. If a GitOps tool manages Berth, remove it there first.
Here, --context is a kubectl context. If the command fails or is interrupted, run it again.";

/// Remove Berth from Kubernetes and its nodes, however it was installed; runs `kubectl`
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Uninstall {
    /// Also delete the ledger with all static addresses, its backups on the nodes, the
    /// certificates, and all objects of Berth's kinds. No pod may use Berth any more
    #[arg(long)]
    purge: bool,
    /// Do not ask for confirmation of --purge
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
        let cluster = Cluster::find(kubectl, self.namespace.clone(), self.step_timeout)?;
        let was_installed = !cluster.get("daemonset", "berth-agent")?.is_null();
        let record = cluster.record(self.image.as_deref())?;
        if self.purge {
            self.confirm_purge(&cluster, &record)?;
        }
        cluster.store(&record);

        note(&format!(
            "deleting Berth's objects in the namespace {}",
            cluster.namespace
        ));
        let mut notes = objects::remove(&cluster, &chart, &record)?;
        let outcome = if record["container"]["image"].is_null() {
            check_without_image(&cluster)?
        } else {
            nodes::clean(&cluster, &chart, &record, was_installed)?
        };
        notes.push(outcome.describe());
        if self.purge {
            notes.extend(purge::run(&cluster, &chart, &record, &outcome)?);
        } else if outcome != Outcome::NothingKnown {
            notes.push(
                "The ledger stays, so a later install gives static pods their addresses again. \
                 `kubectl berth uninstall --purge` deletes it."
                    .to_owned(),
            );
        }
        Ok(Box::new(Uninstalled {
            namespace: cluster.namespace,
            nodes_clean: outcome == Outcome::Clean,
            purged: self.purge,
            notes,
        }))
    }

    fn confirm_purge(&self, cluster: &Cluster, record: &Value) -> Result<(), Error> {
        if objects::has_enis(cluster)? {
            return Err(Error::with_remedy(
                "Berth has ENIs in your cloud account, which only its ledger knows; nothing was changed",
                "run `kubectl berth cloud release` first, for which Berth must be installed",
            ));
        }
        let question = format!(
            "Delete Berth's ledger with all static addresses and their history, all objects of berth.io, and on every node {}? \
             This cannot be undone.",
            purge::Folders::of(record).deleted.join(", ")
        );
        if self.yes || ask(&question)? {
            return Ok(());
        }
        Err(Error::with_remedy(
            "the deletion of the ledger was not confirmed, so nothing was changed",
            "answer yes or add --yes; or leave --purge out, to keep the ledger",
        ))
    }
}

/// Decides the outcome when we do not know Berth's container image, which is needed to clean the
/// nodes. If the cluster shows that Berth was installed, this returns an error. Otherwise there is
/// nothing to clean.
///
/// The image is not guessed from the Nodes' `status.images`, because any user can add an image to
/// that list by running a pod.
fn check_without_image(cluster: &Cluster) -> Result<Outcome, Error> {
    if cluster.get("configmap", "berth-node")?.is_null() && purge::volumes(cluster)?.is_empty() {
        return Ok(Outcome::NothingKnown);
    }
    Err(Error::with_remedy(
        "the nodes were not cleaned, because the cluster has no record of Berth's image",
        "run this command again with --image REPOSITORY:TAG; `kubectl get nodes --output yaml` lists the nodes' images",
    ))
}
