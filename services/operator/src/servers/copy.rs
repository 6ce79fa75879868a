//! Stores a copy of the ledger's claims and settings in Kubernetes, from which the cluster can be
//! rebuilt. The leading server produces the copy, and this module only stores it. If the
//! servers have lost data, they get the copy back first (see [`super::offer`]).
//!
//! A copy is split across several Secrets. There are three sets of such Secrets, called slots, and
//! the ConfigMap `berth-copy` says which slots are in use. A new copy is written to an unused slot,
//! and takes effect when the ConfigMap is updated.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_conventions::reason::Reason;
use berth_conventions::rebuild::{COPY, CURRENT, PREVIOUS};
use berth_proto::v1::{CopiedNode, CopyLedgerRequest, LedgerCopy};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt;
use prost::Message;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::apis::{Apis, save, value};
use super::offer;
use crate::chain;
use crate::failure::{Failure, with_timeout};
use crate::runner::{Runner, TaskError, is_outage};

/// The slots that can hold a copy: one for the current copy, one for the previous copy, and one for
/// the copy being written.
const SLOTS: [&str; 3] = ["a", "b", "c"];
/// The most data that Kubernetes allows in one Secret.
const SECRET_BYTES_MAX: usize = 1 << 20;
/// How often the leader is asked whether the claims or settings have changed.
pub const ASK_EVERY: Duration = Duration::from_secs(2);
/// The longest wait for each message while the leading server streams the copy to the operator.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// How often the stored Secrets are compared with the ledger, even if the ledger has not changed.
/// Any Secret that differs is rewritten, so a deleted Secret is restored.
const VERIFY_EVERY: Duration = Duration::from_secs(300);
/// How long updates may fail before the stored copy is treated as out of date.
const STALE_AFTER: Duration = Duration::from_secs(30);
/// The key in the ConfigMap `berth-copy` that explains why the stored copy is out of date.
const PROBLEM: &str = "problem";
/// The key under which the nodes' last known addresses are stored. It is in the first Secret of the
/// copy.
const NODES: &str = "nodes";
/// The key under which each Secret stores its part of the copy.
const PART: &str = "part";
const IS_FOREIGN: &str = "Kubernetes' copy of the claims and settings belongs to another installation, or to a cluster that has \
    replaced these servers, so the operator neither updates that copy nor rebuilds from it. To go back to that ledger, run `kubectl berth \
    restore --force --copy only`; to keep this one, delete the ConfigMap berth-copy";
const IS_CUT_OFF: &str = "the operator could not reach the servers while they had a leader; open TCP 7400 from its node to theirs";
const IS_TOO_LARGE: &str = "the claims and settings no longer fit into Kubernetes' copy, so the operator cannot rebuild the cluster by \
    itself. Delete unused claims, or set the Helm value backup.s3.url";

type Part = BTreeMap<String, ByteString>;

/// The ConfigMap `berth-copy`, which describes the current and previous copies of the ledger and
/// names their slots.
pub struct Manifest(ConfigMap);

impl Manifest {
    pub async fn read(apis: &Apis) -> Result<Self, Failure> {
        if !apis.keeps_copy {
            return Ok(Self(ConfigMap::default()));
        }
        apis.map(COPY).await.map(Self)
    }

    pub fn copy(&self, key: &str) -> Option<LedgerCopy> {
        LedgerCopy::decode(&self.0.binary_data.as_ref()?.get(key)?.0[..]).ok()
    }

    /// Returns the reason why the stored copy is out of date, or an empty string if it is current.
    pub fn problem(&self) -> &str {
        value(&self.0, PROBLEM)
    }

    fn set_problem(&mut self, problem: &str) {
        self.0
            .data
            .get_or_insert_default()
            .insert(PROBLEM.to_owned(), problem.to_owned());
    }

    fn free_slot(&self) -> &'static str {
        let used = Vec::from_iter(
            [CURRENT, PREVIOUS]
                .into_iter()
                .filter_map(|key| Some(self.copy(key)?.slot)),
        );
        SLOTS
            .into_iter()
            .find(|slot| !used.iter().any(|used| used == slot))
            .unwrap_or_default()
    }

    /// Makes `copy` the current copy. If a disaster recovery has happened since the old copy was
    /// made, the old copy is kept as the previous one.
    fn replace(&mut self, copy: &LedgerCopy) {
        let position = copy.position.clone().unwrap_or_default();
        let former = self.copy(CURRENT).filter(|old| {
            old.position
                .iter()
                .any(|old| old.recovered_revision != position.recovered_revision)
        });
        let copies = self.0.binary_data.get_or_insert_default();
        copies.extend(former.map(|old| (PREVIOUS.to_owned(), ByteString(old.encode_to_vec()))));
        copies.insert(CURRENT.to_owned(), ByteString(copy.encode_to_vec()));
        let summary = format!(
            "{} claims of cluster {} at revision {}",
            copy.claims, position.cluster_id, position.revision
        );
        self.0.data = Some([("summary".to_owned(), summary)].into());
    }
}

/// The state of the task that keeps the copy of the ledger in Kubernetes current.
struct CopyUpdater<'a> {
    apis: &'a Apis,
    berth: &'a Client,
    /// The last ledger revision at which the stored copy was known to be current.
    checked_revision: u64,
    /// The resource version of the ConfigMap `berth-copy` when `checked_revision` was set.
    version: Option<String>,
    verified_at: Instant,
    /// The time since which every attempt to store a new copy has failed.
    unstored_since: Option<Instant>,
}

pub async fn keep(
    apis: &Apis,
    berth: &Client,
    runner: &Runner,
    is_cut_off: watch::Receiver<bool>,
) -> Infallible {
    let mut keeper = CopyUpdater {
        apis,
        berth,
        checked_revision: 0,
        version: None,
        verified_at: Instant::now(),
        unstored_since: None,
    };
    let mut worked_at = Instant::now();
    let task = runner
        .task("copy the claims and settings to Kubernetes")
        .at_most_every(ASK_EVERY)
        .every(ASK_EVERY);
    task.run(async || {
        match keeper.reconcile().await {
            Ok(problem) => {
                worked_at = Instant::now();
                runner.set_finding(Reason::LedgerCopyStale, COPY, (problem == IS_FOREIGN).then(|| problem.clone()));
                runner.set_finding(Reason::LedgerCopyTooLarge, COPY, (problem == IS_TOO_LARGE).then_some(problem));
                Ok(())
            }
            Err(error) => {
                let is_cut_off = *is_cut_off.borrow();
                if is_cut_off {
                    mark_stale(apis).await?;
                }
                // The ledger cannot change without a leader, so an outage does not make the copy
                // stale.
                if is_outage(&*error) {
                    worked_at = Instant::now();
                } else if worked_at.elapsed() > STALE_AFTER {
                    let message = format!("Kubernetes' copy of the claims and settings is not being updated: {}; remove the cause", chain(&*error));
                    runner.set_finding(Reason::LedgerCopyStale, COPY, Some(message));
                }
                Err(error)
            }
        }
    })
    .await
}

/// Marks the stored copy as out of date, so that no operator rebuilds the cluster from it. Storing
/// the next copy clears the mark.
async fn mark_stale(apis: &Apis) -> Result<(), Failure> {
    let mut manifest = Manifest::read(apis).await?;
    if manifest.problem().is_empty() {
        manifest.set_problem(IS_CUT_OFF);
        save(&apis.maps, COPY, manifest.0).await?;
    }
    Ok(())
}

impl CopyUpdater<'_> {
    /// Fetches a new copy from the leader if the ledger has changed, and stores it. Returns the
    /// reason why the stored copy is out of date, or an empty string.
    async fn reconcile(&mut self) -> Result<String, TaskError> {
        let mut manifest = Manifest::read(self.apis).await?;
        if manifest.0.resource_version() != self.version
            || self.verified_at.elapsed() > VERIFY_EVERY
        {
            self.checked_revision = 0;
            self.verified_at = Instant::now();
        }
        let request = CopyLedgerRequest {
            stored: manifest.copy(CURRENT),
            checked_revision: self.checked_revision,
            cluster: self.apis.cluster.clone(),
            only_compare: false,
        };
        let mut stream = self.berth.copy_ledger(request).await?;
        let first = timeout(ANSWER_WITHIN, stream.message())
            .await??
            .ok_or("the leader sent no copy")?;
        let mut parts = Vec::new();
        while let Some(next) = timeout(ANSWER_WITHIN, stream.message()).await?? {
            let nodes = parts
                .is_empty()
                .then(|| (NODES.to_owned(), encode_nodes(&first.nodes)));
            parts.push(Part::from_iter(
                nodes
                    .into_iter()
                    .chain([(PART.to_owned(), ByteString(next.part.to_vec()))]),
            ));
        }
        let before = manifest.0.clone();
        let mut stored = Ok(());
        let is_too_large = parts
            .iter()
            .any(|part| part.values().map(|bytes| bytes.0.len()).sum::<usize>() > SECRET_BYTES_MAX);
        if first.is_wanted {
            stored = offer::send(self.apis, self.berth, first.is_behind).await;
        } else if first.is_behind || is_too_large {
            let problem = if is_too_large {
                IS_TOO_LARGE
            } else {
                IS_FOREIGN
            };
            manifest.set_problem(problem);
        } else if let Some(copy) = first.copy {
            stored = self.store(&mut manifest, copy, parts).await;
        }
        self.unstored_since = stored
            .is_err()
            .then(|| self.unstored_since.unwrap_or_else(Instant::now));
        // If storing has been failing for a while, record that in the ConfigMap. Otherwise another
        // operator would treat the old copy as current.
        if self
            .unstored_since
            .is_some_and(|since| since.elapsed() > STALE_AFTER)
        {
            manifest.set_problem("the operator cannot update the copy; see its log");
        }
        if manifest.0 != before {
            manifest.0 = save(&self.apis.maps, COPY, manifest.0).await?;
        }
        stored?;
        self.version = manifest.0.resource_version();
        self.checked_revision = if first.is_behind || first.is_wanted {
            0
        } else {
            first.revision
        };
        Ok(manifest.problem().to_owned())
    }

    /// Writes the parts of `copy` to Secrets, and records it in `manifest`. Secrets that already
    /// have the right data are skipped.
    async fn store(
        &self,
        manifest: &mut Manifest,
        mut copy: LedgerCopy,
        parts: Vec<Part>,
    ) -> Result<(), TaskError> {
        if parts.len() != copy.digests.len() {
            return Err("the leader sent only a part of the copy".into());
        }
        let same = manifest
            .copy(CURRENT)
            .filter(|old| old.digests == copy.digests && old.shared_with == copy.shared_with);
        copy.slot = manifest.free_slot().to_owned();
        let copy = same.unwrap_or(copy);
        let secrets = self.apis.namespaced::<Secret>();
        for (number, part) in parts.into_iter().enumerate() {
            let name = secret_name(&copy, number);
            let mut secret = with_timeout(secrets.get_opt(&name))
                .await?
                .unwrap_or_default();
            if secret.data.as_ref() != Some(&part) {
                secret.data = Some(part);
                secret
                    .labels_mut()
                    .insert("app.kubernetes.io/name".to_owned(), COPY.to_owned());
                save(&secrets, &name, secret).await?;
            }
        }
        manifest.replace(&copy);
        Ok(())
    }
}

fn secret_name(copy: &LedgerCopy, part: usize) -> String {
    format!("{COPY}-{}-{part}", copy.slot)
}

fn encode_nodes(nodes: &[CopiedNode]) -> ByteString {
    let by_name = BTreeMap::from_iter(nodes.iter().map(|node| (&node.name, &node.addresses)));
    ByteString(json!(by_name).to_string().into_bytes())
}

/// Reads one part of a stored copy. Returns `None` if its Secret is missing.
pub async fn part(
    apis: &Apis,
    copy: &LedgerCopy,
    number: usize,
) -> Result<Option<Vec<u8>>, Failure> {
    let name = secret_name(copy, number);
    let secret = with_timeout(apis.namespaced::<Secret>().get_opt(&name)).await?;
    Ok(secret.and_then(|own| Some(own.data?.remove(PART)?.0)))
}

/// Reads the last known addresses of the ledger's nodes from the stored copy, keyed by node name.
/// Returns `None` if the copy's first Secret is missing.
pub async fn nodes(
    apis: &Apis,
    copy: &LedgerCopy,
) -> Result<Option<BTreeMap<String, Vec<String>>>, TaskError> {
    let secret = with_timeout(apis.namespaced::<Secret>().get_opt(&secret_name(copy, 0))).await?;
    let bytes = secret.and_then(|own| own.data?.remove(NODES));
    Ok(bytes
        .map(|own| serde_json::from_slice(&own.0))
        .transpose()?)
}

#[cfg(test)]
mod tests {
    use berth_proto::v1::LedgerPosition;

    use super::*;

    /// Promise: no write touches the current copy, or the last one from before a rebuild.
    #[test]
    fn the_previous_copy_is_kept() {
        let mut manifest = Manifest(ConfigMap::default());
        let write = |recovered_revision| {
            let slot = manifest.free_slot();
            let position = Some(LedgerPosition {
                recovered_revision,
                ..LedgerPosition::default()
            });
            manifest.replace(&LedgerCopy {
                slot: slot.to_owned(),
                position,
                ..LedgerCopy::default()
            });
            slot
        };
        assert_eq!(
            [0, 0, 0, 7, 7, 7, 7].map(write),
            ["a", "b", "a", "b", "c", "b", "c"]
        );
    }
}
