//! Simulates a cluster with one node, `n1`, for the uninstall's real planner and loop. Its
//! controllers act only while the uninstall waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use berth_conventions::installation;
use serde_json::{Value, json};

use crate::commands::uninstall::chart::Chart;
use crate::commands::uninstall::driver::{self, Cluster, Request};
use crate::commands::uninstall::facts::{Answer, Dependants, Facts, Progress, Step};
use crate::commands::uninstall::names::{CLEAN_UP, DAEMON_SET, Name, PURGE};
use crate::commands::uninstall::object::{Body, Id, Object};
use crate::kubernetes::pod::is_ready;
use berthctl_common::error::Error;

static CHART: LazyLock<Chart> = LazyLock::new(|| Chart::load().expect("valid"));

#[derive(Clone, Default)]
pub struct Simulation {
    objects: BTreeMap<Id, Object>,
    state: State,
    pub dependants: Dependants,
    /// True if pods on the node still use Berth.
    pub has_pods: bool,
    /// The user's answer to a question.
    pub consents: bool,
    /// The question that the user was asked, or an empty string.
    pub question: String,
    /// The number of changes that were made.
    pub changes: usize,
    /// The number of changes after which the next one fails.
    pub interrupt_after: Option<usize>,
    /// A planted fault: the record of the installation is never saved.
    pub loses_record: bool,
}

/// All that an uninstall changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    pub objects: BTreeSet<String>,
    pub has_finalizers: bool,
    pub is_disowned: bool,
    pub are_nodes_clean: bool,
    pub have_nodes_data: bool,
}

pub fn parse(json: &Value) -> Object {
    Object::try_from(json.clone()).expect("a valid object")
}

impl Simulation {
    pub fn new(objects: Vec<Value>) -> Self {
        let mut simulation = Self {
            consents: true,
            ..Self::default()
        };
        simulation.state.has_finalizers = true;
        simulation.state.have_nodes_data = true;
        objects.iter().for_each(|json| simulation.put(json));
        simulation
    }

    /// Runs an uninstall, and returns its notes.
    pub fn uninstall(&mut self, purges: bool) -> Result<Vec<String>, Error> {
        let request = Request {
            namespace: "berth",
            purges,
            image: None,
        };
        driver::run(self, &CHART, &request).map(|(_, notes)| notes)
    }

    pub fn put(&mut self, json: &Value) {
        let object = parse(json);
        self.objects.insert(object.id.clone(), object);
    }

    pub fn name_of(id: &Id) -> String {
        let namespace = id.namespace.as_deref().unwrap_or_default();
        format!("{namespace} {id}").trim().to_owned()
    }

    pub fn state(&self) -> State {
        State {
            objects: self.objects.keys().map(Self::name_of).collect(),
            ..self.state.clone()
        }
    }

    /// Counts a change that is about to be made, or fails if the uninstall is interrupted first.
    fn change(&mut self) -> Result<(), Error> {
        if self.interrupt_after == Some(self.changes) {
            return Err(Error::with_remedy("interrupted", "run it again"));
        }
        self.changes += 1;
        Ok(())
    }

    fn create(&mut self, mut json: Value) -> Result<(), Error> {
        self.change()?;
        json["metadata"]["uid"] = format!("uid-{}", self.changes).into();
        self.put(&json);
        Ok(())
    }

    /// Ends the pods of deleted DaemonSets, and starts the pods of the clean-up and of the purge.
    fn run_controllers(&mut self) {
        let pods = self.objects.values().filter(|pod| pod.id.kind == "pod");
        for object in Vec::from_iter(pods.cloned()) {
            let id = &object.id;
            let Body::Pod(pod) = &object.body else {
                continue;
            };
            let mut sets = self.objects.values().map(|set| &set.metadata.uid);
            let owner = &pod.metadata.owner_references.as_ref().expect("owned")[0];
            if !sets.any(|uid| uid.as_ref() == Some(&owner.uid)) {
                self.state.are_nodes_clean |= id.name == CLEAN_UP && is_ready(pod);
                self.objects.remove(id);
            }
        }
        let is_started = |id: &Id| id.kind == DAEMON_SET && [CLEAN_UP, PURGE].contains(&&*id.name);
        let sets = self.objects.values().filter(|set| is_started(&set.id));
        for set in Vec::from_iter(sets.cloned()) {
            if set.id.name == PURGE {
                assert!(self.state.are_nodes_clean, "data are deleted too early");
                self.state.have_nodes_data = false;
            }
            self.start_pod(Value::clone(&set.json));
        }
    }

    fn start_pod(&mut self, mut set: Value) {
        let ready = u8::from(!self.has_pods);
        set["status"] =
            json!({"observedGeneration": 1, "desiredNumberScheduled": 1, "numberReady": ready});
        let mut metadata = set["metadata"].clone();
        metadata["ownerReferences"] = json!([{"uid": metadata["uid"].take()}]);
        metadata["labels"] = set["spec"]["selector"]["matchLabels"].clone();
        let status = if self.has_pods {
            json!({"initContainerStatuses": [
                {"name": "start", "state": {"terminated": {"message": "1"}}},
                {"name": "wait", "state": {"running": {}}},
            ]})
        } else {
            json!({"conditions": [{"type": "Ready", "status": "True"}]})
        };
        let spec = json!({"nodeName": "n1"});
        self.put(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}));
        self.put(&set);
    }
}

impl Cluster for Simulation {
    fn read(&mut self, _: &[Name], _: &Progress) -> Result<Vec<Object>, Error> {
        Ok(self.objects.values().cloned().collect())
    }

    fn take(&mut self, step: &Step, facts: &Facts) -> Result<Answer, Error> {
        let record = &facts.record;
        match step {
            Step::Inspect { proxies, bgp_peers } => {
                let mut found = self.dependants.clone();
                found.node_without_proxy.take_if(|_| !proxies);
                found.bgp_peers.retain(|_| *bgp_peers);
                return Ok(Answer::Found(found));
            }
            Step::Confirm(losses) => {
                self.question = losses.join("\n");
                if !losses.is_empty() && !self.consents {
                    return Ok(Answer::Declined);
                }
            }
            Step::StoreRecord if self.loses_record => {}
            Step::StoreRecord => self.create(installation::config_map(&json!(record)))?,
            Step::Delete(deletion) | Step::FinishPurge(deletion) => {
                for id in deletion.ids() {
                    self.change()?;
                    self.objects.remove(id);
                }
            }
            Step::RemoveFinalizers(kinds) => {
                self.change()?;
                self.state.has_finalizers &= kinds.is_empty();
            }
            Step::RestoreServices(services) => {
                for service in services {
                    self.create(json!(service))?;
                }
            }
            Step::Disown => {
                self.change()?;
                self.state.is_disowned = true;
            }
            Step::StartCleanUp(namespace) => {
                let objects = json!(CHART.clean_up(record, namespace));
                for object in objects.as_array().expect("a list") {
                    self.create(object.clone())?;
                }
            }
            Step::StartPurge(namespace) => self.create(json!(CHART.purge(record, namespace)))?,
            Step::Wait(_) => {
                self.change()?;
                assert!(
                    self.changes < 1_000,
                    "the uninstall never gets past {step:?}"
                );
                self.run_controllers();
            }
            Step::TryAdmission(_) | Step::AdoptCleanUp(_) => {}
            Step::CreateNamespace | Step::Refuse { .. } | Step::Done(_) => panic!("{step:?}"),
        }
        Ok(Answer::Done)
    }
}
