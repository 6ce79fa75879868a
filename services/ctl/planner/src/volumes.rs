//! Manages the servers' PVCs and volumes. A PVC is deleted only if its labels show that it is
//! Berth's, and only after Kubernetes reports that its volume will be retained.

use berth_conventions::installation::OWNED_LABEL;

use crate::cluster::{Claim, Cluster, SURVIVOR_CLAIM, Volume, ordinal};
use crate::step::{AGAIN, Change, Planned, Step, change, refuse, take};

/// Refuses if a server would mount a PVC that berthctl may not delete. That server would start on
/// its old data, or on those of another program.
pub fn check_replaceable(cluster: &Cluster) -> Planned<()> {
    let is_mounted = |claim: &Claim| ordinal(&claim.name).is_some_and(|at| at < cluster.replicas());
    let mut claims = cluster.claims.iter();
    match claims.find(|claim| is_mounted(claim) && !claim.is_labelled) {
        Some(claim) => refuse_unlabelled(cluster, claim),
        None => Ok(()),
    }
}

fn refuse_unlabelled<T>(cluster: &Cluster, claim: &Claim) -> Planned<T> {
    let Claim { name, .. } = claim;
    refuse(
        format!(
            "the PersistentVolumeClaim {name} is in the way, but no label shows that Berth has created it"
        ),
        format!(
            "if it is Berth's, run `kubectl --namespace {} label --overwrite persistentvolumeclaim {name} \
             {OWNED_LABEL}=true`; {AGAIN}",
            cluster.namespace
        ),
    )
}

/// Deletes the PVCs of the stopped servers, but keeps their volumes.
pub fn set_aside(cluster: &Cluster, notes: &mut Vec<String>) -> Planned<()> {
    check_replaceable(cluster)?;
    let is_a_servers = |claim: &&Claim| claim.is_labelled && ordinal(&claim.name).is_some();
    let Some(claim) = cluster.claims.iter().find(is_a_servers) else {
        return Ok(());
    };
    if let Some(volume) = volume_of(cluster, claim) {
        notes.push(format!(
            "keeping the PersistentVolume {}, and deleting its PersistentVolumeClaim {}",
            volume.name, claim.name
        ));
    }
    delete(cluster, claim)
}

/// Keeps the volume of a server's PVC that somebody has deleted. Such a PVC lasts only as long as
/// the server's pod, so stopping the server could otherwise destroy the last surviving data.
pub fn rescue(cluster: &Cluster, claim: &Claim) -> Planned<()> {
    let is_a_servers = claim.is_labelled && ordinal(&claim.name).is_some();
    // berthctl deletes PVCs itself only after it has stopped the servers.
    let is_at_risk = is_a_servers && claim.is_deleting && !cluster.is_stopped();
    match volume_of(cluster, claim) {
        Some(volume) if is_at_risk && !(volume.is_rescued && volume.is_retained) => {
            change(Change::Rescue(volume.name.clone()))
        }
        _ => Ok(()),
    }
}

fn volume_of<'a>(cluster: &'a Cluster, claim: &Claim) -> Option<&'a Volume> {
    cluster.volume(claim.volume.as_ref()?)
}

/// Returns the next step towards deleting the PVC. The PVC must be labelled, or already be going
/// away.
fn delete<T>(cluster: &Cluster, claim: &Claim) -> Planned<T> {
    if let Some(volume) = volume_of(cluster, claim).filter(|volume| !volume.is_retained) {
        return change(Change::Retain(volume.name.clone()));
    }
    if !claim.is_deleting {
        return change(Change::DeleteClaim(claim.name.clone()));
    }
    // Even a finished pod keeps its PVCs from being deleted.
    remove_helpers(cluster)?;
    take(Step::Wait(format!(
        "a pod still uses the PersistentVolumeClaim {}",
        claim.name
    )))
}

/// Deletes the helper pods that an interrupted run has left, and waits until they are gone.
pub fn remove_helpers(cluster: &Cluster) -> Planned<()> {
    if cluster.helpers.iter().any(|pod| !pod.is_deleting) {
        return change(Change::DeleteHelpers);
    }
    match cluster.helpers.first() {
        Some(pod) => take(Step::Wait(format!(
            "the pod {} has not terminated",
            pod.name
        ))),
        None => Ok(()),
    }
}

/// Returns the name of a PVC through which a pod can mount the volume. Creates the temporary PVC if
/// the volume has no other.
pub fn claim_for(cluster: &Cluster, name: &str) -> Planned<String> {
    let Some(volume) = cluster.volume(name) else {
        return refuse(
            format!(
                "the PersistentVolume {name}, which held the surviving server's data, was deleted"
            ),
            "restore a backup with `kubectl berth restore`",
        );
    };
    let reference = &volume.claim;
    let is_local = reference.namespace == cluster.namespace;
    if volume.is_bound && !is_local {
        return refuse(
            format!(
                "the PersistentVolume {name} is in use by the PersistentVolumeClaim {} in the namespace {}",
                reference.name, reference.namespace
            ),
            "copy the backup from there to this installation's backup location, and name it with --backup",
        );
    }
    let can_bind = |claim: &&Claim| {
        let has_uid = reference.uid.as_ref().is_none_or(|uid| *uid == claim.uid);
        is_local && has_uid && claim.volume.as_deref() == Some(name)
    };
    if let Some(claim) = cluster.claim(&reference.name).filter(can_bind) {
        if !claim.is_deleting {
            return Ok(claim.name.clone());
        }
        rescue(cluster, claim)?;
        let mut running = cluster.pods.iter().filter(|pod| !pod.is_deleting);
        return match running.find(|pod| Some(pod.name.as_str()) == volume.server()) {
            Some(pod) if volume.is_retained => refuse(
                format!(
                    "cannot read the PersistentVolume {name}, because its PersistentVolumeClaim {} is being deleted, and the pod {} still uses it",
                    claim.name, pod.name
                ),
                format!(
                    "run `kubectl --namespace {} delete pod {}`, which keeps the volume; {AGAIN}",
                    cluster.namespace, pod.name
                ),
            ),
            _ => delete(cluster, claim),
        };
    }
    if let Some(claim) = cluster.claim(SURVIVOR_CLAIM) {
        if !claim.is_labelled {
            return refuse_unlabelled(cluster, claim);
        }
        return delete(cluster, claim);
    }
    if !volume.is_retained {
        return change(Change::Retain(name.to_owned()));
    }
    if !is_local || reference.name != SURVIVOR_CLAIM || reference.uid.is_some() {
        return change(Change::Reserve(name.to_owned()));
    }
    change(Change::CreateSurvivorClaim(name.to_owned()))
}

/// Deletes the temporary PVC. Its volume is kept, like the other old volumes.
pub fn release_survivor(cluster: &Cluster, notes: &mut Vec<String>) -> Planned<()> {
    match cluster.claim(SURVIVOR_CLAIM) {
        Some(claim) if claim.is_labelled => delete(cluster, claim),
        Some(_) => {
            notes.push(format!(
                "keeping the PersistentVolumeClaim {SURVIVOR_CLAIM}, because no label shows that Berth has created it; \
                 if an earlier release of berthctl did, you can delete it"
            ));
            Ok(())
        }
        None => Ok(()),
    }
}
