//! The leader raises the cluster version once every member has supported a higher one for a while. Until then every member can go
//! back to the older program.

mod agents;

use crate::backend::Backend;
use berth_domain::Ledger;
use berth_domain::command::{Command, Proposal};
use berth_domain::id::{MemberId, NodeName, Revision};
use berth_domain::outcome::Refusal;
use berth_domain::planted::{Planted, has};
use berth_domain::version::{ClusterVersion, applies};
use berth_raft::status::Status;
use berthd_replica::failure::Failure;
use berthd_replica::ticker;
use berthd_replica::versions::{Hold, Seen, Versions, Wait, raise, server_proposal};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// How often the leader looks; a look is one short closure on the raft thread.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Runs in every process, and acts only on the leader.
#[derive(Debug)]
pub struct Raiser {
    backend: Backend,
    versions: Versions,
    hold: Hold,
}

/// What the leader sees at one moment.
struct Look {
    leads: bool,
    members: Vec<Seen>,
    /// The nodes that have had an agent; empty if there is no version to rise to.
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

    /// Until the process ends.
    pub async fn supervise(&self) {
        let mut look = ticker::every(LOOK_EVERY);
        let mut able = None;
        loop {
            look.tick().await;
            let waits_for = self.once(&mut able).await;
            self.versions.wait_for(waits_for);
            self.rehearse().await;
        }
    }

    /// One look; what there is to wait for.
    async fn once(&self, able: &mut Option<(ClusterVersion, Instant)>) -> String {
        let _joining = self.versions.joining().await;
        let Ok(look) = self.backend.reads.read_stale(see).await else {
            return self.versions.waits_for();
        };
        if !look.leads {
            self.versions.forget_agents();
            *able = None;
            return String::new();
        }
        let to = match self.due(&look, able, Instant::now()) {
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

    /// The version to raise to now; none = there is no higher one.
    fn due(
        &self,
        look: &Look,
        able: &mut Option<(ClusterVersion, Instant)>,
        now: Instant,
    ) -> Result<Option<ClusterVersion>, Wait> {
        let common = self.versions.common(&look.members);
        let to = common.inspect_err(|_| *able = None)?;
        if to <= self.versions.current() {
            *able = None;
            return Ok(None);
        }
        if let Some(at) = self.hold.at.filter(|at| to > *at) {
            return Err(Wait::Held { at, to });
        }
        if self.hold.waits_for_agents {
            agents::check(&self.backend.reads, &look.nodes, to).inspect_err(|_| *able = None)?;
        }
        let since = match able {
            Some((version, since)) if *version == to => *since,
            _ => able.insert((to, now)).1,
        };
        let left = self.hold.off.saturating_sub(now.duration_since(since));
        if left.is_zero() {
            return Ok(Some(to));
        }
        // Rounded up: "in 0 s" would be wrong for a second.
        let mut seconds = left.as_secs() + 1;
        if seconds > 60 {
            // Each new sentence is logged.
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

    /// A program built to rehearse an upgrade tries its own command again and again, which must not reach the log early.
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

/// Raises the cluster version for an administrator, if every member supports it.
pub async fn raise_now(
    backend: &Backend,
    proposal: Proposal,
    to: ClusterVersion,
) -> Result<Revision, Failure> {
    let versions = backend.reads.versions();
    let _joining = versions.joining().await;
    let look = backend.reads.read_stale(see).await?;
    if look.leads && to > versions.current() {
        let common = versions.common(&look.members);
        let cannot = match common {
            Ok(common) if to <= common => None,
            Ok(common) if to > applies().highest => Some(format!(
                "this berthd supports cluster versions {}, and the highest that all members support is {common}",
                applies()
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
    }
    let answer = backend.admission.propose(proposal).await?;
    answer.result?;
    Ok(answer.revision)
}

fn see(ledger: &Ledger, status: &Status) -> Look {
    let taking = &status.membership;
    let lists = [
        &taking.voters,
        &taking.learners,
        &taking.voters_outgoing,
        &taking.learners_next,
    ];
    let seen = |id: &u64| Seen {
        id: MemberId(*id),
        is_me: *id == status.member,
        is_active: status
            .members
            .iter()
            .any(|member| member.member == *id && member.recent_active),
    };
    Look {
        leads: status.role.leads() && status.role.ready,
        members: lists.into_iter().flatten().map(seen).collect(),
        nodes: if ledger.version() < applies().highest {
            agents::nodes(ledger)
        } else {
            BTreeSet::new()
        },
    }
}
