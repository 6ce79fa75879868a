//! Kubernetes' copy of the claims and settings, which the servers' pods mount.

use base64::prelude::{BASE64_STANDARD, Engine};
use berth_conventions::rebuild::{COPY, CURRENT, PREVIOUS};
use berth_inventory::Lineage;
use berth_proto::v1::LedgerCopy;
use clap::ValueEnum;
use prost::Message;
use serde_json::{Value, json};

use super::servers::Servers;
use crate::error::Error;

/// The ways in which a restore can use the copy.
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

/// The installation that the copy belongs to.
pub fn lineage(servers: &Servers) -> Result<Option<Lineage>, Error> {
    let bytes = current(servers)?.and_then(|text| BASE64_STANDARD.decode(text.as_str()?).ok());
    let position = bytes.and_then(|bytes| LedgerCopy::decode(&bytes[..]).ok()?.position);
    Ok(position.map(Lineage::from))
}

/// The flag that makes `berthd` apply the copy. None if there is no copy, or the servers are of a release without one.
pub fn flag(servers: &Servers) -> Result<Option<String>, Error> {
    let Some(folder) = servers.variable("BERTH_COPY_DIR") else {
        return Ok(None);
    };
    Ok(current(servers)?.map(|_| format!("--copy={folder}")))
}

/// Makes the copy the previous one. The operator would never let an older ledger overwrite it.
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
