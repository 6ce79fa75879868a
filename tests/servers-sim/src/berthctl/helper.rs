//! Models berthctl's helper pods, and the offline `berthd` commands that they run.
//!
//! The model keeps no separate backups. Instead, each folder or volume whose cluster has had a
//! leader counts as having one intact backup of its data.

use berthctl_planner::{Answer, FIRST_CLAIM, Job, Origin, Place, Refusal, SURVIVOR_CLAIM, Task};
use serde_json::{Value, json};

use super::{STEP_TIMEOUT_S, UNUSABLE_NODE};
use crate::berthd;
use crate::clock::Run;
use crate::world::{CLAIMS, Data, Storage, World};

/// How long a helper pod takes to start and to finish.
const RUN_S: u64 = 4;

/// Creates the helper pod, and waits for its result. The caller deletes the pod. The outer error is
/// a broken promise.
pub fn run(
    run: &mut Run,
    task: &Task,
    claim: Option<&String>,
    is_unrestricted: bool,
) -> Result<Result<Answer, Refusal>, String> {
    let is_write = matches!(task.job, Job::Write { .. });
    let new_claim = is_write.then(|| FIRST_CLAIM.to_owned());
    let claims = Vec::from_iter(claim.cloned().into_iter().chain(new_claim));
    run.world.etcd.berth.helpers.push(claims);
    for _ in 0..STEP_TIMEOUT_S {
        if let Some(node) = schedule(&mut run.world, task, claim, is_unrestricted) {
            run.wait(RUN_S, |_| false)?;
            return Ok(Ok(match execute(&mut run.world, task, &node) {
                Ok(output) => Answer::Printed(output),
                Err(reason) => Answer::Failed(reason.to_owned()),
            }));
        }
        run.tick()?;
    }
    let node = task.place.hostname().or_else(|| match &task.place {
        Place::Volume { name, .. } => run.world.etcd.volumes.get(name)?.node.as_ref(),
        _ => None,
    });
    let awaited = match (&task.job, node) {
        (Job::Plan(_), Some(node)) => format!("{UNUSABLE_NODE}{node}"),
        _ => "the helper pod cannot start".to_owned(),
    };
    Ok(Err(Refusal::timed_out("5m", &awaited)))
}

/// Returns the node on which the pod starts, or `None` while it must wait.
fn schedule(
    world: &mut World,
    task: &Task,
    claim: Option<&String>,
    is_unrestricted: bool,
) -> Option<String> {
    let berth = &world.etcd.berth;
    let mut required = Vec::from_iter(task.place.hostname());
    if let Some(name) = claim {
        let claim = match CLAIMS.iter().position(|claim| claim == name) {
            Some(at) => berth.claims[at].as_ref(),
            None => berth
                .survivor_claim
                .as_ref()
                .filter(|_| name == SURVIVOR_CLAIM),
        };
        let claim = claim.filter(|claim| !claim.is_deleting)?;
        let volume = world.etcd.volumes.get(claim.volume.as_ref()?)?;
        if volume.claim_uid.as_ref() != Some(&claim.uid) {
            return None;
        }
        required.extend(&volume.node);
    }
    let is_write = matches!(task.job, Job::Write { .. });
    let new_volume = world.bound_volume(0).filter(|_| is_write);
    required.extend(new_volume.and_then(|(_, volume)| volume.node.as_ref()));
    let fits = |name: &&String| {
        let is_required = required.iter().all(|node| node == name);
        let is_allowed = is_unrestricted || world.is_schedulable(name, &berth.template);
        is_required && is_allowed && world.is_up(name)
    };
    let node = world.etcd.nodes.keys().find(fits)?.clone();
    if is_write && new_volume.is_none() {
        world.etcd.berth.claims[0].as_mut()?.selected_node = Some(node);
        return None;
    }
    (!berth.template.has_broken_image).then_some(node)
}

/// Does what `berthd` does on the node, and returns its output or its error.
fn execute(world: &mut World, task: &Task, node: &str) -> Result<Value, &'static str> {
    match &task.job {
        Job::Inspect => {
            let summary = &open(world, &task.place, node)?.summary;
            let missing = Vec::from_iter((!summary.has_whole_history).then_some([1, 1]));
            Ok(json!({
                "last_term": 0,
                "missing_history": missing,
                "summary": summary,
            }))
        }
        Job::ListBackups(_) => {
            let backups = backups(world, &task.place, node).map(|(name, data)| {
                let summary = &data.summary;
                json!({
                    "name": name,
                    "saved_wall_ms": summary.changed_wall_ms,
                    "revision": summary.revision,
                    "cluster_id": summary.cluster_id,
                    "contents": {
                        "founded_wall_ms": summary.founded_wall_ms,
                        "cluster_version": 13,
                        "claims": 1,
                        "allocations": 1,
                    },
                })
            });
            Ok(json!({"backups": Vec::from_iter(backups)}))
        }
        Job::Plan(origin) => {
            let source = read_source(world, origin, &task.place, node)?;
            let summary = source.map(|data| data.summary).unwrap_or_default();
            Ok(json!({
                "former_cluster_id": summary.cluster_id,
                "follows_revision": summary.revision,
                "known_until_wall_ms": summary.changed_wall_ms,
                "allocations_kept": 1,
                "claims_kept": 1,
                "waits_for": [],
            }))
        }
        Job::Write { origin, .. } => write(world, origin, &task.place, node).map(|()| json!({})),
    }
}

/// Opens a server's data, which needs a writable disk.
fn open<'a>(world: &'a World, place: &Place, node: &str) -> Result<&'a Data, &'static str> {
    let (Place::Folder { path: name, .. } | Place::Volume { name, .. }) = place else {
        return Err("nothing is mounted");
    };
    check_writable(world, node)?;
    let data = world.disk(node).and_then(|disk| disk.get(name));
    let data = data.ok_or("the folder is empty")?;
    if data.is_corrupt {
        return Err("the log is damaged");
    }
    Ok(data)
}

fn check_writable(world: &World, node: &str) -> Result<(), &'static str> {
    if world.storage != Storage::Network && world.machines[node].is_read_only {
        return Err("the disk is read-only");
    }
    Ok(())
}

fn backups<'a>(
    world: &'a World,
    place: &'a Place,
    node: &str,
) -> impl Iterator<Item = (&'a String, &'a Data)> + use<'a> {
    let all = world.disk(node).into_iter().flatten();
    all.filter(move |(folder, data)| {
        let is_mounted = !matches!(place, Place::Volume { name, .. } if name != *folder);
        is_mounted && !data.ledger.names.is_empty()
    })
}

/// Returns the data that the new cluster is created from, or `None` if it has only the copy.
fn read_source(
    world: &World,
    origin: &Origin,
    place: &Place,
    node: &str,
) -> Result<Option<Data>, &'static str> {
    if origin.copy().is_some() && world.etcd.berth.copy.is_none() {
        return Err("the copy is missing");
    }
    let data = match origin {
        Origin::Survivor { .. } => open(world, place, node)?,
        Origin::Backup { file, .. } => {
            let mut backups = backups(world, place, node);
            let found = backups.find(|(name, _)| file.ends_with(*name));
            found.ok_or("the backup is missing")?.1
        }
        Origin::Copy { .. } => return Ok(None),
    };
    Ok(Some(data.clone()))
}

fn write(
    world: &mut World,
    origin: &Origin,
    place: &Place,
    node: &str,
) -> Result<(), &'static str> {
    let source = read_source(world, origin, place, node)?;
    check_writable(world, node)?;
    let (volume, _) = world.bound_volume(0).ok_or("the new volume is missing")?;
    let volume = volume.clone();
    if world
        .disk(node)
        .is_some_and(|disk| disk.contains_key(&volume))
    {
        return Err("the new volume is not empty");
    }
    let copy = origin.copy().and(world.etcd.berth.copy.clone());
    let copy = copy.map(|copy| copy.summary);
    let copy = copy.filter(|copy| source.iter().all(|data| data.summary.is_related_to(copy)));
    let cluster_id = format!("by-hand-{}", world.now_s);
    let data = berthd::recover(world, source.as_ref(), copy.as_ref(), cluster_id);
    if let Some(disk) = world.disk_mut(node) {
        disk.insert(volume, data);
    }
    Ok(())
}
