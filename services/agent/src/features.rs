//! The list of the node's features. The agent starts their reconcilers, reports their findings and removes them by this list alone.

pub mod announce;
pub mod bgp;
mod egress;
pub mod egress_ip;
mod enis;
pub mod fast_path;
mod firewall;
pub mod flows;
pub mod health;
mod nat_bypass;
mod overlay;
pub mod peers;
mod ping;
pub mod policy;
pub mod preflight;
pub mod reverse_path;
pub mod services;
pub mod upkeep;

use std::collections::BTreeMap;
use std::path::PathBuf;

use berth_datapath::{Error, Host, Overlay, Problem, cleanup, remove_policies};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

use crate::cluster::Cluster;
use crate::kernel::Kernel;
use crate::kernel::links::Links;
use crate::pods::Pods;
use crate::runner::Reconciler;
use crate::scan::Scanner;
use crate::session::Session;
use crate::watch::Streams;

/// All features, in the order of their findings. The servers get only the first twenty findings.
const FEATURES: [Feature; 17] = [
    Feature(preflight::reconcilers, NOTHING),
    Feature(policy::reconcilers, remove_policies),
    Feature(overlay::reconcilers, || Overlay::remove().map(drop)),
    Feature(upkeep::reconcilers, cleanup::remove_pods),
    Feature(enis::reconcilers, NOTHING),
    Feature(firewall::reconcilers, berth_datapath::firewall::remove),
    // The programs of these two must go as soon as the agent has, so the clean-up begins with them.
    Feature(fast_path::reconcilers, NOTHING),
    Feature(services::reconcilers, NOTHING),
    Feature(bgp::reconcilers, bgp::remove),
    Feature(announce::reconcilers, announce::remove),
    Feature(egress::reconcilers, berth_datapath::egress::remove),
    Feature(egress_ip::reconcilers, berth_datapath::egress_ip::remove),
    Feature(flows::reconcilers, berth_datapath::flows::remove),
    // The filters' earlier values are in the state folder, so the clean-up restores them itself.
    Feature(reverse_path::reconcilers, NOTHING),
    // The table ends with the agent's process.
    Feature(nat_bypass::reconcilers, NOTHING),
    Feature(health::reconcilers, NOTHING),
    Feature(peers::reconcilers, NOTHING),
];
const NOTHING: Removal = || Ok(());

/// What makes a feature's reconcilers, and what removes it.
struct Feature(fn(&'static Parts) -> Vec<Reconciler>, Removal);

/// Takes a feature out of a node's kernel, whatever the last agent's settings were. No agent runs meanwhile.
type Removal = fn() -> Result<(), Error>;

/// The agent's parts, which the reconcilers, the session and the CNI calls share.
pub struct Parts {
    pub host: &'static Host,
    pub session: &'static Session,
    pub pods: &'static Pods,
    pub kernel: &'static Kernel,
    /// The kernel's links, which most features need.
    pub links: &'static Links,
    pub scanner: &'static Scanner,
    pub cluster: &'static Cluster,
    pub streams: &'static Streams,
    pub bgp: &'static bgp::Bgp,
    pub announcer: &'static announce::Announcer,
    pub egress_ips: &'static egress_ip::EgressIps,
    pub policy: &'static policy::Policy,
    pub services: &'static services::Services,
    /// The recorder of flows; none = the node records no flows.
    pub flows: Option<&'static flows::Flows>,
    /// The last problems of each reconciler, by its place in the list.
    pub findings: watch::Sender<BTreeMap<usize, Vec<Problem>>>,
    /// The wait of an installer that would displace another plugin; none = it does not wait.
    pub install_wait: watch::Sender<Option<preflight::Wait>>,
    /// The installer's reason why new pods do not reach Berth; empty = they do.
    pub network_problem: watch::Sender<String>,
    pub state_dir: PathBuf,
    /// `--data-path auto`
    pub is_auto: bool,
    /// `--probe-announced`
    pub probes_announced: bool,
}

/// Runs all reconcilers, for ever.
pub async fn run(
    parts: &'static Parts,
    round_ended: impl Fn(&str, &[Problem]) + Copy + Send + Sync + 'static,
) {
    let all = FEATURES
        .iter()
        .flat_map(|Feature(reconcilers, _)| reconcilers(parts));
    let running = FuturesUnordered::from_iter(all.enumerate().map(|(place, reconciler)| {
        let task = reconciler.task();
        reconciler.run(parts.host, move |problems| {
            round_ended(task, problems);
            let update = |all: &mut BTreeMap<_, _>| {
                all.insert(place, problems.to_vec()).unwrap_or_default() != problems
            };
            parts.findings.send_if_modified(update);
        })
    }));
    running.count().await;
}

/// Removes all features from a node on which no agent runs.
pub fn remove_all() -> Result<(), Error> {
    FEATURES
        .iter()
        .rev()
        .try_for_each(|Feature(_, remove)| remove())
}
