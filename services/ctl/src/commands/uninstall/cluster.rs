//! Takes the steps of an uninstall in a real cluster, by running kubectl.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use berth_conventions::installation::{self, helm_ownership};
use berth_conventions::output::note;
use k8s_openapi::api::core::v1::{Event, Namespace, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::chart::Chart;
use super::driver;
use super::facts::{Answer, Facts, Obstacle, Progress, Step};
use super::inventory::{Deletion, Inventory};
use super::names::{Name, Part, SYSTEM};
use super::object::{Id, Object};
use super::record::Record;
use super::{dependants, helm, read};
use crate::commands::rebuild::ask;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

const FINALIZER: &str = "berth.io/ledger";
const POLL_EVERY: Duration = Duration::from_secs(1);

pub struct Cluster<'a> {
    pub kubectl: Kubectl,
    pub chart: &'a Chart,
    /// The namespace in which Berth is or was installed.
    pub namespace: &'a str,
    /// True if `--yes` answers the question.
    pub is_confirmed: bool,
    /// How long the uninstall may wait without taking another step.
    pub timeout: Duration,
    pub last_step_at: Instant,
}

impl driver::Cluster for Cluster<'_> {
    fn read(&mut self, names: &[Name], progress: &Progress) -> Result<Vec<Object>, Error> {
        read::objects(&self.kubectl, self.namespace, names, progress)
    }

    fn take(&mut self, step: &Step, facts: &Facts) -> Result<Answer, Error> {
        let answer = self.perform(step, facts)?;
        if !matches!(step, Step::Wait(_)) {
            self.last_step_at = Instant::now();
        }
        Ok(answer)
    }
}

impl Cluster<'_> {
    fn perform(&self, step: &Step, facts: &Facts) -> Result<Answer, Error> {
        let record = &facts.record;
        match step {
            Step::Inspect { proxies, bgp_peers } => {
                return dependants::find(&self.kubectl, *proxies, *bgp_peers).map(Answer::Found);
            }
            Step::Confirm(losses) if !self.confirm(losses)? => return Ok(Answer::Declined),
            Step::TryAdmission(namespace) if !self.admits(record, namespace)? => {
                return Ok(Answer::Declined);
            }
            Step::StoreRecord => self.store(record),
            Step::Delete(deletion) | Step::FinishPurge(deletion) => self.delete(deletion)?,
            Step::RemoveFinalizers(kinds) => {
                while let Some(obstacle) = self.remove_finalizers(kinds)? {
                    self.pause(&Obstacle::Described(obstacle))?;
                }
            }
            Step::RestoreServices(services) => {
                for error in services
                    .iter()
                    .filter_map(|service| self.apply(service).err())
                {
                    note(&format!(
                        "berthctl: {error}; if the servers of a later install find no leader, run `kubectl berth recover`"
                    ));
                }
            }
            Step::Disown => self.disown(&facts.inventory)?,
            Step::CreateNamespace => self.create_namespace(record)?,
            Step::StartCleanUp(namespace) => {
                let image = record.container.image.as_deref().unwrap_or_default();
                note(&format!(
                    "cleaning the nodes with {image}, in the namespace {namespace}"
                ));
                self.apply(&as_list(self.chart.clean_up(record, namespace)))?;
            }
            Step::StartPurge(namespace) => {
                note("deleting Berth's data on the nodes");
                self.kubectl.create(&self.chart.purge(record, namespace))?;
            }
            Step::Wait(obstacle) => self.pause(obstacle)?,
            Step::Confirm(_)
            | Step::TryAdmission(_)
            | Step::AdoptCleanUp(_)
            | Step::Refuse { .. }
            | Step::Done(_) => {}
        }
        Ok(Answer::Done)
    }

    /// Prints the losses, and returns true if there are none or the user accepts them.
    fn confirm(&self, losses: &[String]) -> Result<bool, Error> {
        if !losses.is_empty() {
            note(&format!("If Berth is removed:\n* {}", losses.join("\n* ")));
            if !self.is_confirmed && !ask("Remove Berth?")? {
                return Ok(false);
            }
        }
        let namespace = self.namespace;
        note(&format!(
            "deleting Berth's objects in the namespace {namespace}"
        ));
        Ok(true)
    }

    /// Saves the record. A failure is printed, but does not stop the uninstall.
    fn store(&self, record: &Record) {
        if let Err(error) = self.apply(&installation::config_map(&json!(record))) {
            let image = record.container.image.as_deref().unwrap_or_default();
            note(&format!(
                "berthctl: {error}; if you run this command again, add --namespace {} --image {image}",
                self.namespace
            ));
        }
    }

    /// Deletes the objects in their order, without waiting for them to disappear.
    fn delete(&self, deletion: &Deletion) -> Result<(), Error> {
        let ids = deletion.ids();
        let namespace_of = |id: &Id| id.namespace.clone().unwrap_or(self.namespace.to_owned());
        for batch in ids.chunk_by(|left, right| namespace_of(left) == namespace_of(right)) {
            let namespace = format!("--namespace={}", namespace_of(&batch[0]));
            let objects = Vec::from_iter(batch.iter().map(Id::to_string));
            let mut words = vec!["delete"];
            words.extend(objects.iter().map(String::as_str));
            words.extend([&namespace, "--ignore-not-found", "--wait=false"]);
            self.kubectl.run(&words)?;
        }
        Ok(())
    }

    fn apply(&self, object: &impl Serialize) -> Result<(), Error> {
        let options = [
            "--force-conflicts",
            "--field-manager=berthctl",
            "--validate=false",
        ];
        self.kubectl.apply(object, &options)
    }

    /// Sleeps before the next look at the cluster, or fails if the wait has lasted too long.
    fn pause(&self, obstacle: &Obstacle) -> Result<(), Error> {
        if self.last_step_at.elapsed() <= self.timeout {
            thread::sleep(POLL_EVERY);
            return Ok(());
        }
        let limit = humantime::format_duration(self.timeout);
        Err(Error::with_remedy(
            format!("timed out after {limit}: {}", self.explain(obstacle)?),
            "fix the cause, name another image with --image, or raise --step-timeout; then run this command again",
        ))
    }

    fn explain(&self, obstacle: &Obstacle) -> Result<String, Error> {
        let (set, uid) = match obstacle {
            Obstacle::Described(text) => return Ok(text.clone()),
            Obstacle::MissingPods { set, uid } => (set, uid),
        };
        let namespace = set.namespace.as_deref().unwrap_or_default();
        let selector = format!("--field-selector=involvedObject.uid={uid},reason=FailedCreate");
        let mut events: Vec<Event> = self.kubectl.list(namespace, "events", &[&selector])?;
        let message = events.pop().and_then(|event| event.message);
        let reason = message.as_deref().unwrap_or("see its events");
        Ok(format!(
            "the DaemonSet {namespace}/{} lacks pods: {reason}",
            set.name
        ))
    }

    /// Removes Berth's finalizer from the objects of `kinds`. Returns `None` if no object had it,
    /// and otherwise the reason to call this function again.
    fn remove_finalizers(&self, kinds: &[String]) -> Result<Option<String>, Error> {
        #[derive(Deserialize, Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Resource {
            api_version: String,
            kind: String,
            metadata: ObjectMeta,
        }
        // A deleted definition disappears as soon as its objects have lost their finalizers.
        let mut served = read::definitions(&self.kubectl)?;
        served.retain(|definition| kinds.contains(definition));
        if served.is_empty() {
            return Ok(None);
        }
        let listed = self
            .kubectl
            .list(SYSTEM, &served.join(","), &["--all-namespaces"]);
        let resources: Vec<Resource> = match listed {
            Ok(resources) => resources,
            Err(error) => return Ok(Some(error.to_string())),
        };
        let mut by_position = BTreeMap::<usize, Vec<Resource>>::new();
        for resource in resources {
            let finalizers = resource.metadata.finalizers.as_deref().unwrap_or_default();
            if let Some(position) = finalizers.iter().position(|name| name == FINALIZER) {
                by_position.entry(position).or_default().push(resource);
            }
        }
        let mut obstacle = None;
        for (position, resources) in by_position {
            let path = format!("/metadata/finalizers/{position}");
            let patch = json!([{"op": "test", "path": path, "value": FINALIZER}, {"op": "remove", "path": path}]);
            let patch = format!("--patch={patch}");
            let words = ["patch", "--filename=-", "--type=json", &patch];
            let input = as_list(&resources).to_string();
            let output = self.kubectl.output(&words, input.as_bytes())?;
            let errors = String::from_utf8_lossy(&output.stderr);
            obstacle = Some(format!(
                "{} objects keep the finalizer {FINALIZER}. {}",
                resources.len(),
                errors.lines().next().unwrap_or_default()
            ));
        }
        Ok(obstacle)
    }

    /// Helm refuses objects that are not marked as its own, and a server-side apply refuses fields
    /// that another tool owns. So this marks the kept objects as Helm's, and frees their fields.
    fn disown(&self, inventory: &Inventory) -> Result<(), Error> {
        let kept = || inventory.own(&[Part::Kept]);
        let suffix = format!("-members.{}", self.namespace);
        let release = kept().find_map(|object| object.id.name.strip_suffix(&suffix));
        let ownership = helm_ownership(release.unwrap_or("berth"), self.namespace);
        let mut by_patch = BTreeMap::<String, Vec<String>>::new();
        for object in kept().filter(|object| !object.is_terminating()) {
            let mut metadata = match object.annotation(helm::RELEASE_NAME) {
                Some(_) => json!({}),
                None => ownership.clone(),
            };
            // Replace the field managers with one placeholder, instead of clearing the list. With
            // an empty list, the next server-side apply would assign all existing fields to a
            // default manager. The apply could then fail with a conflict against that manager.
            metadata["managedFields"] = json!([{
                "manager": "berthctl",
                "operation": "Update",
                "apiVersion": object.api_version,
                "fieldsType": "FieldsV1",
                "fieldsV1": {"f:metadata": {"f:annotations": {}}},
            }]);
            let patch = format!("--patch={}", json!({"metadata": metadata}));
            by_patch
                .entry(patch)
                .or_default()
                .push(object.id.to_string());
        }
        for (patch, objects) in &by_patch {
            let mut words = vec![
                "patch",
                "--type=merge",
                patch,
                "--namespace",
                self.namespace,
            ];
            words.extend(objects.iter().map(String::as_str));
            self.kubectl.run(&words)?;
        }
        Ok(())
    }

    fn admits(&self, record: &Record, namespace: &str) -> Result<bool, Error> {
        let mut set = self.chart.daemon_set(record, namespace);
        set.metadata.name = Some("berth-cleanup-trial".to_owned());
        let template = set.spec.clone().unwrap_or_default().template;
        let mut pod = Pod {
            metadata: ObjectMeta {
                name: set.metadata.name.clone(),
                namespace: Some(namespace.to_owned()),
                ..template.metadata.unwrap_or_default()
            },
            spec: template.spec,
            status: None,
        };
        pod.spec.get_or_insert_default().service_account_name = None;
        let words = [
            "create",
            "--dry-run=server",
            "--validate=false",
            "--filename=-",
        ];
        let input = as_list((set, pod)).to_string();
        let output = self.kubectl.output(&words, input.as_bytes())?;
        // Accept a quota error in Berth's own namespace. The terminating agent pods may still count
        // against the quota, and will soon be gone.
        let is_full = String::from_utf8_lossy(&output.stderr).contains("exceeded quota");
        Ok(output.status.success() || is_full && namespace == self.namespace)
    }

    fn create_namespace(&self, record: &Record) -> Result<(), Error> {
        let name = self.namespace;
        note(&format!(
            "creating the namespace {name} again, because the clean-up cannot run in {SYSTEM}"
        ));
        self.apply(&Namespace {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                ..record.namespace_metadata.clone()
            },
            ..Namespace::default()
        })
    }
}

/// Wraps objects in a list, so that one run of kubectl handles them all.
fn as_list(objects: impl Serialize) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": objects})
}
