//! Describes the model as berthctl would read it from Kubernetes.

use berth_disks::Lineage;
use berth_operator_planner::{self as operator, SERVERS};
use berthctl_planner::{
    BackupStore, Backups, Claim, ClaimRef, Cluster, Lock, Node, Pod, SURVIVOR_CLAIM, Volume,
};

use crate::planted::Planted;
use crate::world::{self, CLAIMS, RELEASE, Storage, World};

pub fn cluster(world: &World, planted: Option<Planted>) -> Cluster {
    let berth = &world.etcd.berth;
    let nodes = world.etcd.nodes.iter().map(|(name, node)| Node {
        name: name.clone(),
        hostname: name.clone(),
        is_reachable: !node.is_silent,
        is_cordoned: node.is_cordoned,
    });
    let pods = SERVERS.into_iter().zip(&berth.pods);
    let named = CLAIMS.into_iter().zip(&berth.claims);
    let named = named.chain([(SURVIVOR_CLAIM, &berth.survivor_claim)]);
    let claims =
        Vec::from_iter(named.filter_map(|(name, found)| Some(claim(name, found.as_ref()?))));
    let volumes = world.etcd.volumes.iter();
    let copy = berth.copy.as_ref().map(|copy| Lineage {
        summary: copy.summary.clone(),
        former_ids: Vec::new(),
    });
    let mut cluster = Cluster {
        now_s: world.wall_ms() / 1_000,
        namespace: RELEASE.namespace.to_owned(),
        size: berth.size as u64,
        record: berth.progress.clone(),
        lock: match berth.lock {
            operator::Lock::Free => Lock::Free,
            operator::Lock::Operator(_) => Lock::Operator,
            operator::Lock::Person(_) => Lock::Berthctl,
        },
        nodes: nodes.collect(),
        pods: Vec::from_iter(pods.filter_map(|(name, found)| Some(pod(name, found.as_ref()?)))),
        helpers: vec![Pod::default(); berth.helpers.len()],
        volumes: Vec::from_iter(volumes.map(|(name, found)| volume(name, found, &claims))),
        claims,
        has_begun: berth.has_begun,
        backups: world.has_backups.then(|| Backups {
            location: "/backups".to_owned(),
            store: match world.storage {
                Storage::Folders => BackupStore::Nodes,
                Storage::Local | Storage::Network => BackupStore::Volumes,
            },
        }),
        has_copy: copy.is_some(),
        copy_folder: Some("/copy".to_owned()),
        lineage: berthctl_planner::lineage(copy, berth.record.cluster.clone()),
        folders: berth.folders.clone(),
        undecided: berth.undecided.iter().cloned().collect(),
    };
    if planted == Some(Planted::VolumesLookRetained) {
        for volume in &mut cluster.volumes {
            volume.is_retained = true;
        }
    }
    cluster
}

fn pod(name: &str, pod: &world::Pod) -> Pod {
    Pod {
        name: name.to_owned(),
        node: pod.node.clone(),
        is_deleting: pod.is_deleting,
        has_started: pod.is_running,
        is_ready: pod.is_ready,
        is_unschedulable: pod.node.is_none() && pod.reserved.is_none(),
        obstacle: String::new(),
    }
}

fn claim(name: &str, claim: &world::Claim) -> Claim {
    Claim {
        name: name.to_owned(),
        uid: claim.uid.clone(),
        volume: claim.volume.clone(),
        is_deleting: claim.is_deleting,
        is_labelled: true,
    }
}

fn volume(name: &String, volume: &world::Volume, claims: &[Claim]) -> Volume {
    let names_volume = |claim: &&Claim| claim.volume.as_ref() == Some(name);
    // The model does not remember which server a released volume belonged to.
    let claim_name = match claims.iter().find(names_volume) {
        _ if volume.is_reserved => SURVIVOR_CLAIM,
        Some(claim) => &claim.name,
        None => CLAIMS[0],
    };
    Volume {
        name: name.clone(),
        claim: ClaimRef {
            namespace: RELEASE.namespace.to_owned(),
            name: claim_name.to_owned(),
            uid: volume.claim_uid.clone(),
        },
        is_bound: volume.claim_uid.is_some() && !volume.is_released,
        is_retained: volume.is_retained,
        is_rescued: volume.is_rescued,
        hostname: volume.node.clone(),
    }
}
