//! Implements `berthctl claim prune`, which deletes the claims whose workload or namespace no
//! longer exists.

use std::collections::HashSet;

use berth_conventions::output::note;
use berth_proto::v1;
use clap::Args;

use super::list::all_pages;
use crate::commands::rebuild::ask;
use berthctl_common::error::Error;
use berthctl_common::options::change::{Change, reason};
use berthctl_common::output::Document;
use berthctl_common::output::view::List;
use berthctl_common::output::view::claim::Orphan;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl claim prune --dry-run
  berthctl claim prune --namespace preview-12 --yes

A workload that is restored later gets other addresses. Slots are deleted with their claim template. Claims stay if they wait for their
first pod, or if an object in Kubernetes declares them.";

/// Delete the claims whose workload or namespace is gone. Lists them and asks for confirmation
/// first
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Prune {
    /// Only this namespace
    #[arg(short, long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// Only show the claims
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// The reason for the change, up to 256 bytes; recorded in the history [default: "berthctl by"
    /// and your user name]
    #[arg(long, value_name = "TEXT", value_parser = reason)]
    reason: Option<String>,
}

impl Prune {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let namespace = self.namespace.unwrap_or_default();
        let mut found = orphans(session, namespace.clone()).await?;
        if self.dry_run || found.items.is_empty() {
            return Ok(Box::new(found));
        }
        if !self.yes {
            note(&found.text());
            if !ask("Delete these claims?")? {
                return Err(Error::with_remedy(
                    "nothing was changed",
                    "to delete these claims, run the command with --yes",
                ));
            }
            // Fetch the orphaned claims again, and keep only those that the user was shown. A
            // workload may have been re-created while the prompt was waiting.
            let shown: HashSet<_> = found.items.iter().map(|orphan| orphan.0.id).collect();
            found = orphans(session, namespace).await?;
            found.items.retain(|orphan| shown.contains(&orphan.0.id));
        }
        let change = Change {
            reason: self.reason,
            request_id: None,
        };
        let mut templates = HashSet::new();
        for Orphan(claim) in &found.items {
            let change = Some(change.to_wire());
            // A claim whose name contains '#' is one slot of a claim template. We delete such a
            // slot by deleting its template. A name with '@' is never treated as a slot, because
            // '@' introduces an interface name, which may contain '#' too.
            let slot = claim
                .name
                .split_once('#')
                .filter(|_| !claim.name.contains('@'));
            let deleted = match slot {
                Some((template, _)) if !templates.insert(template) => continue,
                Some((template, _)) => {
                    let request = v1::DeleteClaimTemplateRequest {
                        change,
                        name: template.into(),
                    };
                    session.client().delete_claim_template(request).await?
                }
                None => {
                    let request = v1::DeleteClaimRequest {
                        change,
                        name: claim.name.clone(),
                        ..Default::default()
                    };
                    session.client().delete_claim(request).await?
                }
            };
            found.revision = deleted.revision;
        }
        note("deleted these claims; their addresses are free after the cooling period");
        Ok(Box::new(found))
    }
}

pub(super) async fn orphans(session: &Session, namespace: String) -> Result<List<Orphan>, Error> {
    let request = v1::ListClaimsRequest {
        namespace,
        orphaned: true,
        ..Default::default()
    };
    let all = all_pages(session, request).await?;
    // These claims may be deleted, so require the server's reason for each.
    let orphaned = all
        .items
        .into_iter()
        .filter(|claim| !claim.orphaned_by.is_empty());
    Ok(List::new(orphaned.map(Orphan).collect(), all.revision))
}
