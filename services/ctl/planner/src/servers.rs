//! Stops the servers, replaces their data, and starts them again. Both commands share these steps.

use serde::de::IgnoredAny;

use crate::cluster::{Cluster, Lock};
use crate::facts::Facts;
use crate::progress::{Progress, Record};
use crate::step::{AGAIN, Change, Ending, Planned, Source, Step, change, refuse, take};
use crate::task::{Job, Place, Task};
use crate::{helper, volumes};

/// How long the command waits for a server other than the first to become ready, in seconds.
const JOINED_WITHIN_S: u64 = 60;

/// Refuses if any server is on an unreachable or cordoned node. A server on an unreachable node
/// cannot be stopped, and may still assign addresses. A server on a cordoned node could not be
/// started again.
pub fn check_stoppable(cluster: &Cluster) -> Planned<()> {
    for pod in &cluster.pods {
        let Some(node) = pod.node.as_ref().and_then(|name| cluster.node(name)) else {
            continue;
        };
        if !node.is_reachable {
            return refuse(
                format!(
                    "cannot stop the server {}: its node {} is unreachable, so it may still be running",
                    pod.name, node.name
                ),
                format!(
                    "bring the node back, or shut it down permanently and run `kubectl delete node {}`; {AGAIN}",
                    node.name
                ),
            );
        }
        if node.is_cordoned {
            return refuse(
                format!(
                    "cannot read the data of server {}, because its node {} is cordoned",
                    pod.name, node.name
                ),
                format!("run `kubectl uncordon {}`; {AGAIN}", node.name),
            );
        }
    }
    Ok(())
}

fn scale<T>(cluster: &Cluster, size: u64, progress: Progress) -> Planned<T> {
    let record = Some(Record {
        replicas: cluster.replicas(),
        progress,
        written_s: cluster.now_s,
    });
    change(Change::Scale { size, record })
}

/// Takes the lock, stops the servers, and records `progress`. Returns once the servers' pods, and
/// any helper pods of an interrupted run, have terminated.
pub fn stop(facts: &Facts, progress: Progress, notes: &mut Vec<String>) -> Planned<()> {
    let cluster = &facts.cluster;
    if !facts.journal.has_stopped() {
        take_lock(cluster)?;
        for claim in &cluster.claims {
            volumes::rescue(cluster, claim)?;
        }
        notes.push("stopping the servers".to_owned());
        return scale(cluster, 0, progress);
    }
    if !cluster.is_stopped() {
        return refuse(
            "another program has scaled the StatefulSet berth up, while its servers had to stay stopped",
            format!("pause tools such as Argo CD, {AGAIN}"),
        );
    }
    if cluster.progress() != Some(&progress) {
        return scale(cluster, 0, progress);
    }
    volumes::remove_helpers(cluster)?;
    match cluster.pods.first() {
        Some(pod) => take(Step::Wait(format!(
            "the pod {} has not terminated",
            pod.name
        ))),
        None => Ok(()),
    }
}

/// Takes the lock. If berthctl holds it already, an earlier run was interrupted, and this run takes
/// the lock over.
fn take_lock(cluster: &Cluster) -> Planned<()> {
    match cluster.lock {
        Lock::Free => change(Change::TakeLock),
        // Once berthctl has stopped the servers, the operator neither continues its own rebuild nor
        // releases its lock. Waiting for the operator would then never end.
        Lock::Operator if !cluster.is_stopped() => refuse(
            "the operator is rebuilding the cluster",
            format!(
                "follow it with `kubectl --namespace {} events --for statefulset/berth`. To stop it, set the Helm value \
                 server.autoRebuild=false, and then run this command again",
                cluster.namespace
            ),
        ),
        Lock::Operator | Lock::Berthctl | Lock::Unlabelled => Ok(()),
    }
}

/// Stops the servers, sets their volumes aside, and writes the new cluster's data to a new volume.
/// Everything here can be repeated, because no server has used the new data yet.
pub fn replace_data(facts: &Facts, source: &Source, notes: &mut Vec<String>) -> Planned<()> {
    let cluster = &facts.cluster;
    // Record the source before any PVC is deleted. Without the PVCs, a later run could not tell
    // which volumes the servers were using.
    let progress = Progress::Stopped {
        survivor: source.place.to_survivor(),
        ignores_copy: Some(source.ignores_copy),
    };
    stop(facts, progress, notes)?;
    // The operator creates the same ConfigMap, but only after it has seen a leader.
    if !cluster.has_begun {
        return change(Change::ForbidBootstrap);
    }
    // The operator never overwrites its copy with older data, so the copy must make room.
    if source.ignores_copy && cluster.has_copy {
        return change(Change::SetCopyAside);
    }
    // A first PVC that this run has not created may hold the partial data of an interrupted run.
    if !facts.journal.has_made(&Change::CreateFirstClaim) {
        volumes::set_aside(cluster, notes)?;
        // Bind the source first, so that Kubernetes cannot give it to the first server's PVC.
        if let Place::Volume { name, .. } = &source.place {
            volumes::claim_for(cluster, name)?;
        }
        return change(Change::CreateFirstClaim);
    }
    let task = Task {
        job: Job::Write {
            origin: source.origin.clone(),
            former_cluster_id: source.former_cluster_id.clone(),
        },
        place: source.place.clone(),
    };
    let announcement = "writing the new cluster's data to the first server's volume".to_owned();
    match helper::run::<IgnoredAny>(facts, task, Some(announcement), notes)? {
        Ok(_) => Ok(()),
        Err(reason) => refuse(
            format!("berthd failed to write the new cluster's data: {reason}"),
            format!("fix the cause, {AGAIN}"),
        ),
    }
}

/// Records that the new cluster's data is complete. From then on, no run writes it again.
pub fn commit<T>(cluster: &Cluster) -> Planned<T> {
    scale(cluster, 0, Progress::Starting)
}

/// Starts the servers one at a time. The first server can only run on the node that holds its
/// volume, and another server must not take that node first.
///
/// The first server is a working cluster by itself. So a later server that cannot start does not
/// fail the command, or new pods would get no addresses until that server is repaired.
pub fn start(cluster: &Cluster, notes: &mut Vec<String>) -> Planned<Ending> {
    volumes::release_survivor(cluster, notes)?;
    for number in 0..cluster.replicas() {
        let name = format!("berth-{number}");
        // The size never shrinks here, because stopping a server that is already running could cost
        // the new cluster its majority.
        if cluster.size <= number {
            return scale(cluster, number + 1, Progress::Starting);
        }
        notes.push(format!("starting {name}"));
        let awaited = match cluster.pods.iter().find(|pod| pod.name == name) {
            Some(pod) if pod.is_ready => continue,
            Some(pod) if number > 0 && pod.is_unschedulable => {
                notes.push(format!(
                    "{name} cannot be scheduled yet, and will join the cluster once it has a node: {}",
                    pod.obstacle
                ));
                continue;
            }
            Some(pod) => format!("{name} is not ready: {}", pod.obstacle),
            None => {
                format!("the pod {name} was not created; check the events in Berth's namespace")
            }
        };
        let scaled_s = cluster.record.as_ref().map_or(0, |record| record.written_s);
        let is_newest = number + 1 == cluster.size;
        if number == 0 || is_newest && cluster.now_s < scaled_s.saturating_add(JOINED_WITHIN_S) {
            return take(Step::Wait(awaited));
        }
        notes.push(format!("continuing, although {awaited}"));
    }
    Ok(Ending::Rebuilt)
}

/// Gives the StatefulSet its full size, removes the progress annotation, and releases the lock.
pub fn finish(facts: &Facts) -> Planned<()> {
    let cluster = &facts.cluster;
    if !facts.journal.has_finished() {
        return change(Change::Scale {
            size: cluster.replicas(),
            record: None,
        });
    }
    if cluster.lock == Lock::Berthctl && !facts.journal.has_made(&Change::ReleaseLock) {
        return change(Change::ReleaseLock);
    }
    Ok(())
}
