//! Implements `berthctl cloud release`, which deletes all of Berth's ENIs before an uninstall.

use std::time::{Duration, Instant};

use berth_conventions::output::note;
use berth_proto::v1;
use clap::Args;
use serde::Serialize;

use crate::commands::rebuild::ask;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::{Document, table};
use berthctl_common::session::{PAGE_SIZE, Session};
use berthctl_common::variant;

const EXAMPLES: &str = "\
Examples:
  berthctl cloud release --dry-run
  berthctl cloud release --yes
  berthctl cloud release --undo

Drain the nodes first. Pools create no ENIs afterwards, even after a restart of the servers, until you run --undo. You can repeat
the command at any time.";
const UNDO: &str = "to start pods again, run `berthctl cloud release --undo`";
/// The interval between checks of whether the ENIs have been deleted.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Return all of Berth's ENIs to the cloud, before an uninstall. Shows its plan first
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Release {
    /// Only show the plan
    #[arg(long, conflicts_with = "undo")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Let pools create ENIs again
    #[arg(long)]
    undo: bool,
    /// How long to wait for the cloud to confirm that all ENIs are deleted; after that, the servers
    /// keep deleting in the background
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = berthctl_common::time::parse_distance)]
    wait: Duration,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Serialize)]
struct Plan {
    #[serde(flatten)]
    state: v1::ReleaseCloudResponse,
    enis: Vec<v1::Eni>,
    /// The IDs of ENIs that the cloud lists as belonging to this cluster, but that are missing from
    /// the ledger.
    orphans: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Done {
    released: bool,
    /// The IDs of ENIs that were not deleted, because they may belong to another cluster.
    unowned: Vec<String>,
}

async fn enis(session: &Session) -> Result<Vec<v1::Eni>, Error> {
    let request = v1::ListEnisRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    Ok(session.client().list_all(request).await?.items)
}

/// The kinds of differences between the cloud and the ledger that a release reports.
#[derive(Clone, Copy, PartialEq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum DifferenceKind {
    Orphan,
    Unowned,
}

fn enis_of_kind(cloud: &v1::CompareCloudResponse, kind: DifferenceKind) -> Vec<String> {
    cloud
        .differences
        .iter()
        .filter(|difference| variant(&difference.kind) == Some(kind))
        .map(|difference| difference.eni.clone())
        .collect()
}

// === impl Release ===

impl Release {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if self.undo {
            let released = self.call(session, false).await?.released;
            return Ok(Box::new(Done {
                released,
                unowned: Vec::new(),
            }));
        }
        let plan = Plan {
            state: self.call(session, true).await?,
            enis: enis(session).await?,
            orphans: enis_of_kind(
                &session.client().compare_cloud(Default::default()).await?,
                DifferenceKind::Orphan,
            ),
        };
        if self.dry_run || !plan.is_success() {
            return Ok(Box::new(plan));
        }
        note(&plan.text());
        if !self.yes && !ask("Delete these ENIs?")? {
            return Err(Error::with_remedy(
                "nothing was changed",
                "to carry out this plan, run the command with --yes",
            ));
        }
        let began = Instant::now();
        self.call(session, false).await?;
        Ok(Box::new(
            self.wait_until_deleted(session, began, plan.state.released)
                .await?,
        ))
    }

    async fn call(
        &self,
        session: &Session,
        dry_run: bool,
    ) -> Result<v1::ReleaseCloudResponse, Error> {
        let request = v1::ReleaseCloudRequest {
            change: Some(self.change.to_wire()),
            dry_run,
            undo: self.undo,
        };
        Ok(session.client().release_cloud(request).await?)
    }

    async fn wait_until_deleted(
        &self,
        session: &Session,
        began: Instant,
        is_repeat: bool,
    ) -> Result<Done, Error> {
        let mut shown = 0;
        loop {
            let cloud = session.client().compare_cloud(Default::default()).await?;
            let is_fresh = cloud.looked
                && (is_repeat || u128::from(cloud.age_ms) <= began.elapsed().as_millis());
            let left = enis(session).await?.len().max(cloud.enis as usize);
            if left == 0 && is_fresh {
                return Ok(Done {
                    released: true,
                    unowned: enis_of_kind(&cloud, DifferenceKind::Unowned),
                });
            }
            if began.elapsed() >= self.wait {
                note(&cloud.text());
                let next = format!(
                    "the servers keep trying. `berthctl cloud status` shows what the cloud refuses; for a node whose agent is gone, run \
                     `berthctl node remove NODE --confirmed-dead`. Then repeat this command, or, {UNDO}"
                );
                return Err(Error::with_remedy(
                    format!("the cloud has not confirmed the release, and {left} ENI(s) are left"),
                    next,
                ));
            }
            if std::mem::replace(&mut shown, left) != left {
                note(&format!("waiting for {left} ENI(s)"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Document for Plan {
    fn text(&self) -> String {
        let count = self.enis.len() + self.orphans.len();
        let mut parts = vec![format!(
            "Plan: delete {count} ENI(s), and keep all pools from creating new ones."
        )];
        let row = |eni: &v1::Eni| {
            vec![
                eni.id.clone(),
                eni.node.clone(),
                eni.kind.clone(),
                eni.state.clone(),
                eni.addresses.len().to_string(),
            ]
        };
        if !self.enis.is_empty() {
            parts.push(table::columns(
                &["ENI", "NODE", "KIND", "STATE", "ADDRESSES"],
                self.enis.iter().map(row),
            ));
        }
        let lists = [
            (
                "These ENIs are this cluster's too, but not in its ledger:",
                &self.orphans,
            ),
            (
                "These claims stay, but others in the VPC can take their addresses:",
                &self.state.claims,
            ),
            (
                "Nothing was changed, because these pods use ENIs. Drain their nodes, and delete DaemonSets that use the pod network:",
                &self.state.pods,
            ),
        ];
        for (title, names) in lists.into_iter().filter(|(_, names)| !names.is_empty()) {
            parts.push(format!("{title}\n  {}", names.join("\n  ")));
        }
        parts.join("\n\n")
    }

    fn is_success(&self) -> bool {
        self.state.pods.is_empty()
    }
}

impl Document for Done {
    fn text(&self) -> String {
        if self.released {
            format!(
                "the cloud shows no ENI of this cluster, and pools create none; uninstall Berth now, or, {UNDO}"
            )
        } else {
            "pools create ENIs again".to_owned()
        }
    }

    fn left_out(&self) -> Vec<String> {
        let stays = |eni| {
            format!(
                "{eni} stays, because it may be another cluster's; see `berthctl check --cloud`"
            )
        };
        self.unowned.iter().map(stays).collect()
    }
}
