//! Opens the node's session with the servers, and keeps renewing it. `session::state` decides when,
//! and this module makes the calls.
//!
//! Before each renewal, the agent starts kernel timers that will block the pods' static addresses
//! unless a later renewal succeeds. Only one renewal runs at a time, so that each response matches
//! the timers that were started for it. If a new pod needs a renewal, an extra one starts
//! immediately.

mod long_lease;
pub mod recovery;
pub mod report;

use std::collections::BTreeSet;
use std::time::Duration;

use berth_client::Error;
use berth_proto::v1::{
    AbsentSandbox, AttachmentKey, NodeAllocation, OpenSessionRequest, OpenSessionResponse,
    RefusalCode, ReleaseRequest, RenewSessionRequest, RenewSessionResponse,
};
use prost::Message;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::clock::boot_time_ms;
use crate::features::{Parts, upkeep};
use crate::fencing::Fencing;
use crate::kernel::fence::Fences;
use crate::pods::attachments::Attachments;
use crate::pods::record::{Allocation, Key};
use crate::session::outbox::Pending;
use crate::session::state::{Grant, RenewalOutcome, State, Step};
use crate::session::warm_pool::List;
use crate::session::{RenewalRequests, Session};
use recovery::Recovery;

/// The timeout for opening or renewing the session. It is longer than a leader election, and
/// shorter than the interval between renewals.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of vanished sandboxes that one session renewal can report, as defined in
/// sessions.proto.
const ABSENT_MAX: usize = 250;
/// The maximum number of running sandboxes that one session renewal can report, as defined in
/// sessions.proto.
const LIVING_MAX: usize = 1_000;

/// The task that keeps the node's session alive. It holds the components whose state is sent with
/// each renewal.
#[derive(Clone, Copy)]
pub struct Keepalive {
    pub recovery: &'static Recovery,
    pub parts: &'static Parts,
    pub fencing: &'static Fencing,
}

impl Keepalive {
    /// Keeps the node's session open until `stop` fires.
    ///
    /// Other tasks can request a renewal through `requests`. Such a request is answered when the
    /// servers confirm a renewal that started after it.
    pub async fn run(self, mut requests: RenewalRequests, mut stop: oneshot::Receiver<()>) {
        let mut waiting: Vec<oneshot::Sender<()>> = Vec::new();
        let mut warnings = Vec::new();
        // Check for `stop` only between renewals, never during one. At shutdown we request a long
        // lease for the static addresses. A renewal that was still running could put that longer
        // timer into effect before the servers have granted it.
        while stop.try_recv() == Err(TryRecvError::Empty) {
            waiting.retain(|waiter| !waiter.is_closed());
            let step = self
                .parts
                .session
                .state
                .borrow()
                .step(!waiting.is_empty(), boot_time_ms());
            match step {
                Step::Wait(ms) => tokio::select! {
                    () = sleep(Duration::from_millis(ms)) => {}
                    Some(waiter) = requests.recv() => waiting.push(waiter),
                    _ = &mut stop => break,
                },
                Step::Open(fenced_revision) => self.open(fenced_revision).await,
                Step::Renew(grant) => {
                    while let Ok(waiter) = requests.try_recv() {
                        waiting.push(waiter);
                    }
                    let is_extra = self.parts.session.state.borrow().is_early(boot_time_ms());
                    if self.renew(grant, is_extra, &mut warnings).await {
                        for waiter in waiting.drain(..) {
                            // Ignore an error, because the requester may have stopped waiting.
                            let _ = waiter.send(());
                        }
                    }
                }
            }
        }
        self.take_long_lease(&mut warnings).await;
    }

    async fn open(self, fenced_revision: u64) {
        self.parts.pods.update(Attachments::expect_list);
        self.parts.session.warm_pool.expect_list();
        let sent_ms = boot_time_ms();
        let outcome = self.request_session(fenced_revision, false).await;
        let now_ms = boot_time_ms();
        let change: Box<dyn FnOnce(&mut State)> = match outcome {
            Ok(response) => {
                let grant = Grant {
                    epoch: response.epoch,
                    ttl_ms: response.ttl_ms.into(),
                    fence_after_ms: response.fence_after_ms.into(),
                };
                let revision = response.revision;
                // The agent's previous run may have taken a long lease on its static addresses at
                // shutdown. The servers end that lease only when we confirm that the addresses are
                // fenced again. So we must send that confirmation even if no address needs a fence.
                let has_long_lease = response.long_lease_ms > 0;
                let has_fenced = self.take_over(response).await || has_long_lease;
                // Write this boot's ID and the current time to the boot file. After a reboot, the
                // agent uses that file to prove that it runs on the same machine. The write only
                // goes to the page cache, and is synced in the background.
                self.parts.session.boot.record_renewal(sent_ms);
                spawn_blocking(move || self.parts.session.boot.sync());
                info!(epoch = grant.epoch, "the session is open");
                Box::new(move |session| session.opened(grant, sent_ms, revision, has_fenced))
            }
            Err(Error::Refused(refusal)) => {
                // A refusal usually needs an administrator's action. Keep retrying, but log each
                // reason only once.
                if self.parts.session.state.borrow().last_error() != Some(&refusal.message) {
                    warn!(
                        reason = refusal.message,
                        "the servers refused to open a session for this node; retrying, but new pods may not start here until the reason \
                         is resolved"
                    );
                }
                let is_restored = refusal.code() == RefusalCode::Recovering;
                let is_replaced = refusal.field == "boot_id";
                if is_replaced {
                    self.parts.kernel.cut_off_all(self.parts.pods).await;
                }
                if is_restored || is_replaced || refusal.code() == RefusalCode::InUse {
                    // Give up all warm (pre-allocated) addresses, because they may no longer be
                    // ours. After a restore from a backup, the servers may assign them to another
                    // node. If another machine has taken this node's name, they now belong to that
                    // machine.
                    let given_up = spawn_blocking(move || {
                        self.parts
                            .session
                            .update_warm_pool(self.parts.pods, List::default())
                    });
                    // Ignore a panic in the task. The servers' next list of warm addresses updates
                    // the pool again.
                    let _ = given_up.await;
                }
                let is_over = is_restored && self.recovery.report().await;
                Box::new(move |session| {
                    session.refused(refusal.message, now_ms);
                    if is_over {
                        session.retry_now();
                    }
                })
            }
            Err(error) => return record_failed_call(self.parts.session, &error, now_ms),
        };
        self.parts.session.state.send_modify(change);
        self.withdraw_lost().await;
    }

    /// Removes the routes of pods whose static addresses are no longer allocated to them. This must
    /// happen before the next renewal, which makes other nodes accept this node's traffic again.
    ///
    /// Normally the servers order the node to block such pods. But a node that was removed from the
    /// cluster gets no such order.
    async fn withdraw_lost(self) {
        let mut lost = self.parts.kernel.links.summary().statics;
        for (key, _) in self.parts.pods.attachments().iter() {
            lost.remove(&key.owner());
        }
        if !lost.is_empty() && self.parts.cluster.settings.overlay.is_some() {
            upkeep::round(self.parts).await;
        }
    }

    /// Sends the request to open a session. Tries each of the node's possible identities until the
    /// servers accept one.
    async fn request_session(
        self,
        fenced_revision: u64,
        long_lease: bool,
    ) -> Result<OpenSessionResponse, Error> {
        let client = self.parts.session.client.within(REQUEST_TIMEOUT);
        let mut identities = self.parts.session.identity.identities.iter().peekable();
        loop {
            let request = OpenSessionRequest {
                node: self.parts.session.identity.node.clone(),
                identity: identities.next().cloned().unwrap_or_default(),
                boot_id: self.parts.session.identity.boot_id.clone(),
                can_fence: self.parts.kernel.fences.is_some(),
                fenced_revision,
                long_lease,
                machine: self.parts.session.identity.machine.clone(),
                former: Some(self.parts.session.boot.former()),
                secondary_only: self.parts.session.identity.secondary_only,
                can_report: self.recovery.last.can_report(),
                registration: self.parts.session.ledger.registration(),
            };
            match client.open_session(request).await {
                Err(Error::Refused(refusal))
                    if refusal.field == "identity" && identities.peek().is_some() => {}
                outcome => return outcome,
            }
        }
    }

    /// Merges the servers' list of this node's allocations into the agent's records. Also takes
    /// over the fences that an earlier run left. (A fence blocks a static address when the node's
    /// lease expires.) Returns true if any allocation needs a fence.
    async fn take_over(self, response: OpenSessionResponse) -> bool {
        let taken = spawn_blocking(move || {
            self.parts
                .session
                .ledger
                .set_registration(response.registration);
            for ended in self.recovery.last.ended_since_backup(&response.allocations) {
                queue_lost_release(self.parts.session, ended);
            }
            let is_pending = |key: &Key, at_ms| self.parts.session.outbox.affects(key, at_ms);
            self.parts
                .pods
                .apply_list(&response.allocations, is_pending);
            self.fencing.block(&response.block);
            let mut held = self.parts.pods.attachments().statics();
            // Leave out the pods that the servers have ordered us to block, because their addresses
            // must stay blocked. The servers keep listing those allocations until we confirm the
            // block.
            held.retain(|(_, allocation)| {
                response
                    .block
                    .iter()
                    .all(|order| order.generation != allocation.generation)
            });
            // The servers may want some warm (pre-allocated) addresses back. We return those in the
            // renewal that follows immediately.
            self.parts.session.update_warm_pool(
                self.parts.pods,
                List {
                    lending: response.lending,
                    revision: response.revision,
                },
            );
            let fenced: BTreeSet<Key> = held
                .iter()
                .filter(|(_, allocation)| allocation.is_fenced())
                .map(|(key, _)| key.clone())
                .collect();
            if let Some(fences) = &self.parts.kernel.fences {
                let of_held = |key: &Key| held.iter().any(|(held, _)| held == key);
                fences.retain(of_held);
                for (key, allocation) in &held {
                    if let Err(reason) = fence(fences, key, allocation) {
                        warn!(
                            container = key.container_id,
                            reason,
                            "cannot apply the vSwitch's fencing mode to a pod's static address; re-create the pod"
                        );
                    }
                }
            }
            !fenced.is_empty()
        });
        taken.await.unwrap_or_else(|panic| {
            warn!(%panic, "cannot load this node's allocations from the servers' response; this is a bug, please report it");
            false
        })
    }

    /// Tries to renew the node's session, and returns true if the servers confirmed it.
    /// `last_warnings` holds the warnings from the last successful renewal, so that only new ones
    /// are logged.
    async fn renew(self, grant: Grant, is_extra: bool, last_warnings: &mut Vec<String>) -> bool {
        let (absent, living, sent_at_ms) = self.arm(grant, is_extra).await;
        let (returned, returned_revision) = self.parts.session.warm_pool.expect_list();
        let announced = self.parts.kernel.links.summary().statics;
        let (endpoint, network_problems) = self.parts.cluster.for_renewal();
        let (open, differences) = {
            let attachments = self.parts.pods.attachments();
            // Also report the static addresses that have no fence, if this node routes them. Their
            // traffic comes to this node, so the servers must tell us when their allocations end.
            let linked = attachments.iter().filter(|(key, allocation)| {
                !allocation.is_fenced() && announced.contains(&key.owner())
            });
            (
                attachments
                    .fenced_generations()
                    .into_iter()
                    .chain(linked.map(|(_, allocation)| allocation.generation))
                    .collect(),
                self.parts.scanner.drift.for_renewal(&attachments),
            )
        };
        let unshaped = self
            .parts
            .kernel
            .links
            .shaping
            .for_renewal(&self.parts.pods.attachments());
        let mut request = RenewSessionRequest {
            node: self.parts.session.identity.node.clone(),
            boot_id: self.parts.session.identity.boot_id.clone(),
            epoch: grant.epoch,
            absent,
            returned,
            returned_revision,
            open,
            says_open: true,
            differences,
            sent_at_ms,
            living,
            missing_enis: self.parts.kernel.links.missing_enis(),
            endpoint,
            network_problems,
            scan: None,
            unshaped: Some(unshaped),
            outside: Some(self.parts.announcer.for_renewal()),
            fences: Some(self.fencing.for_renewal()),
        };
        request.scan = self.parts.scanner.for_renewal(request.encoded_len());
        // Take the send time after starting the kernel timers that block static addresses. Those
        // timers then start earlier than the agent's own timer for the session.
        let sent_ms = boot_time_ms();
        let outcome = self
            .parts
            .session
            .client
            .within(REQUEST_TIMEOUT)
            .renew_session(request)
            .await;
        let now_ms = boot_time_ms();
        match outcome {
            Ok(mut response) => {
                self.parts.kernel.links.set_enis(response.enis.take());
                let before =
                    std::mem::replace(last_warnings, std::mem::take(&mut response.warnings));
                for warning in last_warnings
                    .iter()
                    .filter(|warning| !before.contains(warning))
                {
                    warn!(%warning, "the servers report a problem with this node's configuration");
                }
                let news = spawn_blocking(move || self.confirm(response));
                // If this panicked, the fences stay closed until the next renewal opens them.
                let news = RenewalOutcome {
                    is_extra,
                    ..news.await.unwrap_or_default()
                };
                self.parts
                    .session
                    .state
                    .send_modify(|session| session.renewed(sent_ms, news));
                return true;
            }
            Err(Error::Refused(refusal)) => {
                warn!(
                    reason = refusal.message,
                    "the servers have ended this node's session"
                );
                if refusal.code() == RefusalCode::NotFound {
                    self.close_all_fences().await;
                }
                self.parts
                    .session
                    .state
                    .send_modify(|session| session.ended(grant.epoch, refusal.message, now_ms));
            }
            Err(error) => record_failed_call(self.parts.session, &error, now_ms),
        }
        false
    }

    /// Blocks every static address on this node that needs a lease. This is called when the servers
    /// no longer know this node. It has then been declared dead, and its addresses are being
    /// reassigned.
    async fn close_all_fences(self) {
        let silenced = spawn_blocking(move || {
            let fences = self.parts.kernel.fences.iter();
            fences.for_each(|fences| fences.retain(|_| false));
        });
        if let Err(panic) = silenced.await {
            warn!(%panic, "cannot block this node's static addresses now; they are blocked when their leases expire. This is a bug in Berth; \
                please report it");
        }
    }

    /// Applies a session renewal that the servers have confirmed:
    /// - blocks the pods whose allocations have ended,
    /// - extends the leases of the other static addresses, by opening their fences,
    /// - updates the node's warm (pre-allocated) addresses.
    fn confirm(self, response: RenewSessionResponse) -> RenewalOutcome {
        let ended = self
            .parts
            .pods
            .attachments()
            .with_generations(&response.ended);
        for (key, _) in &ended {
            warn!(
                container = key.container_id,
                "the servers have released this pod's static address, because the pod was reported gone; blocking its traffic. If the pod is \
                 still running here, delete it"
            );
        }
        // Close the fences of ended allocations first, so that the code below cannot open them.
        self.parts.kernel.end_blocking(self.parts.pods, &ended);
        let has_blocked = self.fencing.block(&response.block);
        self.fencing.set_silent_nodes(response.silent_nodes);
        let all_fenced = self.parts.kernel.fences.as_ref().is_some_and(|fences| {
            fences.open();
            let held = self.parts.pods.attachments().statics();
            let fenced = held.iter().filter(|(_, allocation)| allocation.is_fenced());
            fences.are_open(fenced.map(|(key, _)| key))
        });
        let returns = self.parts.session.update_warm_pool(
            self.parts.pods,
            List {
                lending: response.lending,
                revision: response.revision,
            },
        );
        let is_asked = self.parts.pods.orphans.replace(&response.doubted);
        RenewalOutcome {
            open_again: response.open_again,
            all_fenced,
            has_reply: returns || is_asked || has_blocked || !ended.is_empty(),
            is_extra: false,
        }
    }

    /// Prepares a session renewal. Starts the kernel timers for the leases of static addresses, and
    /// writes the send time to the boot file.
    ///
    /// Returns three values:
    /// - the sandboxes that vanished without a DEL,
    /// - the generation numbers of the allocations whose sandboxes still exist,
    /// - the send time.
    async fn arm(self, grant: Grant, is_extra: bool) -> (Vec<AbsentSandbox>, Vec<u64>, u64) {
        let prepared = spawn_blocking(move || {
            if let Some(fences) = &self.parts.kernel.fences {
                fences.arm(grant.fence_after_ms, is_extra);
            }
            let held = self.parts.pods.attachments().with_sandbox();
            let (gone, living): (Vec<_>, Vec<_>) = held
                .iter()
                .partition(|(_, allocation)| allocation.is_gone());
            let living = living
                .iter()
                .map(|(_, allocation)| allocation.generation)
                .filter(|generation| *generation > 0);
            let gone = gone.into_iter().map(|(key, allocation)| AbsentSandbox {
                attachment: Some(AttachmentKey::from(key)),
                generation: allocation.generation,
            });
            let is_placed = |key: &Key| held.iter().any(|(held, _)| held == key);
            let gone = gone.chain(self.parts.pods.orphans.gone(is_placed));
            (
                gone.take(ABSENT_MAX).collect(),
                living.take(LIVING_MAX).collect(),
                self.parts.session.boot.record_renewal(boot_time_ms()),
            )
        });
        prepared.await.unwrap_or_default()
    }
}

/// Queues a release for an allocation that has ended, but that reappeared when the servers were
/// restored from a backup. Its original DEL was sent after the backup was taken, so the restore
/// lost it.
fn queue_lost_release(session: &Session, ended: NodeAllocation) {
    let release = ReleaseRequest {
        attachment: ended.attachment,
        node: session.identity.node.clone(),
        boot_id: session.identity.boot_id.clone(),
        invoked_at_ms: boot_time_ms(),
        generation: ended.generation,
        ..ReleaseRequest::default()
    };
    let waiting = Pending {
        release: Some(release),
        ..Pending::default()
    };
    if let Err(reason) = session.outbox.push(waiting) {
        warn!(%reason, "the servers were restored from a backup that lists a pod that has since ended, and the agent cannot queue the \
            release of that pod's address; it stays allocated until the next CNI GC. Check the disk that holds --state-dir; `berthctl \
            allocation release NAMESPACE/POD` frees the address sooner");
    }
}

/// Installs or removes the fence of a static address, depending on the current fencing mode of its
/// vSwitch (subnet). The fence is a set of rules that block the address when the node's lease
/// expires.
fn fence(fences: &Fences, key: &Key, allocation: &Allocation) -> Result<(), String> {
    let done = match (&allocation.sandbox, allocation.is_fenced()) {
        (Some(sandbox), true) => fences.adopt(key, sandbox, &allocation.addresses),
        (Some(sandbox), false) => fences.lift(key, sandbox),
        (None, false) => Ok(()),
        (None, true) => return Err("the path of the pod's network namespace is unknown".to_owned()),
    };
    done.map_err(|reason| reason.to_string())
}

fn record_failed_call(session: &Session, error: &Error, now_ms: u64) {
    if error.is_revoked() {
        // Treat a revoked certificate as a refusal, not as an outage. In an outage, the agent would
        // assign its pre-allocated addresses by itself. But this node may have been removed, and
        // those addresses given to another node.
        return session.state.send_modify(|session| {
            if session.last_error() != Some(&error.to_string()) {
                warn!(%error, "this node's certificate is revoked; running pods keep running, but new pods get no address. Give the node \
                    a new certificate, or see `berthctl identity list` and `berthctl identity restore`");
            }
            session.refused(error.to_string(), now_ms);
        });
    }
    session.state.send_modify(|session| {
        if session.last_error().is_none() {
            warn!(%error, "cannot reach the servers; retrying");
        }
        session.unanswered(error.to_string(), now_ms);
    });
    if !session.is_open() {
        info!(
            warm = session.warm_pool.len(),
            "this node has no session with the servers: running pods keep running, new pods get warm addresses, new pods with static \
             addresses wait, and DELs are queued. The agent keeps trying to reach the servers"
        );
    }
}
