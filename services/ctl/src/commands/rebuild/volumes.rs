//! Manages the servers' PersistentVolumeClaims and PersistentVolumes. Before deleting a
//! PersistentVolumeClaim, we set its volume's reclaim policy to `Retain`, so that no data is lost.

use berth_conventions::output::note;
use serde_json::{Value, json};

use super::servers::Servers;
use super::{StepStatus, wait};
use crate::kubernetes::node::HOSTNAME_LABEL;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{items, name, text};

const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";
const CLAIM_PREFIX: &str = "data-";
const FIRST_CLAIM: &str = "data-berth-0";
/// The name of the temporary PersistentVolumeClaim that binds a surviving server's volume after its
/// original claim has been deleted.
const SURVIVOR_CLAIM: &str = "berth-survivor";

/// A PersistentVolume that belongs, or used to belong, to one of Berth's servers.
pub struct Volume {
    pub name: String,
    /// The name of the server that used the volume, such as "berth-1".
    pub server: String,
    /// The hostname label of the node that the volume is tied to, if any.
    pub hostname: Option<String>,
    pub is_in_use: bool,
}

pub fn all(servers: &Servers) -> Result<Vec<Volume>, Error> {
    let volume = |volume: &Value| {
        let claim = &volume["spec"]["claimRef"];
        let is_being_read = claim["name"] == SURVIVOR_CLAIM;
        let server =
            server_of(text(&claim["name"])).or(is_being_read.then_some("an earlier server"))?;
        let terms = items(&volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]);
        let host = terms
            .flat_map(|term| items(&term["matchExpressions"]))
            .find(|expression| expression["key"] == HOSTNAME_LABEL);
        Some(Volume {
            name: name(volume).into(),
            server: server.into(),
            hostname: host.map(|host| text(&host["values"][0]).into()),
            is_in_use: volume["status"]["phase"] == "Bound"
                && claim["namespace"] == *servers.namespace
                && !is_being_read,
        })
    };
    let mut all: Vec<Volume> = servers
        .list(&[VOLUMES])?
        .iter()
        .filter_map(volume)
        .collect();
    all.sort_by(|left, right| left.server.cmp(&right.server));
    Ok(all)
}

fn server_of(claim: &str) -> Option<&str> {
    let server = claim.strip_prefix(CLAIM_PREFIX)?;
    server
        .strip_prefix("berth-")?
        .parse::<u32>()
        .ok()
        .map(|_| server)
}

/// Deletes the PersistentVolumeClaims of the stopped servers, but keeps their volumes.
pub fn set_aside(servers: &Servers) -> Result<(), Error> {
    for claim in servers.list(&[CLAIMS])? {
        if server_of(name(&claim)).is_none() {
            continue;
        }
        let volume = text(&claim["spec"]["volumeName"]);
        if !volume.is_empty() && servers.get(VOLUMES, volume)?.is_some() {
            let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
            servers.patch(VOLUMES, volume, &retain)?;
            note(&format!(
                "keeping the PersistentVolume {volume}, and deleting its PersistentVolumeClaim {}",
                name(&claim)
            ));
        }
        delete(servers, name(&claim))?;
    }
    Ok(())
}

fn delete(servers: &Servers, claim: &str) -> Result<(), Error> {
    servers.run(&[
        "delete",
        CLAIMS,
        claim,
        "--ignore-not-found",
        "--wait=false",
    ])?;
    wait(servers.timeout, || {
        Ok(match servers.get(CLAIMS, claim)? {
            Some(_) => StepStatus::Waiting(format!(
                "a pod still uses the PersistentVolumeClaim {claim}"
            )),
            None => StepStatus::Done(()),
        })
    })
}

/// Creates the first server's PersistentVolumeClaim exactly as the StatefulSet would, and returns
/// its name.
pub fn create_first(servers: &Servers) -> Result<String, Error> {
    let spec = &servers.stateful_set["spec"];
    servers.kubectl.create(&json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": FIRST_CLAIM, "namespace": servers.namespace, "labels": spec["selector"]["matchLabels"]},
        "spec": spec["volumeClaimTemplates"][0]["spec"],
    }))?;
    Ok(FIRST_CLAIM.into())
}

/// Returns the name of a PersistentVolumeClaim through which a pod can mount `volume`. Creates one
/// if the volume has none.
pub fn claim_of(servers: &Servers, volume: &str) -> Result<String, Error> {
    let claims = servers.list(&[CLAIMS])?;
    if let Some(claim) = claims
        .iter()
        .find(|claim| claim["spec"]["volumeName"] == volume)
    {
        if claim["metadata"]["deletionTimestamp"].is_null() {
            return Ok(name(claim).into());
        }
        delete(servers, name(claim))?;
    }
    let found = servers.get(VOLUMES, volume)?.ok_or_else(|| {
        Error::with_remedy(
            format!(
                "the PersistentVolume {volume}, which held the surviving server's data, was deleted"
            ),
            "restore a backup with `kubectl berth restore`",
        )
    })?;
    release_survivor(servers)?;
    let reserved = json!({"name": SURVIVOR_CLAIM, "namespace": servers.namespace, "uid": null, "resourceVersion": null});
    servers.patch(VOLUMES, volume, &json!({"spec": {"claimRef": reserved}}))?;
    let spec = &found["spec"];
    servers.kubectl.create(&json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": SURVIVOR_CLAIM, "namespace": servers.namespace},
        "spec": {
            "volumeName": volume,
            "accessModes": spec["accessModes"],
            "storageClassName": text(&spec["storageClassName"]),
            "resources": {"requests": spec["capacity"]},
        },
    }))?;
    Ok(SURVIVOR_CLAIM.into())
}

/// Deletes the temporary PersistentVolumeClaim for the surviving server's data. The volume is kept,
/// like the other old volumes.
pub fn release_survivor(servers: &Servers) -> Result<(), Error> {
    delete(servers, SURVIVOR_CLAIM)
}

#[cfg(test)]
mod tests {
    use super::server_of;

    /// Promise: only the servers' own claims are ever deleted, not one that holds backups.
    #[test]
    fn only_the_servers_claims_count() {
        assert_eq!(server_of("data-berth-2"), Some("berth-2"));
        for other in [
            "data-berth-backups",
            "berth-0",
            "data-db-0",
            "berth-survivor",
        ] {
            assert_eq!(server_of(other), None, "{other}");
        }
    }
}
