//! Raises the cluster version once every member has supported a higher one for a waiting period.
//! Until then, every member can still be downgraded to the older release. Only the leader does
//! this.

mod agents;

use crate::backend::Backend;
use berth_domain::Ledger;
use berth_domain::command::{Command, Proposal};
use berth_domain::id::{MemberId, NodeName, Revision};
use berth_domain::outcome::Refusal;
use berth_domain::planted::{Planted, has};
use berth_domain::version::{ClusterVersion, supported_versions};
use berth_raft::status::Status;
use berthd_replica::failure::Failure;
use berthd_replica::ticker;
use berthd_replica::versions::{Hold, MemberView, Versions, Wait, raise, server_proposal};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// How often the leader checks whether the cluster version can be raised. Each check is one short
/// query on the raft thread.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long an administrator's request to raise the version waits for a missing backup. A client's
/// default deadline is longer.
const BACKUP_WAIT: Duration = Duration::from_secs(5);

/// Raises the cluster version automatically after an upgrade. It runs on every replica, but only
/// acts on the leader.
#[derive(Debug)]
pub struct Raiser {
    backend: Backend,
    versions: Versions,
    hold: Hold,
}

/// A snapshot of the state that decides whether the cluster version can be raised.
struct UpgradeState {
    leads: bool,
    /// True if the ledger has no vSwitch. No backup is made of such a ledger.
    is_empty: bool,
    members: Vec<MemberView>,
    /// The nodes that have ever had an agent. Empty if there is no higher version to raise to.
    nodes: BTreeSet<NodeName>,
}

// === impl Raiser ===

impl Raiser {
    pub fn new(backend: Backend, hold: Hold) -> Self {
        let versions = backend.reads.versions().clone();
        Self {
            backend,
            versions,
            hold,
        }
    }

    /// Checks every second whether the cluster version can be raised, and raises it if so. Never
    /// returns.
    pub async fn supervise(&self) {
        let mut ticks = ticker::every(CHECK_INTERVAL);
        let mut supported_since = None;
        loop {
            ticks.tick().await;
            let waits_for = self.try_raise(&mut supported_since).await;
            self.versions.set_wait_reason(waits_for);
            self.rehearse().await;
        }
    }

    /// Checks once whether the cluster version can be raised, and raises it if so. Returns a
    /// description of what the upgrade is still waiting for, or an empty string.
    async fn try_raise(&self, supported_since: &mut Option<(ClusterVersion, Instant)>) -> String {
        let _joining = self.versions.lock_membership().await;
        let Ok(state) = self.backend.reads.read_stale(read_upgrade_state).await else {
            return self.versions.wait_reason();
        };
        if !state.leads {
            self.versions.forget_agents();
            *supported_since = None;
            return String::new();
        }
        let to = match self.due(&state, supported_since, Instant::now()) {
            Ok(None) => return String::new(),
            Err(wait) => return wait.to_string(),
            Ok(Some(to)) => to,
        };
        match self
            .raise(raise(to, "all members support this cluster version"))
            .await
        {
            Ok(_) => String::new(),
            Err(failure) => failure.to_string(),
        }
    }

    /// Returns the cluster version to raise to now, or `None` if there is no higher one. The error
    /// describes what must happen first.
    ///
    /// `supported_since` is kept between calls. It records when all members began to support that
    /// version.
    fn due(
        &self,
        state: &UpgradeState,
        supported_since: &mut Option<(ClusterVersion, Instant)>,
        now: Instant,
    ) -> Result<Option<ClusterVersion>, Wait> {
        let common = self.versions.highest_common_version(&state.members);
        let to = common.inspect_err(|_| *supported_since = None)?;
        if to <= self.versions.current() {
            *supported_since = None;
            return Ok(None);
        }
        if let Some(at) = self.hold.at.filter(|at| to > *at) {
            return Err(Wait::Held { at, to });
        }
        if self.hold.waits_for_agents {
            agents::check(&self.backend.reads, &state.nodes, to)
                .inspect_err(|_| *supported_since = None)?;
        }
        let since = match supported_since {
            Some((version, since)) if *version == to => *since,
            _ => supported_since.insert((to, now)).1,
        };
        let left = self.hold.delay.saturating_sub(now.duration_since(since));
        if left.is_zero() {
            let gate = self.versions.backup_gate();
            if !state.is_empty && !gate.is_open(self.versions.current()) {
                return Err(Wait::Backup { to });
            }
            return Ok(Some(to));
        }
        // Round up, so that the message never reads "in 0 s" while there is still time left.
        let mut seconds = left.as_secs() + 1;
        if seconds > 60 {
            // Round down to whole minutes. The message is logged whenever it changes, so it should
            // not change every second.
            seconds -= seconds % 60;
        }
        Err(Wait::HoldOff { to, seconds })
    }

    async fn raise(&self, proposal: Proposal) -> Result<Revision, Failure> {
        let answer = self.backend.admission.propose(proposal).await?;
        answer.result?;
        info!(revision = %answer.revision, "raised the cluster version; servers of older releases can no longer join");
        Ok(answer.revision)
    }

    /// A test hook, which only acts in builds that simulate the next release.
    ///
    /// Such a build keeps proposing a command that needs the next cluster version. Tests use this
    /// to check that the command cannot reach the log before the version is raised.
    async fn rehearse(&self) {
        if !has(Planted::NextVersion) || !self.backend.reads.role().leads() {
            return;
        }
        let rehearse = Command::Rehearse(berth_domain::command::Rehearse);
        let proposal = server_proposal("", rehearse);
        match self
            .backend
            .admission
            .propose(proposal)
            .await
            .map(|answer| answer.result)
        {
            Ok(Ok(_)) => info!("rehearsed"),
            Ok(Err(reason)) => {
                info!(%reason, "this test build of berthd simulates an upgrade, and its no-op test write was rejected; no action is needed");
            }
            Err(reason) => {
                info!(%reason, "this test build of berthd simulates an upgrade, and its no-op test write failed; no action is needed");
            }
        }
    }
}

/// Raises the cluster version at an administrator's request, without a waiting period. Fails unless
/// every member supports that version, and the leader has a backup at the current one.
pub async fn raise_now(
    backend: &Backend,
    proposal: Proposal,
    to: ClusterVersion,
) -> Result<Revision, Failure> {
    let versions = backend.reads.versions();
    let _joining = versions.lock_membership().await;
    let state = backend.reads.read_stale(read_upgrade_state).await?;
    if state.leads && to > versions.current() {
        let common = versions.highest_common_version(&state.members);
        let cannot = match common {
            Ok(common) if to <= common => None,
            Ok(common) if to > supported_versions().highest => Some(format!(
                "this berthd supports cluster versions {}, and the highest that all members support is {common}",
                supported_versions()
            )),
            Ok(common) => Some(format!(
                "the highest version that all members support is {common}"
            )),
            Err(wait) => Some(wait.to_string()),
        };
        if let Some(why) = cannot {
            let reason = format!("not every member supports cluster version {to}: {why}");
            let field = "to";
            return Err(Failure::Refused(Refusal::Invalid { field, reason }));
        }
        let gate = versions.backup_gate();
        if !state.is_empty && !gate.try_open(versions.current(), BACKUP_WAIT).await {
            let reason = format!("{}; then try again", Wait::Backup { to });
            let field = "to";
            return Err(Failure::Refused(Refusal::Invalid { field, reason }));
        }
    }
    let answer = backend.admission.propose(proposal).await?;
    answer.result?;
    Ok(answer.revision)
}

fn read_upgrade_state(ledger: &Ledger, status: &Status) -> UpgradeState {
    let taking = &status.membership;
    let lists = [
        &taking.voters,
        &taking.learners,
        &taking.voters_outgoing,
        &taking.learners_next,
    ];
    let seen = |id: &u64| MemberView {
        id: MemberId(*id),
        is_me: *id == status.member,
        is_active: status
            .members
            .iter()
            .any(|member| member.member == *id && member.recent_active),
    };
    UpgradeState {
        leads: status.role.leads() && status.role.ready,
        is_empty: ledger.vswitches().next().is_none(),
        members: lists.into_iter().flatten().map(seen).collect(),
        nodes: if ledger.version() < supported_versions().highest {
            agents::nodes(ledger)
        } else {
            BTreeSet::new()
        },
    }
}
