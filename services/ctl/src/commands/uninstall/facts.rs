//! Defines the planner's input and output: all that one run of an uninstall knows, and the steps
//! that it can take. This module does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;

use super::inventory::{Deletion, Inventory};
use super::object::Id;
use super::record::Record;

pub struct Facts {
    /// True if the user has asked to delete the data too.
    pub purges: bool,
    /// The installation's settings, as they were when this run began.
    pub record: Record,
    /// True if the record's ConfigMap already holds `record`.
    pub is_record_stored: bool,
    /// The objects in Kubernetes, as they were last read.
    pub inventory: Inventory,
    pub progress: Progress,
}

/// The steps that this run has taken, where Kubernetes' objects do not show them. An interruption
/// loses this, so each of these steps must be safe to repeat.
#[derive(Default)]
pub struct Progress {
    /// The features that running pods would lose. It is `None` until the cluster was inspected.
    pub dependants: Option<Dependants>,
    pub is_confirmed: bool,
    pub has_stored_record: bool,
    pub has_removed_finalizers: bool,
    pub has_restored_services: bool,
    pub has_disowned: bool,
    /// Maps each namespace in which the clean-up was tried in a dry run to whether it was admitted.
    pub admissions: BTreeMap<String, bool>,
    /// The namespace of the clean-up that this run waits for.
    pub clean_up_namespace: Option<String>,
    /// The namespace in which this run has started to delete the nodes' data.
    pub purge_namespace: Option<String>,
    pub has_purged_nodes: bool,
    /// How often this run has deleted each object.
    pub deletions: BTreeMap<Id, u8>,
}

/// The parts of the cluster that rely on a function which only Berth's agents provide.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Dependants {
    /// One of the nodes on which no kube-proxy was found.
    pub node_without_proxy: Option<String>,
    /// The names of the BGPPeer objects.
    pub bgp_peers: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Finds the [`Dependants`]. The flags say which of them can exist.
    Inspect {
        proxies: bool,
        bgp_peers: bool,
    },
    /// Shows what will be lost, and asks the user.
    Confirm(Vec<String>),
    /// Saves the record in its ConfigMap, for a later run.
    StoreRecord,
    Delete(Deletion),
    /// Removes Berth's finalizer from all objects of these kinds. This releases no address.
    RemoveFinalizers(Vec<String>),
    /// Recreates the servers' Services, whose cluster IPs the servers' data refer to.
    RestoreServices(Vec<Service>),
    /// Rewrites the ownership metadata of the chart's objects that stay, so that Helm and
    /// `kubectl apply` can both install Berth again.
    Disown,
    /// Asks the API server, in a dry run, whether it admits the clean-up in this namespace.
    TryAdmission(String),
    /// Creates Berth's namespace again, with its old labels.
    CreateNamespace,
    StartCleanUp(String),
    /// Keeps the clean-up that already runs in this namespace.
    AdoptCleanUp(String),
    StartPurge(String),
    /// Deletes the DaemonSet that has deleted the nodes' data.
    FinishPurge(Deletion),
    Wait(Obstacle),
    Refuse {
        what: String,
        next: String,
    },
    Done(Outcome),
}

/// The condition for which an uninstall is waiting.
#[derive(Clone, Debug, PartialEq)]
pub enum Obstacle {
    Described(String),
    /// This DaemonSet has not created all its pods. Its events tell why.
    MissingPods {
        set: Id,
        uid: String,
    },
}

/// How far the clean-up of the nodes has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Clean,
    /// The cluster has neither Berth nor a record of it.
    NothingKnown,
    /// The clean-up DaemonSet in `namespace` cannot finish yet. `in_use` lists the nodes whose pods
    /// still use Berth, and `down` lists the nodes that are unreachable.
    Waiting {
        namespace: String,
        in_use: Vec<String>,
        down: Vec<String>,
    },
}

/// The result of a step.
pub enum Answer {
    Done,
    /// The user has not confirmed, or the API server has refused the dry run.
    Declined,
    Found(Dependants),
}

impl Progress {
    /// Records that `step` was taken.
    pub fn record(&mut self, step: Step, answer: Answer) {
        match step {
            Step::Inspect { .. } => {
                if let Answer::Found(dependants) = answer {
                    self.dependants = Some(dependants);
                }
            }
            Step::Confirm(_) => self.is_confirmed = matches!(answer, Answer::Done),
            Step::StoreRecord => self.has_stored_record = true,
            Step::Delete(deletion) => {
                for id in deletion.ids() {
                    *self.deletions.entry(id.clone()).or_default() += 1;
                }
            }
            Step::RemoveFinalizers(_) => self.has_removed_finalizers = true,
            Step::RestoreServices(_) => self.has_restored_services = true,
            Step::Disown => self.has_disowned = true,
            Step::TryAdmission(namespace) => {
                let is_admitted = matches!(answer, Answer::Done);
                self.admissions.insert(namespace, is_admitted);
            }
            Step::StartCleanUp(namespace) | Step::AdoptCleanUp(namespace) => {
                self.clean_up_namespace = Some(namespace);
            }
            Step::StartPurge(namespace) => self.purge_namespace = Some(namespace),
            Step::FinishPurge(_) => self.has_purged_nodes = true,
            Step::CreateNamespace | Step::Wait(_) | Step::Refuse { .. } | Step::Done(_) => {}
        }
    }
}

impl Step {
    pub fn refuse(what: impl Into<String>, next: impl Into<String>) -> Self {
        Self::Refuse {
            what: what.into(),
            next: next.into(),
        }
    }

    pub fn wait(obstacle: String) -> Self {
        Self::Wait(Obstacle::Described(obstacle))
    }

    /// Returns true if the objects must be read again before the next step is planned. That
    /// includes a question, because the user may take a long time to answer it.
    pub fn outdates_inventory(&self) -> bool {
        match self {
            Self::Confirm(losses) => !losses.is_empty(),
            Self::Delete(_)
            | Self::CreateNamespace
            | Self::StartCleanUp(_)
            | Self::StartPurge(_)
            | Self::FinishPurge(_)
            | Self::Wait(_) => true,
            _ => false,
        }
    }
}
