//! Runs an offline `berthd` command in a helper pod. The pod is derived from the servers' pod
//! template, so it has the same image, permissions and access to backups.
//!
//! The helper pod uses the host network, because ordinary pods cannot get addresses while the
//! servers are down.

use std::time::{Duration, Instant};

use berth_conventions::output::note;
use berthctl_planner::{Answer, FIRST_CLAIM, Job, NEW_DATA, OLD_DATA, Place, Task};
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, EnvVar, HostPathVolumeSource,
    PersistentVolumeClaimVolumeSource, Pod, PodSpec, Toleration, Volume, VolumeMount,
};

use super::servers::Servers;
use super::{Options, changes, pause};
use crate::kubernetes::node::HOSTNAME_LABEL;
use crate::kubernetes::pod::{berthd_status, obstacle};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::states::PodPhase;
use berthctl_common::variant;

/// The longest time for which a helper pod may run. It is generous, because replaying a long
/// history takes minutes.
const RUN_TIMEOUT: Duration = Duration::from_secs(2 * 3_600);
/// The folder into which `berthd` downloads a backup from S3.
const DOWNLOADS: &str = "/berth/download";
/// The volumes that give a server its identity, which a helper pod must not have.
const SERVER_VOLUMES: [&str; 3] = ["data", "berth-volumes", "tls"];

/// Runs the task in a new pod, and waits for it to finish. `claim` is the PVC of the task's place.
/// An error means that Kubernetes could not run the pod, so it shows nothing about the data.
pub fn run(
    servers: &Servers,
    options: &Options,
    task: &Task,
    claim: Option<&str>,
    is_unrestricted: bool,
) -> Result<Answer, Error> {
    let mut arguments = task.job.arguments();
    if matches!(task.job, Job::Write { .. }) {
        arguments.push(format!("--by={}", servers.kubectl.username()?));
        arguments.push(format!("--reason={}", options.reason()));
    }
    arguments.push("--output=json".to_owned());
    let id: String = berth_client::request_id().chars().rev().take(8).collect();
    let name = format!("berth-rebuild-{id}");
    // Copy the server pods' labels, because an admission policy may require labels that the user
    // has added. Remove the name and component labels, or this pod would be selected as a server.
    let set = servers.objects.stateful_set.spec.as_ref();
    let labels = set.and_then(|set| set.template.metadata.as_ref()?.labels.clone());
    let mut labels = labels.unwrap_or_default();
    labels.remove("app.kubernetes.io/name");
    labels.remove("app.kubernetes.io/component");
    labels.insert("berth.io/task".into(), "rebuild".into());
    let (server_spec, server) = servers.objects.server()?;
    let mut server_spec = server_spec.clone();
    if is_unrestricted {
        server_spec.node_selector = None;
        server_spec.affinity = None;
        server_spec.tolerations = Some(vec![Toleration {
            operator: Some("Exists".to_owned()),
            ..Toleration::default()
        }]);
    }
    servers.kubectl.create(&Pod {
        metadata: changes::metadata(servers, &name, labels),
        spec: Some(spec(server_spec, server, task, claim, arguments)),
        status: None,
    })?;
    let answer = wait_for_answer(servers, &name);
    // Ignore a failure to delete the pod, because the planner removes leftover helper pods.
    drop(servers.run(&["delete", "pod", &name, "--wait=false"]));
    answer
}

/// Turns the spec of a server's pod into that of the helper pod.
fn spec(
    mut spec: PodSpec,
    server: &Container,
    task: &Task,
    claim: Option<&str>,
    arguments: Vec<String>,
) -> PodSpec {
    // Drop the server's `BERTH_` variables. Keep the others, which configure S3 or were added by
    // the user.
    let mut env = server.env.clone().unwrap_or_default();
    env.retain(|variable| !variable.name.starts_with("BERTH_"));
    env.push(EnvVar {
        name: "TMPDIR".to_owned(),
        value: Some(DOWNLOADS.to_owned()),
        value_from: None,
    });
    let mut mounts = server.volume_mounts.clone().unwrap_or_default();
    mounts.retain(|mount| !SERVER_VOLUMES.contains(&mount.name.as_str()));
    let volumes = spec.volumes.get_or_insert_default();
    volumes.retain(|volume| !SERVER_VOLUMES.contains(&volume.name.as_str()));
    for (name, path, source) in task_volumes(task, claim) {
        volumes.push(Volume {
            name: name.to_owned(),
            ..source
        });
        mounts.push(VolumeMount {
            name: name.to_owned(),
            mount_path: path.to_owned(),
            ..VolumeMount::default()
        });
    }
    spec.containers = vec![Container {
        name: "berthd".to_owned(),
        command: Some(vec!["berthd".to_owned()]),
        args: Some(arguments),
        env: Some(env),
        volume_mounts: Some(mounts),
        image: server.image.clone(),
        image_pull_policy: server.image_pull_policy.clone(),
        security_context: server.security_context.clone(),
        resources: server.resources.clone(),
        ..Container::default()
    }];
    spec.init_containers = None;
    spec.restart_policy = Some("Never".to_owned());
    spec.termination_grace_period_seconds = Some(1);
    spec.enable_service_links = Some(false);
    if let Some(tolerations) = &mut spec.tolerations {
        let unreachable = Some("node.kubernetes.io/unreachable");
        tolerations.retain(|toleration| toleration.key.as_deref() != unreachable);
    }
    // Remove the servers' spreading rules, because the helper pod may run on the same node as a
    // server.
    if let Some(affinity) = &mut spec.affinity {
        affinity.pod_anti_affinity = None;
    }
    spec.topology_spread_constraints = None;
    if let Some(hostname) = task.place.hostname() {
        let selector = spec.node_selector.get_or_insert_default();
        selector.insert(HOSTNAME_LABEL.to_owned(), hostname.clone());
    }
    spec
}

/// Returns the name, the mount path and the source of each volume that only the helper pod has.
fn task_volumes(task: &Task, claim: Option<&str>) -> Vec<(&'static str, &'static str, Volume)> {
    let from_claim = |name: &str| Volume {
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: name.to_owned(),
            read_only: None,
        }),
        ..Volume::default()
    };
    let old = match &task.place {
        Place::Folder { path, .. } => Some(Volume {
            host_path: Some(HostPathVolumeSource {
                path: path.clone(),
                type_: Some("Directory".to_owned()),
            }),
            ..Volume::default()
        }),
        Place::Shared | Place::Node(_) | Place::Volume { .. } => claim.map(from_claim),
    };
    let new = matches!(task.job, Job::Write { .. }).then(|| from_claim(FIRST_CLAIM));
    let downloads = Volume {
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    };
    let mut volumes = Vec::from_iter(old.map(|source| ("rebuild-old", OLD_DATA, source)));
    volumes.extend(new.map(|source| ("rebuild-new", NEW_DATA, source)));
    volumes.push(("rebuild-download", DOWNLOADS, downloads));
    volumes
}

/// Waits while the pod is in one of `phases`, and returns the pod.
fn wait_while(
    servers: &Servers,
    name: &str,
    phases: &[PodPhase],
    timeout: Duration,
) -> Result<Pod, Error> {
    let began = Instant::now();
    loop {
        let pod = servers.kubectl.get(&servers.namespace, "pods", name)?;
        let pod: Pod = pod.ok_or_else(|| {
            Error::with_remedy(
                format!("the helper pod {name} was deleted before it finished"),
                "run this command again",
            )
        })?;
        let phase = pod
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        let phase = phase.map_or(Some(PodPhase::Pending), variant::<PodPhase>);
        if !phase.is_some_and(|phase| phases.contains(&phase)) {
            return Ok(pod);
        }
        let awaited = format!("the helper pod {name} has not finished: {}", obstacle(&pod));
        pause(began, timeout, &awaited)?;
    }
}

fn wait_for_answer(servers: &Servers, name: &str) -> Result<Answer, Error> {
    wait_while(servers, name, &[PodPhase::Pending], servers.timeout)?;
    let running = [PodPhase::Running, PodPhase::Unknown];
    let pod = wait_while(servers, name, &running, RUN_TIMEOUT)?;
    let ended = berthd_status(&pod).and_then(|status| status.state.as_ref()?.terminated.as_ref());
    let log = || {
        let log = servers.run(&["logs", name])?;
        Ok::<_, Error>(String::from_utf8_lossy(&log).trim().to_owned())
    };
    match ended.map(|ended| ended.exit_code) {
        Some(0) => {
            let output = serde_json::from_str(&without_warnings(&log()?));
            Ok(Answer::Printed(output.map_err(Error::Json)?))
        }
        Some(1) => {
            let reason = without_warnings(&log()?);
            Ok(Answer::Failed(reason.trim_start_matches("berthd: ").into()))
        }
        _ => Err(Error::with_remedy(
            format!(
                "the helper pod {name} failed: {} {}",
                ended
                    .and_then(|ended| ended.reason.as_deref())
                    .unwrap_or_default(),
                log().unwrap_or_else(|_| obstacle(&pod))
            ),
            "check the servers' image and memory limit, and run this command again",
        )),
    }
}

/// Prints `berthd`'s warnings for the user, and returns the rest of the log. A pod's log mixes
/// stdout and stderr, so the warnings would otherwise make the JSON invalid.
fn without_warnings(log: &str) -> String {
    let is_warning = |line: &&str| line.starts_with("warning: ");
    let (warnings, rest): (Vec<&str>, Vec<&str>) = log.lines().partition(is_warning);
    warnings.into_iter().for_each(note);
    rest.join("\n")
}

#[cfg(test)]
mod tests {
    use berthctl_planner::Origin;
    use serde_json::json;

    use super::*;

    /// Promise: a warning in the pod's log does not fail a restore. Control: the whole log is not
    /// JSON.
    #[test]
    fn a_warning_is_not_part_of_the_output() {
        let log = "warning: this backup has only the ledger\n{\n  \"revision\": 7\n}";
        let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
        assert_eq!(parse(&without_warnings(log)), Some(json!({"revision": 7})));
        assert_eq!(parse(log), None);
    }

    /// Promise: the pod needs no pod address, has the servers' backups and keys for S3, and neither
    /// their ports nor their identity.
    #[test]
    fn the_pod_is_a_server_without_its_identity() {
        let server: PodSpec = serde_json::from_value(json!({
            "hostNetwork": true,
            "affinity": {"podAntiAffinity": {}, "nodeAffinity": {}},
            "tolerations": [{"key": "node.kubernetes.io/unreachable"}, {"key": "dedicated"}],
            "volumes": [{"name": "tls"}, {"name": "backups"}],
            "containers": [{
                "image": "berth:1",
                "ports": [{"containerPort": 7400}],
                "env": [{"name": "BERTH_NAME"}, {"name": "AWS_REGION"}],
                "volumeMounts": [{"name": "data"}, {"name": "tls"}, {"name": "backups"}],
            }],
        }))
        .expect("a pod's spec");
        let task = Task {
            job: Job::Write {
                origin: Origin::Survivor { copy: None },
                former_cluster_id: String::new(),
            },
            place: Place::Node("n1".into()),
        };
        let spec = spec(
            server.clone(),
            &server.containers[0],
            &task,
            None,
            Vec::new(),
        );
        assert_eq!(spec.host_network, Some(true));
        let text = json!(spec).to_string();
        for kept in [
            "berth:1",
            "AWS_REGION",
            "backups",
            "dedicated",
            "nodeAffinity",
            "data-berth-0",
            "n1",
        ] {
            assert!(text.contains(kept), "{kept} is not in {text}");
        }
        for dropped in [
            "7400",
            "BERTH_NAME",
            "tls",
            "unreachable",
            "podAntiAffinity",
            "\"data\"",
        ] {
            assert!(!text.contains(dropped), "{dropped} is in {text}");
        }
    }
}
