//! NetworkPolicies on this node: the state that the servers send, and how it reaches the kernel before a pod starts.

pub mod report;
pub mod stream;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fs, io};

use berth_datapath::{Error, Node, PolicyMode};
use berth_policy::NodeState;
use berth_proto::v1::{PodIdentity, PolicyPod, PolicyUpdate};
use prost::Message;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::agent::Agent;
use crate::journal;
use crate::kernel::links;

/// The stream normally takes a few milliseconds.
const RULES_WITHIN: Duration = Duration::from_secs(1);

/// The agent's part for NetworkPolicies.
pub struct Policy {
    /// None = they are off.
    pub mode: Option<PolicyMode>,
    file: PathBuf,
    /// Sent after each change has reached the kernel. None = the node has no state yet.
    applied: watch::Sender<Option<NodeState>>,
    /// The stream is open, and has sent its snapshot. Else the state may be of long ago.
    is_current: AtomicBool,
    /// Why the kernel lacks the newest rules.
    error: Mutex<Option<String>>,
}

impl Policy {
    /// With the state that an earlier run saved. It changes nothing in the kernel.
    pub fn open(state_dir: &Path, mode: Option<PolicyMode>) -> Self {
        let file = state_dir.join("policies");
        if mode.is_none() {
            // It would be outdated when policies are switched on again.
            drop(fs::remove_file(&file));
        }
        Self {
            mode,
            applied: watch::Sender::new(load(&file)),
            file,
            is_current: AtomicBool::new(false),
            error: Mutex::default(),
        }
    }

    /// Before a pod gets its link: waits until the kernel has its rules, and its addresses in this node's peer sets. If they do not come,
    /// the pod starts closed.
    pub async fn wait_for_rules(&self, pod: &PolicyPod, generation: u64) {
        let is_ready = |state: &Option<NodeState>| {
            let current = state
                .as_ref()
                .filter(|_| self.is_current.load(Ordering::Relaxed));
            current.is_some_and(|state| {
                !state.has_policies()
                    || state.revision >= generation && state.rules_of(pod).is_some()
            })
        };
        if self.mode.is_none() {
            return;
        }
        let mut applied = self.applied.subscribe();
        if timeout(RULES_WITHIN, applied.wait_for(is_ready))
            .await
            .is_err()
        {
            info!(
                "pod {}/{} starts before its NetworkPolicy rules have reached this node; until they do, its traffic may be denied",
                pod.namespace, pod.name
            );
        }
    }

    pub fn error(&self) -> Option<String> {
        let error = self.error.lock().unwrap_or_else(PoisonError::into_inner);
        error.clone()
    }

    fn note(&self, outcome: Result<(), Error>) {
        let mut known = self.error.lock().unwrap_or_else(PoisonError::into_inner);
        let error = outcome.err().map(|error| error.to_string());
        match &error {
            _ if error == *known => {}
            Some(reason) => warn!(
                reason,
                "cannot install the latest NetworkPolicy rules; keeping the previous rules and retrying"
            ),
            None => info!("this node's NetworkPolicy rules are up to date again"),
        }
        *known = error;
    }

    /// Before the kernel gets the state, so that a restart never goes back to older rules.
    fn save(&self, state: &NodeState) {
        if let Err(reason) = save(&self.file, state) {
            warn!(%reason, file = %self.file.display(), "cannot save the NetworkPolicy rules; if the agent restarts, new pods must wait \
                until it reaches the servers");
            drop(fs::remove_file(&self.file));
        }
    }
}

/// None for a container that is no pod.
pub fn pod(identity: Option<&PodIdentity>) -> Option<PolicyPod> {
    let pod = identity.filter(|pod| !pod.name.is_empty())?;
    Some(PolicyPod {
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        uid: pod.uid.clone(),
    })
}

/// Gives the data path the saved state, before the first ADD.
pub async fn restore(agent: &Arc<Agent>) {
    let saved = agent.policy.applied.borrow().clone();
    if let Some(state) = saved {
        change(agent, |node| node.set_policies(state)).await;
    }
}

async fn apply(agent: &Arc<Agent>, updates: Vec<PolicyUpdate>) {
    let shared = Arc::clone(agent);
    change(agent, move |node| {
        let policy = &shared.policy;
        let known = policy.applied.borrow().clone();
        let mut state = known.clone().unwrap_or_default();
        updates.iter().for_each(|update| state.apply(update));
        let mut outcome = Ok(());
        if !known.is_some_and(|known| known.has_rules_of(&state)) {
            policy.save(&state);
            outcome = node.set_policies(state.clone());
        } else if policy.error().is_some() {
            outcome = node.keep_up_filters();
        }
        policy.is_current.store(true, Ordering::Relaxed);
        policy.applied.send_replace(Some(state));
        outcome
    })
    .await;
}

/// Runs a change of the filters, and notes whether it failed.
async fn change(
    agent: &Arc<Agent>,
    work: impl FnOnce(&mut Node) -> Result<(), Error> + Send + 'static,
) {
    let shared = Arc::clone(agent);
    let changed = agent.kernel.links.with(move |node| {
        tell_bound_pods(&shared, node);
        work(node)
    });
    agent.policy.note(changed.await);
}

fn tell_bound_pods(agent: &Agent, node: &mut Node) {
    let attachments = agent.pods.attachments();
    if attachments.is_exhaustive() {
        // An ADD that is under way has its address before its link.
        let settled = attachments
            .iter()
            .filter(|(key, _)| !agent.pods.in_flight.has(key));
        let pods =
            settled.filter_map(|(key, one)| Some((links::owner(key), pod(one.pod.as_ref())?)));
        node.set_bound_pods(pods.collect());
    }
}

pub(crate) fn load(file: &Path) -> Option<NodeState> {
    let records = journal::read(&fs::read(file).ok()?).records;
    let mut state = NodeState::default();
    state.apply(&PolicyUpdate::decode(&records.first()?[..]).ok()?);
    Some(state)
}

/// Not synced: after a crash of the machine its pods are gone, and a torn file only makes new ones start closed.
fn save(file: &Path, state: &NodeState) -> io::Result<()> {
    let fresh = file.with_extension("new");
    fs::write(&fresh, journal::frame(&state.snapshot().encode_to_vec())?)?;
    fs::rename(fresh, file)
}
