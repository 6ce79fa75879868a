//! Enforces NetworkPolicies on this node. It keeps the rules that the servers send, and installs
//! them in the kernel before a pod starts.

pub mod local;
mod lookup;
mod new_pod;
pub mod report;
mod stream;
mod upkeep;

pub use new_pod::{look_up_rules, wait_for_rules};

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{fs, io};

use berth_datapath::{Error, Node, PolicyMode};
use berth_policy::NodeState;
use berth_proto::v1::{PodIdentity, PolicyPod, PolicyUpdate, WatchPoliciesRequest};
use prost::Message;
use tokio::sync::{Mutex as AsyncMutex, watch};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use crate::clock::boot_time_ms;
use crate::journal::{self, Journal};
use crate::kernel::links::Links;
use crate::pods::Pods;
use lookup::Lookup;
use parking_lot::Mutex;
pub(super) use upkeep::reconcilers;

/// When the node opens its stream of policy updates, it lists the pods that its rules currently
/// allow as peers. This is the maximum size of that list.
///
/// The servers accept requests of up to 512 KiB. That is enough for 150,000 peers with two
/// addresses each.
const HELD_BYTES_MAX: usize = 500 << 10;
/// How often the policy state is saved if only its revision has changed.
///
/// The saved revision must not get too old. After a restart, any allowed peer whose address was
/// allocated after that revision would lose its access.
const SAVE_EVERY_MS: u64 = 10_000;

pub struct Policy {
    pods: &'static Pods,
    links: &'static Links,
    /// Whether NetworkPolicies are enforced or only audited. `None` if they are off.
    pub mode: Option<PolicyMode>,
    file: PathBuf,
    saved_at_ms: AtomicU64,
    saved_revision: AtomicU64,
    /// The file with the rules that the node computed itself, for pods that the servers have not
    /// sent rules for yet.
    local_file: PathBuf,
    /// True if the rules that the node computed itself differ from `local_file`.
    has_unsaved_local: AtomicBool,
    /// Held while `local_file` is written.
    saving_local: AsyncMutex<()>,
    /// Held while the servers' updates are saved and installed.
    applying: AsyncMutex<()>,
    lookup: Lookup,
    /// The current policy state. Receivers are notified after each change has been passed to the
    /// kernel. `None` until the node has any state.
    applied: watch::Sender<Option<NodeState>>,
    /// True if the policy stream is open and has delivered its snapshot. Otherwise the state may be
    /// very old.
    is_current: AtomicBool,
    /// True if the servers' policy updates seem to be delayed. It is set when an ADD times out
    /// waiting for its pod's rules, and cleared when the rules for any pod arrive.
    is_late: AtomicBool,
    /// True while a flow query is waiting for the NetworkPolicy denials to be read from the kernel.
    are_denials_wanted: watch::Sender<bool>,
    /// The last `PolicyUpdate.serial` that was received. `applied_serial` is the last one that was
    /// installed in the kernel.
    received_serial: AtomicU64,
    applied_serial: AtomicU64,
    /// The error that prevented the newest rules from being installed in the kernel, if any.
    error: Mutex<Option<String>>,
}

impl Policy {
    /// Loads the policy state that an earlier run saved. Does not change the kernel.
    pub fn open(
        state_dir: &Path,
        socket: &Path,
        mode: Option<PolicyMode>,
        pods: &'static Pods,
        links: &'static Links,
    ) -> Self {
        let file = state_dir.join("policies");
        let local_file = state_dir.join("local-policies");
        if mode.is_none() {
            // Policies are off, so delete the saved rules. They would be outdated when policies are
            // enabled again.
            drop(fs::remove_file(&file));
            drop(fs::remove_file(&local_file));
        }
        Self {
            pods,
            links,
            mode,
            applied: watch::Sender::new(load(&file)),
            file,
            saved_at_ms: AtomicU64::new(0),
            saved_revision: AtomicU64::new(0),
            local_file,
            has_unsaved_local: AtomicBool::new(false),
            saving_local: AsyncMutex::default(),
            applying: AsyncMutex::default(),
            lookup: Lookup::beside(socket),
            is_late: AtomicBool::new(false),
            are_denials_wanted: watch::Sender::default(),
            received_serial: AtomicU64::new(0),
            applied_serial: AtomicU64::new(0),
            is_current: AtomicBool::new(false),
            error: Mutex::default(),
        }
    }

    fn state_is(&self, holds: impl FnOnce(&NodeState) -> bool) -> bool {
        self.applied.borrow().as_ref().is_some_and(holds)
    }

    /// Builds the request that opens the stream of policy updates. It lists the peer pods that the
    /// node's rules currently allow. The leader can then tell the node which of them must no longer
    /// be allowed.
    fn watch_request(&self, node: &str) -> WatchPoliciesRequest {
        let held = self.applied.borrow().as_ref().map(NodeState::held_peers);
        WatchPoliciesRequest {
            node: node.to_owned(),
            held: held.filter(|held| held.encoded_len() <= HELD_BYTES_MAX),
            acknowledges: true,
            shares_rules: true,
        }
    }

    pub fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    fn record_outcome(&self, outcome: Result<(), Error>) {
        let mut known = self.error.lock();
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

    fn save_revision(&self, state: &NodeState) {
        let is_due = boot_time_ms() >= self.saved_at_ms.load(Ordering::Relaxed) + SAVE_EVERY_MS;
        if is_due && state.revision != self.saved_revision.load(Ordering::Relaxed) {
            self.save(state);
        }
    }

    /// Records that these updates were received. Call this after trying to install them in the
    /// kernel, with `is_installed` set to whether that succeeded.
    fn record_received(&self, updates: &[PolicyUpdate], is_installed: bool) {
        for update in updates {
            self.is_current
                .store(update.revoked.is_none(), Ordering::Relaxed);
            self.is_late
                .fetch_and(update.pods.is_empty(), Ordering::Relaxed);
            if update.serial > 0 {
                self.received_serial.store(update.serial, Ordering::Relaxed);
            }
        }
        if is_installed {
            self.applied_serial.store(
                self.received_serial.load(Ordering::Relaxed),
                Ordering::Relaxed,
            );
        }
    }

    /// Saves the policy state to disk. Call this before installing the state in the kernel, so that
    /// a restart never goes back to older rules.
    fn save(&self, state: &NodeState) {
        self.saved_at_ms.store(boot_time_ms(), Ordering::Relaxed);
        self.saved_revision.store(state.revision, Ordering::Relaxed);
        if let Err(reason) = save(&self.file, &state.snapshot()) {
            warn!(%reason, file = %self.file.display(), "cannot save the NetworkPolicy rules; if the agent restarts, new pods must wait \
                until it reaches the servers");
            drop(fs::remove_file(&self.file));
        }
    }
}

/// Returns the pod's identity for NetworkPolicies, or `None` if the container is not part of a
/// Kubernetes pod.
pub fn pod(identity: Option<&PodIdentity>) -> Option<PolicyPod> {
    let pod = identity.filter(|pod| !pod.name.is_empty())?;
    Some(PolicyPod {
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        uid: pod.uid.clone(),
    })
}

/// Passes the saved policy state to the data path. Call this before serving the first ADD.
pub async fn restore(policy: &'static Policy) {
    local::restore(policy).await;
    let saved = policy.applied.borrow().clone();
    if let Some(state) = saved {
        change(policy, |node| node.set_policies(state)).await;
    }
}

async fn apply(policy: &'static Policy, updates: Vec<PolicyUpdate>) {
    // The guard moves into the blocking tasks, which go on even if this future is dropped.
    let turn = policy.applying.lock().await;
    // Saving waits for the disk, so it must not hold the node's lock, which ADDs and DELs need.
    let saved = spawn_blocking(move || {
        let mut state = policy.applied.borrow().clone().unwrap_or_default();
        updates.iter().for_each(|update| state.apply(update));
        let has_new_rules = !policy.state_is(|known| known.has_same_rules_as(&state));
        if has_new_rules {
            policy.save(&state);
        } else {
            policy.save_revision(&state);
        }
        (turn, updates, state, has_new_rules)
    });
    let Ok((turn, updates, state, has_new_rules)) = saved.await else {
        return;
    };
    change(policy, move |node| {
        let mut outcome = Ok(());
        if has_new_rules {
            let local_before = node.local_rules().len();
            outcome = node.set_policies(state.clone());
            if node.local_rules().len() != local_before {
                policy.has_unsaved_local.store(true, Ordering::Relaxed);
            }
        } else if policy.error().is_some() {
            outcome = node.repair_filters();
        }
        policy.record_received(&updates, outcome.is_ok());
        policy.applied.send_replace(Some(state));
        drop(turn);
        outcome
    })
    .await;
    local::save(policy).await;
}

/// Runs `work`, which changes the NetworkPolicy filters, under the node's lock. Records whether it
/// failed.
async fn change(
    policy: &'static Policy,
    work: impl FnOnce(&mut Node) -> Result<(), Error> + Send + 'static,
) {
    let changed = policy.links.with(move |node| {
        update_bound_pods(policy, node);
        work(node)
    });
    policy.record_outcome(changed.await);
}

fn update_bound_pods(policy: &Policy, node: &mut Node) {
    let attachments = policy.pods.attachments();
    if attachments.is_exhaustive() {
        // Leave out pods whose ADD is still running, because they have an address but no interface
        // yet.
        let settled = attachments
            .iter()
            .filter(|(key, _)| !policy.pods.in_flight.has(key));
        let pods = settled
            .filter_map(|(key, allocation)| Some((key.owner(), pod(allocation.pod.as_ref())?)));
        node.set_bound_pods(pods.collect());
    }
}

pub(crate) fn load(file: &Path) -> Option<NodeState> {
    let mut state = NodeState::default();
    state.apply(&read_update(file)?);
    Some(state)
}

/// Reads a policy file. The state is its last record, because 0.9.0 stored a marker before it.
fn read_update(file: &Path) -> Option<PolicyUpdate> {
    let records = journal::read(&fs::read(file).ok()?).records;
    PolicyUpdate::decode(&records.last()?[..]).ok()
}

/// Atomically replaces a policy file.
fn save(file: &Path, update: &PolicyUpdate) -> io::Result<()> {
    Journal::create(file, [update.encode_to_vec()]).map(drop)
}
