//! Takes a node over from Terway, Alibaba Cloud's CNI plugin.
//!
//! The agent first reports Terway's pods to the servers' leader. It opens no session until the
//! servers have imported the node with those pods. It then takes over the pods' veths.

mod sandboxes;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use berth_datapath::{Mode, Owner, remove_terways_rules};
use berth_proto::v1::{AllocateRequest, LinkOptions, TerwayReport};
use tokio::net::UnixStream;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::clock::boot_time_ms;
use crate::features::{Parts, fast_path, policy};
use crate::kernel::links::options::AddDetails;
use crate::pods::record::{Allocation, Key};
use crate::session::state::State;
use sandboxes::{Found, Pod};

/// Terway's state folder. If it exists, Terway is installed. We check the folder because it
/// survives a reboot, after which this agent may start before Terway's daemon.
const STATE: &str = "var/lib/cni/terway";
const SOCKET: &str = "run/eni/eni.socket";
/// The pause between checks of Terway's state.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for each call to the servers during the takeover.
const REQUEST_TIMEOUT_MS: u64 = 5_000;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(REQUEST_TIMEOUT_MS);

/// The result of a takeover step. An error is logged, and the next round tries again.
type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

pub struct Takeover {
    /// The root folder under which to look for Terway's files. `None` if Berth serves only
    /// secondary networks. Terway then keeps running, and nothing is taken over.
    root: Option<PathBuf>,
    parts: &'static Parts,
    was_running: bool,
    /// The pods whose interfaces cannot be adopted, and which must be restarted instead.
    need_restart: BTreeSet<Owner>,
    /// The pods that we failed to take over from Terway. They are tried again, even if we have
    /// already saved a record of their interface.
    unfinished: BTreeSet<Owner>,
    last_warning: String,
}

impl Takeover {
    pub fn new(root: PathBuf, parts: &'static Parts) -> Self {
        Self {
            root: Some(root).filter(|_| !parts.session.identity.secondary_only),
            parts,
            was_running: false,
            need_restart: BTreeSet::new(),
            unfinished: BTreeSet::new(),
            last_warning: String::new(),
        }
    }

    /// Waits until the servers have imported this node from Terway, so that the agent may open a
    /// session. Until then, the node gets no cloud network interface (ENI) and no CNI
    /// configuration.
    ///
    /// Returns at once if Berth has already created pod interfaces here, because those pods need
    /// the session.
    pub async fn wait_for_import(&mut self) {
        while self.is_installed() && !self.parts.pods.has_made_links() {
            let obstacle = match self.report().await {
                Ok((_, obstacle)) if obstacle.is_empty() => break,
                Ok((_, obstacle)) => obstacle,
                Err(reason) => format!(
                    "this node has Terway's files, and the agent cannot report them yet: {reason}"
                ),
            };
            self.warn(obstacle.clone());
            self.parts
                .session
                .state
                .send_modify(|state| state.refused(obstacle, boot_time_ms()));
            sleep(POLL_INTERVAL).await;
        }
        self.parts.session.state.send_modify(State::retry_now);
    }

    /// Runs forever, and adopts Terway's pods until none is left. Starts again if Terway's daemon
    /// comes back.
    pub async fn run(mut self) {
        let mut is_done = false;
        loop {
            if self.is_installed() && (!is_done || self.is_running().await) {
                let outcome = self.round().await;
                is_done = matches!(outcome, Ok(true));
                if let Err(reason) = outcome {
                    self.warn(reason.to_string());
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Reports Terway's pods, and adopts them once its daemon has stopped. Returns true if no pod
    /// is left to adopt.
    async fn round(&mut self) -> Outcome<bool> {
        let (found, obstacle) = self.report().await?;
        if !obstacle.is_empty() {
            return Err(obstacle.into());
        }
        let epoch = self
            .parts
            .session
            .epoch_by(Instant::now() + REQUEST_TIMEOUT)
            .await;
        let Some(epoch) = epoch.filter(|_| !self.was_running) else {
            return Ok(false);
        };
        let mut outcome: Outcome<bool> = Ok(found.pods.is_empty());
        for pod in &found.pods {
            self.unfinished.remove(&pod.key.owner());
            if let Err(reason) = self.adopt(pod, epoch).await {
                self.unfinished.insert(pod.key.owner());
                outcome = Err(format!("pod {}: {reason}", pod.name()).into());
            }
        }
        let mut kept = found.others;
        kept.extend(found.pods.iter().flat_map(|pod| &pod.addresses));
        spawn_blocking(move || remove_terways_rules(&kept)).await??;
        outcome
    }

    /// Reports Terway's remaining pods to the leader, and returns them. Also returns the leader's
    /// reason why this node may not open a session yet. That string is empty if it may.
    async fn report(&mut self) -> Outcome<(Found, String)> {
        // Count Terway's daemon as stopped only if two checks in a row find it stopped. Just after
        // the daemon stops, Terway's CNI plugin may still be finishing an ADD.
        let is_running = self.is_running().await;
        let is_running = std::mem::replace(&mut self.was_running, is_running) || is_running;
        let root = self.root.clone().unwrap_or_default();
        let mut found = spawn_blocking(move || sandboxes::find(&root)).await??;
        self.leave_out_own(&mut found);
        let report = TerwayReport {
            node: self.parts.session.identity.node.clone(),
            boot_id: self.parts.session.identity.boot_id.clone(),
            is_running,
            sandboxes: found.pods.iter().map(Pod::reported).collect(),
            other_addresses: found.others.iter().map(ToString::to_string).collect(),
        };
        let client = self.parts.session.client.within(REQUEST_TIMEOUT);
        Ok((found, client.report_terway(report).await?.obstacle))
    }

    /// Removes the pods that Berth already manages from `found`. They are matched by address,
    /// because Terway's cache file can remain after its address has gone to one of Berth's pods.
    fn leave_out_own(&self, found: &mut Found) {
        let attachments = self.parts.pods.attachments();
        let requests = attachments.links().map(|link| &link.request);
        let finished = requests.filter(|request| !self.unfinished.contains(&request.owner));
        let own = BTreeSet::from_iter(finished.flat_map(|request| request.ips()));
        found.pods.retain(|pod| !own.contains(&pod.addresses[0]));
        found.others.retain(|address| !own.contains(address));
    }

    async fn adopt(&mut self, pod: &Pod, epoch: u64) -> Outcome<()> {
        let owner = pod.key.owner();
        let Some(key) = self
            .imported(&owner)
            .filter(|_| !self.need_restart.contains(&owner))
        else {
            return Ok(());
        };
        // Send an ADD for the imported pod. The servers treat it as a repeat, and so return the
        // pod's existing allocation with its ENI details. The ADD's start time is 0, so any DEL
        // takes precedence over it.
        let repeat = AllocateRequest {
            attachment: Some((&key).into()),
            pod: Some(pod.identity.clone()),
            node: self.parts.session.identity.node.clone(),
            boot_id: self.parts.session.identity.boot_id.clone(),
            session_epoch: epoch,
            deadline_ms: REQUEST_TIMEOUT_MS,
            ..AllocateRequest::default()
        };
        let given = self
            .parts
            .session
            .client
            .within(REQUEST_TIMEOUT)
            .allocate(repeat)
            .await?;
        let mut allocation = Allocation::new(&given, Some(pod.identity.clone()), 0);
        if allocation.addresses != pod.addresses {
            return Err("the servers have other addresses for it; re-create the pod".into());
        }
        allocation.sandbox = Some(pod.sandbox.clone());
        self.parts.pods.update(|all| {
            all.get(&key)
                .is_some()
                .then(|| all.insert(key.clone(), allocation))
        });
        let mut request = add_details(pod, &key).request(&LinkOptions::default(), &given)?;
        if pod.veth.is_none() || !matches!(request.mode, Mode::Shared(_)) {
            self.need_restart.insert(owner);
            return Ok(());
        }
        request.adopted_veth.clone_from(&pod.veth);
        if let Some(named) = policy::pod(Some(&pod.identity)) {
            let rules = policy::look_up_rules(self.parts.policy, Some(&named)).await;
            policy::wait_for_rules(
                self.parts.policy,
                self.parts.session,
                &named,
                given.generation,
                rules,
            )
            .await;
        }
        self.parts
            .links
            .with(move |node| node.adopt(request))
            .await?;
        fast_path::hook_soon(self.parts.links);
        info!(pod = pod.name(), "adopted a pod from Terway");
        Ok(())
    }

    /// Returns the attachment's full key, or `None` if the servers have not imported the
    /// attachment.
    fn imported(&self, owner: &Owner) -> Option<Key> {
        let attachments = self.parts.pods.attachments();
        let mut keys = attachments.iter().map(|(key, _)| key);
        keys.find(|key| key.is_of(owner)).cloned()
    }

    fn is_installed(&self) -> bool {
        self.root
            .as_ref()
            .is_some_and(|root| root.join(STATE).exists())
    }

    async fn is_running(&self) -> bool {
        let Some(root) = &self.root else { return false };
        UnixStream::connect(root.join(SOCKET)).await.is_ok()
    }

    fn warn(&mut self, reason: String) {
        if reason != self.last_warning {
            warn!(
                reason,
                "cannot take this node over from Terway yet; retrying"
            );
            self.last_warning = reason;
        }
    }
}

fn add_details(pod: &Pod, key: &Key) -> AddDetails {
    AddDetails {
        key: key.clone(),
        pod: pod.name(),
        pod_uid: pod.identity.uid.clone(),
        netns: pod.sandbox.path.clone(),
        invoked_at_ms: 0,
        options: LinkOptions::default(),
    }
}
