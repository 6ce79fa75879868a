//! Gives a restore or recovery access to the copy of the claims and settings that the operator
//! stores in Kubernetes. The servers' pods mount this copy.

use base64::prelude::{BASE64_STANDARD, Engine};
use berth_conventions::rebuild::{COPY, CURRENT, PREVIOUS};
use berth_disks::Lineage;
use berth_proto::v1::LedgerCopy;
use clap::ValueEnum;
use prost::Message;
use serde_json::{Value, json};

use super::servers::Servers;
use berthctl_common::error::Error;

/// The ways in which a restore can use the copy of the claims and settings that is stored in
/// Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CopyUse {
    /// Apply it on top of the backup, if it is newer
    Apply,
    /// Go back to the backup's claims and settings
    Ignore,
    /// Use no backup, and lose the history
    Only,
}

fn current(servers: &Servers) -> Result<Option<Value>, Error> {
    let map = servers.get("configmaps", COPY)?.unwrap_or_default();
    Ok(map["binaryData"].get(CURRENT).cloned())
}

/// Returns the identity of the Berth installation that the copy in Kubernetes belongs to, or `None`
/// if there is no readable copy.
pub fn lineage(servers: &Servers) -> Result<Option<Lineage>, Error> {
    let bytes = current(servers)?.and_then(|text| BASE64_STANDARD.decode(text.as_str()?).ok());
    let position = bytes.and_then(|bytes| LedgerCopy::decode(&bytes[..]).ok()?.position);
    Ok(position.map(Lineage::from))
}

/// Returns the `--copy` flag that makes `berthd` apply the copy in Kubernetes. Returns `None` if
/// there is no copy, or the servers' release does not support one.
pub fn flag(servers: &Servers) -> Result<Option<String>, Error> {
    let Some(folder) = servers.variable("BERTH_COPY_DIR") else {
        return Ok(None);
    };
    Ok(current(servers)?.map(|_| format!("--copy={folder}")))
}

/// Moves the current copy to the ConfigMap's "previous" key. Otherwise the operator would refuse to
/// overwrite it with data from the restored ledger, which is older.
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
