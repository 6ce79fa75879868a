//! The operator keeps a copy of Berth's claims and settings in Kubernetes, and the servers' pods
//! mount it. This module lets a restore or recovery use that copy.

use base64::prelude::{BASE64_STANDARD, Engine};
use berth_conventions::rebuild::{COPY, CURRENT, PREVIOUS};
use berth_disks::Lineage;
use berth_disks::published::{MEMBERS, RECORD, recorded_cluster};
use berth_proto::v1::LedgerCopy;
use clap::ValueEnum;
use prost::Message;
use serde_json::{Value, json};

use super::servers::Servers;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::text;

/// The ways in which a restore can use the copy of the claims and settings that is stored in
/// Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CopyUse {
    /// Apply the copy on top of the backup, if the copy is newer
    Apply,
    /// Ignore the copy, and go back to the backup's claims and settings
    Ignore,
    /// Restore from the copy alone, without a backup; the history is lost
    Only,
}

fn current(servers: &Servers) -> Result<Option<Value>, Error> {
    let map = servers.get("configmaps", COPY)?.unwrap_or_default();
    Ok(map["binaryData"].get(CURRENT).cloned())
}

/// Returns the IDs that identify this Berth installation and its current cluster of servers. A
/// rebuild replaces the cluster, so an installation can have had several.
///
/// The operator stores the IDs in two places in Kubernetes. One is its backup of the claims and
/// settings, and the other is the ConfigMap that lists the servers. Returns `None` if neither place
/// has the IDs.
pub fn lineage(servers: &Servers) -> Result<Option<Lineage>, Error> {
    let bytes = current(servers)?.and_then(|text| BASE64_STANDARD.decode(text.as_str()?).ok());
    let position = bytes.and_then(|bytes| LedgerCopy::decode(&bytes[..]).ok()?.position);
    let copy = position.map(Lineage::from);
    let members = servers.get("configmaps", MEMBERS)?.unwrap_or_default();
    let Some(summary) = recorded_cluster(text(&members["data"][RECORD])) else {
        return Ok(copy);
    };
    let related = copy.filter(|own| own.summary.is_related_to(&summary));
    Ok(Some(match related {
        Some(copy) if !summary.supersedes(&copy.summary) => copy,
        _ => Lineage {
            summary,
            former_ids: Vec::from_iter(related.map(|own| own.summary.cluster_id)),
        },
    }))
}

/// Returns the `--copy` flag, which makes `berthd` apply the operator's copy of the claims and
/// settings. Returns `None` if Kubernetes has no copy, or if the servers' release does not support
/// one.
pub fn flag(servers: &Servers) -> Result<Option<String>, Error> {
    let Some(folder) = servers.variable("BERTH_COPY_DIR") else {
        return Ok(None);
    };
    Ok(current(servers)?.map(|_| format!("--copy={folder}")))
}

/// Moves the operator's copy of the claims and settings to the ConfigMap's "previous" key.
///
/// The restored ledger is older than that copy, and the operator never overwrites a copy with older
/// data. Moving the copy away lets the operator write a new one.
pub fn set_aside(servers: &Servers) -> Result<(), Error> {
    let Some(copy) = current(servers)? else {
        return Ok(());
    };
    servers.patch(
        "configmaps",
        COPY,
        &json!({"binaryData": {CURRENT: null, PREVIOUS: copy}}),
    )
}
