//! Keeps the node's session: `state` decides, this calls. One renewal at a time, so that an answer always belongs to what was armed
//! for it. A pod that has just come does not wait for the next renewal: one is sent for it.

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
use tonic::Code;
use tracing::{info, warn};

use crate::clock::boot_time_ms;
use crate::features::{Parts, upkeep};
use crate::fencing::Fencing;
use crate::kernel::fence::Fences;
use crate::pods::attachments::Attachments;
use crate::pods::record::{Allocation, Key};
use crate::session::outbox::Pending;
use crate::session::state::{Grant, News, Right, State, Step};
use crate::session::warm_pool::List;
use crate::session::{RenewalRequests, Session};
use recovery::Recovery;

/// For one renewal or opening: less than between two renewals, more than an election.
const PATIENCE: Duration = Duration::from_secs(5);

/// In one renewal; see sessions.proto.
const ABSENT_MAX: usize = 250;
/// The most living sandboxes that one renewal may report; see sessions.proto.
const LIVING_MAX: usize = 1_000;

/// The session, and the parts whose state each renewal carries.
#[derive(Clone, Copy)]
pub struct Keepalive {
    pub recovery: &'static Recovery,
    pub parts: &'static Parts,
    pub fencing: &'static Fencing,
}

impl Keepalive {
    /// Keeps the session until `stop`. Each of `asked` hears when a renewal is confirmed that began after it was asked.
    pub async fn run(self, mut asked: RenewalRequests, mut stop: oneshot::Receiver<()>) {
        let mut waiting: Vec<oneshot::Sender<()>> = Vec::new();
        let mut warnings = Vec::new();
        // A renewal that is under way ends first, so that it cannot open a fence that the long lease has armed.
        while stop.try_recv() == Err(TryRecvError::Empty) {
            waiting.retain(|one| !one.is_closed());
            let step = self
                .parts
                .session
                .state
                .borrow()
                .step(!waiting.is_empty(), boot_time_ms());
            match step {
                Step::Wait(ms) => tokio::select! {
                    () = sleep(Duration::from_millis(ms)) => {}
                    Some(one) = asked.recv() => waiting.push(one),
                    _ = &mut stop => break,
                },
                Step::Open(fenced_revision) => self.open(fenced_revision).await,
                Step::Renew(grant) => {
                    while let Ok(one) = asked.try_recv() {
                        waiting.push(one);
                    }
                    let is_extra = self.parts.session.state.borrow().is_early(boot_time_ms());
                    if self.renew(grant, is_extra, &mut warnings).await {
                        for one in waiting.drain(..) {
                            // Whoever asked may have given up.
                            let _ = one.send(());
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
        let outcome = self.ask(fenced_revision, false).await;
        let now_ms = boot_time_ms();
        let change: Box<dyn FnOnce(&mut State)> = match outcome {
            Ok(response) => {
                let grant = Grant {
                    epoch: response.epoch,
                    ttl_ms: response.ttl_ms.into(),
                    fence_after_ms: response.fence_after_ms.into(),
                };
                let revision = response.revision;
                // The servers end the last run's long lease when they hear that this list is fenced.
                let has_long_lease = response.long_lease_ms > 0;
                let has_fenced = self.take_over(response).await || has_long_lease;
                // A few bytes into the kernel's memory: from here on the next boot knows this one.
                self.parts.session.boot.note(sent_ms);
                spawn_blocking(move || self.parts.session.boot.sync());
                info!(epoch = grant.epoch, "the session is open");
                Box::new(move |session| session.opened(grant, sent_ms, revision, has_fenced))
            }
            Err(error) if are_older(&error) => {
                info!(
                    "the servers are too old to support sessions; the agent forwards CNI calls without one until you upgrade them"
                );
                Box::new(move |session| session.unknown(now_ms))
            }
            Err(Error::Refused(refusal)) => {
                // Somebody has to do something; until then it is asked again, and said once.
                if self.parts.session.state.borrow().trouble() != Some(&refusal.message) {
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
                    // What the cluster lent before it was restored is perhaps another node's by now; and if another machine is this node, it is that one's.
                    let given_up = spawn_blocking(move || {
                        self.parts
                            .session
                            .update_warm_pool(self.parts.pods, List::default())
                    });
                    let _ = given_up.await; // a panic ends with the next list
                }
                let is_over = is_restored && self.recovery.report().await;
                Box::new(move |session| {
                    session.refused(refusal.message, now_ms);
                    if is_over {
                        session.hurry();
                    }
                })
            }
            Err(error) => return unanswered(self.parts.session, &error, now_ms),
        };
        self.parts.session.state.send_modify(change);
        self.withdraw_lost().await;
    }

    /// A node that was removed meanwhile gets no order to block. Its old pods lose their routes before a renewal makes it a peer again.
    async fn withdraw_lost(self) {
        let mut lost = self.parts.kernel.links.summary().statics;
        for (key, _) in self.parts.pods.attachments().iter() {
            lost.remove(&key.owner());
        }
        if !lost.is_empty() && self.parts.cluster.settings.overlay.is_some() {
            upkeep::round(self.parts).await;
        }
    }

    /// As the first identity that the servers have for this node.
    async fn ask(
        self,
        fenced_revision: u64,
        long_lease: bool,
    ) -> Result<OpenSessionResponse, Error> {
        let client = self.parts.session.client.within(PATIENCE);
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

    /// The servers' list, with what an earlier run of the agent wrote down, and the fences that it left. Whether there is something to fence.
    async fn take_over(self, response: OpenSessionResponse) -> bool {
        let taken = spawn_blocking(move || {
            self.parts
                .session
                .ledger
                .set_registration(response.registration);
            for ended in self.recovery.last.ended_since_backup(&response.allocations) {
                end_again(self.parts.session, ended);
            }
            let is_pending = |key: &Key, at_ms| self.parts.session.outbox.concern(key, at_ms);
            self.parts
                .pods
                .apply_list(&response.allocations, is_pending);
            self.fencing.block(&response.block);
            let mut held = self.parts.pods.attachments().statics();
            // A blocked pod is listed until the servers have heard of the block. Its fence must stay closed.
            held.retain(|(_, one)| {
                response
                    .block
                    .iter()
                    .all(|order| order.generation != one.generation)
            });
            // A renewal comes next, at once: it says what is returned.
            self.parts.session.update_warm_pool(
                self.parts.pods,
                List {
                    lending: response.lending,
                    revision: response.revision,
                },
            );
            let fenced = held.iter().filter(|(_, allocation)| allocation.is_fenced());
            let fenced: BTreeSet<Key> = fenced.map(|(key, _)| key.clone()).collect();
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

    /// Whether it was confirmed. `warnings`: the servers', as they were said last.
    async fn renew(self, grant: Grant, is_extra: bool, warnings: &mut Vec<String>) -> bool {
        let (absent, living, sent_at_ms) = self.arm(grant, is_extra).await;
        let (returned, returned_revision) = self.parts.session.warm_pool.expect_list();
        let announced = self.parts.kernel.links.summary().statics;
        let (endpoint, network_problems) = self.parts.cluster.for_renewal();
        let (open, differences) = {
            let attachments = self.parts.pods.attachments();
            // The node draws the packets of these, so it must hear of their end as with a fence.
            let linked = attachments
                .iter()
                .filter(|(key, one)| !one.is_fenced() && announced.contains(&key.owner()));
            (
                attachments
                    .fenced_generations()
                    .into_iter()
                    .chain(linked.map(|(_, one)| one.generation))
                    .collect(),
                self.parts.scanner.drift.of_held(&attachments),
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
        // Later than the arming: the kernel's time began first.
        let sent_ms = boot_time_ms();
        let outcome = self
            .parts
            .session
            .client
            .within(PATIENCE)
            .renew_session(request)
            .await;
        let now_ms = boot_time_ms();
        match outcome {
            Ok(mut response) => {
                self.parts.kernel.links.set_enis(response.enis.take());
                let before = std::mem::replace(warnings, std::mem::take(&mut response.warnings));
                for warning in warnings.iter().filter(|one| !before.contains(one)) {
                    warn!(%warning, "the servers report a problem with this node's configuration");
                }
                let news = spawn_blocking(move || self.confirm(response));
                // A panic has left the fences closed; the next renewal opens them.
                let news = News {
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
                    self.silence_all().await;
                }
                self.parts
                    .session
                    .state
                    .send_modify(|session| session.ended(grant.epoch, refusal.message, now_ms));
            }
            Err(error) => unanswered(self.parts.session, &error, now_ms),
        }
        false
    }

    /// The servers know this node no more: somebody has said that it is dead, and its static addresses go to others.
    async fn silence_all(self) {
        let silenced = spawn_blocking(move || {
            let fences = self.parts.kernel.fences.iter();
            fences.for_each(|fences| fences.retain(|_| false));
        });
        if let Err(panic) = silenced.await {
            warn!(%panic, "cannot block this node's static addresses now; they are blocked when their leases expire. This is a bug in Berth; \
                please report it");
        }
    }

    /// A renewal was confirmed: fenced addresses may speak, and what is lent is known anew.
    fn confirm(self, response: RenewSessionResponse) -> News {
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
        // Before anything is opened.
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
        let is_asked = self.parts.pods.orphans.listed(&response.doubted);
        News {
            open_again: response.open_again,
            all_fenced,
            has_reply: returns || is_asked || has_blocked || !ended.is_empty(),
            is_extra: false,
        }
    }

    /// Lets the fences' time run, and looks which sandboxes are gone without a DEL, and which are there. Then writes down that a renewal is sent, and
    /// when.
    async fn arm(self, grant: Grant, is_extra: bool) -> (Vec<AbsentSandbox>, Vec<u64>, u64) {
        let looked = spawn_blocking(move || {
            if let Some(fences) = &self.parts.kernel.fences {
                fences.arm(grant.fence_after_ms, is_extra);
            }
            let held = self.parts.pods.attachments().with_sandbox();
            let (gone, living): (Vec<_>, Vec<_>) = held.iter().partition(|(_, one)| one.is_gone());
            let living = living.iter().map(|(_, one)| one.generation);
            let living = living.filter(|generation| *generation > 0);
            let gone = gone.into_iter().map(|(key, one)| AbsentSandbox {
                attachment: Some(AttachmentKey::from(key)),
                generation: one.generation,
            });
            let is_placed = |key: &Key| held.iter().any(|(held, _)| held == key);
            let gone = gone.chain(self.parts.pods.orphans.gone(is_placed));
            (
                gone.take(ABSENT_MAX).collect(),
                living.take(LIVING_MAX).collect(),
                self.parts.session.boot.note(boot_time_ms()),
            )
        });
        looked.await.unwrap_or_default()
    }
}

/// Some of the servers are of a release without sessions: the one that was asked, or one for which the others wait.
fn are_older(error: &Error) -> bool {
    match error {
        Error::Protocol { code, .. } => *code == Code::Unimplemented,
        Error::Refused(refusal) => refusal.code() == RefusalCode::ClusterVersion,
        _ => false,
    }
}

/// The cluster before the restore knew its DEL, and the backup does not.
fn end_again(session: &Session, ended: NodeAllocation) {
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

/// As its network asks now.
fn fence(fences: &Fences, key: &Key, allocation: &Allocation) -> Result<(), String> {
    let done = match (&allocation.sandbox, allocation.is_fenced()) {
        (Some(sandbox), true) => fences.adopt(key, sandbox, &allocation.addresses),
        (Some(sandbox), false) => fences.lift(key, sandbox),
        (None, false) => Ok(()),
        (None, true) => return Err("the path of the pod's network namespace is unknown".to_owned()),
    };
    done.map_err(|reason| reason.to_string())
}

fn unanswered(session: &Session, error: &Error, now_ms: u64) {
    if berth_client::says_revoked(&error.to_string()) {
        // This is an answer, not an outage: the node may have been removed, and its warm addresses be another node's.
        return session.state.send_modify(|session| {
            if !session.trouble().is_some_and(berth_client::says_revoked) {
                warn!(%error, "this node's certificate is revoked; running pods keep running, but new pods get no address. Give the node \
                    a new certificate, or see `berthctl identity list` and `berthctl identity restore`");
            }
            session.refused(error.to_string(), now_ms);
        });
    }
    session.state.send_modify(|session| {
        if session.trouble().is_none() {
            warn!(%error, "cannot reach the servers; retrying");
        }
        session.unanswered(error.to_string(), now_ms);
    });
    if session.state.borrow().right(now_ms) == Right::None {
        info!(
            warm = session.warm_pool.len(),
            "this node has no session with the servers: running pods keep running, new pods get warm addresses, new pods with static \
             addresses wait, and DELs are queued. The agent keeps trying to reach the servers"
        );
    }
}
