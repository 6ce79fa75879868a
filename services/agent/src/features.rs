//! The list of the node's features. The agent starts their reconcilers, reports their findings and removes them by this list alone.

pub mod announce;
pub mod bgp;
mod egress;
mod enis;
pub mod fast_path;
mod firewall;
pub mod health;
mod overlay;
mod peers;
pub mod policy;
pub mod services;
pub mod upkeep;

use std::path::PathBuf;

use berth_datapath::{Error, Host};
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::cluster::Cluster;
use crate::kernel::links::Links;
use crate::pods::Pods;
use crate::runner::{self, Findings, Reconciler};
use crate::session::Session;
use crate::watch::Streams;

/// In the order of their findings, of which the servers get only the first.
const FEATURES: [Feature; 12] = [
    policy::FEATURE,
    overlay::FEATURE,
    upkeep::FEATURE,
    enis::FEATURE,
    firewall::FEATURE,
    fast_path::FEATURE,
    services::FEATURE,
    bgp::FEATURE,
    announce::FEATURE,
    egress::FEATURE,
    health::FEATURE,
    peers::FEATURE,
];

struct Feature {
    /// None of them if the feature is off, and has nothing to clean up.
    reconcilers: fn(&'static Parts) -> Vec<Box<dyn Reconciler>>,
    /// Takes the feature out of a node's kernel, whatever the last agent's settings were. No agent runs meanwhile.
    remove: fn() -> Result<(), Error>,
}

/// What the reconcilers read and change.
pub struct Parts {
    pub host: &'static Host,
    pub session: &'static Session,
    pub pods: &'static Pods,
    pub links: &'static Links,
    pub cluster: &'static Cluster,
    pub streams: &'static Streams,
    pub bgp: &'static bgp::Bgp,
    pub announcer: &'static announce::Announcer,
    pub policy: &'static policy::Policy,
    pub services: &'static services::Services,
    pub findings: Findings,
    pub state_dir: PathBuf,
    /// `--data-path auto`
    pub is_auto: bool,
    /// `--probe-announced`
    pub probes_announced: bool,
}

/// Runs all reconcilers, for ever.
pub async fn run(parts: &'static Parts) {
    let all = FEATURES
        .iter()
        .flat_map(|feature| (feature.reconcilers)(parts));
    let running = Vec::from_iter(all.enumerate().map(|(place, reconciler)| {
        runner::run(reconciler, parts.host, move |problems| {
            parts.findings.send_if_modified(|all| {
                let known = all.entry(place).or_default();
                std::mem::replace(known, problems) != *known
            });
        })
    }));
    FuturesUnordered::from_iter(running).count().await;
}

/// Removes all features from a node on which no agent runs.
pub fn remove_all() -> Result<(), Error> {
    FEATURES
        .iter()
        .rev()
        .try_for_each(|feature| (feature.remove)())
}
