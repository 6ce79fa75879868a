//! Lists the agent's features. Each feature has reconcilers, which are background tasks that keep
//! one part of the kernel's state correct.
//!
//! This one list determines which reconcilers the agent starts, the order in which their problems
//! are reported, and what the clean-up removes.

pub mod announce;
pub mod bgp;
mod clashes;
pub mod egress_claim;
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
mod source_routes;
pub mod upkeep;

use std::collections::BTreeMap;
use std::path::PathBuf;

use berth_datapath::{Error, Host, Overlay, Problem, cleanup, remove_guards, remove_policies};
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

/// All features, in the order in which their problems are reported. The order matters, because the
/// servers get only the first twenty problems.
const FEATURES: [Feature; 18] = [
    Feature(preflight::reconcilers, NOTHING),
    Feature(policy::reconcilers, || {
        remove_guards().and(remove_policies())
    }),
    Feature(overlay::reconcilers, || Overlay::remove().map(drop)),
    Feature(upkeep::reconcilers, cleanup::remove_pods),
    Feature(enis::reconcilers, NOTHING),
    Feature(clashes::reconcilers, NOTHING),
    Feature(firewall::reconcilers, berth_datapath::firewall::remove),
    // The next two features need no removal function here, because the clean-up has already removed
    // them in its first stage. They are removed early because their eBPF programs and nftables
    // rules route Service traffic. Without an agent, they would soon use outdated endpoints.
    Feature(fast_path::reconcilers, NOTHING),
    Feature(services::reconcilers, NOTHING),
    Feature(bgp::reconcilers, bgp::remove),
    Feature(announce::reconcilers, announce::remove),
    Feature(
        source_routes::reconcilers,
        berth_datapath::source_routes::remove,
    ),
    Feature(
        egress_claim::reconcilers,
        berth_datapath::egress_claim::remove,
    ),
    Feature(flows::reconcilers, berth_datapath::flows::remove),
    // The clean-up restores the `rp_filter` settings itself, because their earlier values are saved
    // in the state folder.
    Feature(reverse_path::reconcilers, NOTHING),
    Feature(nat_bypass::reconcilers, berth_datapath::nat_bypass::remove),
    Feature(health::reconcilers, NOTHING),
    Feature(peers::reconcilers, NOTHING),
];
const NOTHING: Removal = || Ok(());

/// A feature of the agent: a function that creates its reconcilers, and a function that removes it
/// from the node.
struct Feature(fn(&'static Parts) -> Vec<Reconciler>, Removal);

/// A function that removes a feature from the node's kernel. It runs while no agent is running, and
/// must work whatever the last agent's settings were.
type Removal = fn() -> Result<(), Error>;

/// The agent's long-lived components, which the reconcilers, the session task and the CNI handlers
/// share.
pub struct Parts {
    pub host: &'static Host,
    pub session: &'static Session,
    pub pods: &'static Pods,
    pub kernel: &'static Kernel,
    /// The pods' network interfaces. This is a shortcut to `kernel.links`, which most features
    /// need.
    pub links: &'static Links,
    pub scanner: &'static Scanner,
    pub cluster: &'static Cluster,
    pub streams: &'static Streams,
    pub bgp: &'static bgp::Bgp,
    pub announcer: &'static announce::Announcer,
    pub egress_claims: &'static egress_claim::EgressClaims,
    pub policy: &'static policy::Policy,
    pub services: &'static services::Services,
    /// Records the pods' connections. `None` if flow recording is disabled.
    pub flows: Option<&'static flows::Flows>,
    /// Maps each reconciler's index to the problems that its last round found.
    pub findings: watch::Sender<BTreeMap<usize, Vec<Problem>>>,
    /// Set while Berth's installer is waiting for this node to be ready before it replaces another
    /// network plugin.
    pub install_wait: watch::Sender<Option<preflight::Wait>>,
    /// The installer's explanation of why the runtime does not call Berth for new pods. Empty if
    /// there is no such problem.
    pub network_problem: watch::Sender<String>,
    pub state_dir: PathBuf,
    /// True if the agent runs with `--data-path auto`.
    pub is_auto: bool,
    /// True if the agent pings routers to verify that announced addresses are reachable
    /// (`--probe-announced`).
    pub probes_announced: bool,
}

/// Runs the reconcilers of all features forever, and collects the problems that they find.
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

/// Removes all features from the node's kernel. No agent may be running.
pub fn remove_all() -> Result<(), Error> {
    FEATURES
        .iter()
        .rev()
        .try_for_each(|Feature(_, remove)| remove())
}
