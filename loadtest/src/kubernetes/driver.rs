//! Creates and deletes real pods, and tracks their progress through a single watch.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::api::{Api, CONFLICT, FORBIDDEN, Failure, NOT_FOUND, allow, items, string};
use super::namespace::{MANAGED_BY, MANAGER, Namespace};
use super::plan::Plan;
use super::tracker::{State, Tracker};
use crate::Error;
use crate::churn::{Driver, Pod};

/// The pause before a failed watch of the pods is restarted.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The timeout for fetching a pod's warning events after the pod has timed out.
const EVENTS_WITHIN: Duration = Duration::from_secs(5);

/// A [`Driver`] that runs the scenario's pods in a real Kubernetes cluster.
pub(super) struct PodDriver {
    api: Api,
    pods_path: String,
    events_path: String,
    nodes: Vec<String>,
    image: String,
    timeout: Duration,
    tracker: Tracker,
    /// Maps each kind of problem to the first message about it, for the report. The messages come
    /// from Kubernetes events, which are deleted with the namespace, so they must be saved here.
    examples: RefCell<BTreeMap<String, String>>,
}

impl PodDriver {
    pub(super) fn new(api: &Api, namespace: &Namespace, plan: &Plan, timeout: Duration) -> Self {
        Self {
            api: api.clone(),
            pods_path: namespace.path("pods"),
            events_path: namespace.path("events"),
            nodes: plan.nodes.clone(),
            image: plan.image.clone(),
            timeout,
            tracker: Tracker::default(),
            examples: RefCell::default(),
        }
    }

    /// Creates a pod in a dry run, and returns an error if the cluster would not admit it.
    pub(super) async fn check(&self) -> Result<(), Error> {
        let admitted = self
            .api
            .create_dry_run(&self.pods_path, &self.manifest("check", 0))
            .await;
        admitted.map(drop).map_err(self.api.cannot("create a pod"))
    }

    /// Watches the run's pods, and must run concurrently with the load. It returns only if the user
    /// is not allowed to watch pods.
    pub(super) async fn follow(&self) -> Error {
        let api = self.api.with_own_queue();
        let mut refusals = 0;
        loop {
            let Err(failure) = self.list_and_watch(&api).await;
            // Give up only after ten refusals in a row, because an API server that is starting
            // briefly refuses all requests.
            refusals = if failure.code == Some(FORBIDDEN) {
                refusals + 1
            } else {
                0
            };
            if refusals == 10 {
                return api.cannot("watch pods")(failure);
            }
            self.record_example(
                "the watch of the pods was restarted, so some times may be too long".to_owned(),
                &failure.message,
            );
            sleep(RETRY_AFTER).await;
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let examples = self.examples.take().into_iter();
        examples
            .map(|(problem, message)| format!("{problem}: {message}"))
            .collect()
    }

    async fn list_and_watch(&self, api: &Api) -> Result<Infallible, Failure> {
        let created = self.tracker.created();
        let list = api.list(&self.pods_path, "", "").await?;
        self.tracker.observe_list(created, &list.items);
        let mut version = list.version;
        loop {
            version = api
                .watch(&self.pods_path, version, |pod, is_deleted| {
                    self.observe(pod, is_deleted)
                })
                .await?;
        }
    }

    fn observe(&self, pod: &Value, is_deleted: bool) {
        self.tracker.observe(pod, is_deleted);
        // Add a note to the report if a container cannot run. A pod with a bad image still gets its
        // address, but the kubelet reports that address late, which distorts the measured time.
        for container in items(&pod["status"]["containerStatuses"]) {
            let waiting = &container["state"]["waiting"];
            let reason = string(&waiting["reason"]);
            if reason.contains("Image") || reason == "CrashLoopBackOff" {
                self.record_example(
                    "containers did not run, which distorts the times; check --image".to_owned(),
                    string(&waiting["message"]),
                );
            }
        }
    }

    fn manifest(&self, name: &str, node: usize) -> Value {
        json!({
            "metadata": {"name": name, "labels": {MANAGED_BY: MANAGER}},
            "spec": {
                // Bypass the scheduler, which could preempt other users' pods to make room for this
                // one.
                "nodeName": self.nodes[node],
                // With a grace period of 0, the pod object would disappear before the node has
                // released the address.
                "terminationGracePeriodSeconds": 1,
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "securityContext": {"runAsNonRoot": true, "runAsUser": 65535, "seccompProfile": {"type": "RuntimeDefault"}},
                "containers": [{
                    "name": "pod",
                    "image": self.image,
                    "imagePullPolicy": "IfNotPresent",
                    "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                }],
            },
        })
    }

    async fn create(&self, name: &str, node: usize) -> Result<(), String> {
        let mut state = self.tracker.subscribe(name);
        let created = self
            .api
            .create(&self.pods_path, &self.manifest(name, node))
            .await;
        // Treat a conflict as success. The client retries a call if the API server is busy, so an
        // earlier attempt may already have created the pod.
        allow(CONFLICT, created).map_err(|failure| self.cause(&failure))?;
        self.tracker.confirm(name);
        let settled = state.wait_for(|state| *state != State::Waiting).await;
        match settled.as_deref() {
            Ok(State::HasAddress) => Ok(()),
            Ok(State::Failed(reason)) => Err(format!("the pod failed ({reason})")),
            _ => Err("something else deleted the pod".to_owned()),
        }
    }

    async fn delete(&self, name: &str) -> Result<(), String> {
        match self.api.delete(&self.pods_path, name).await {
            Ok(_) => self.tracker.confirm(name),
            Err(failure) if failure.code == Some(NOT_FOUND) => return Ok(()),
            Err(failure) => return Err(self.cause(&failure)),
        }
        drop(
            self.tracker
                .subscribe(name)
                .wait_for(|state| *state == State::Gone)
                .await,
        );
        Ok(())
    }

    /// Runs `work`, and fails if it takes longer than the pod timeout. In that case, it looks up
    /// the pod's last warning event, which usually contains the network plugin's error. The event's
    /// reason is added to the returned error.
    async fn with_pod_timeout(
        &self,
        name: &str,
        problem: &str,
        work: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        if let Ok(outcome) = timeout(self.timeout, work).await {
            return outcome;
        }
        let cause = format!(
            "{problem} within {}",
            humantime::format_duration(self.timeout)
        );
        let fields = format!("involvedObject.name={name},type=Warning");
        if let Ok(Ok(events)) =
            timeout(EVENTS_WITHIN, self.api.list(&self.events_path, "", &fields)).await
            && let Some(event) = events.items.last()
        {
            return Err(self.record_example(
                format!("{cause} ({})", string(&event["reason"])),
                string(&event["message"]),
            ));
        }
        Err(cause)
    }

    fn cause(&self, failure: &Failure) -> String {
        let cause = match failure.code {
            Some(code) => format!("the API server answered {code}"),
            None => "the API server did not answer".to_owned(),
        };
        self.record_example(cause, &failure.message)
    }

    fn record_example(&self, problem: String, message: &str) -> String {
        self.examples
            .borrow_mut()
            .entry(problem.clone())
            .or_insert_with(|| message.to_owned());
        problem
    }
}

impl Driver for PodDriver {
    async fn start(&self, pod: &Pod) -> Result<(), String> {
        let name = unique_name(pod);
        self.with_pod_timeout(&name, "no address", self.create(&name, pod.node))
            .await
    }

    async fn stop(&self, pod: &Pod) -> Result<(), String> {
        let name = unique_name(pod);
        let outcome = self
            .with_pod_timeout(&name, "not gone", self.delete(&name))
            .await;
        self.tracker.forget(&name);
        outcome
    }
}

fn unique_name(pod: &Pod) -> String {
    if pod.is_static() {
        format!("{}-{:06}", pod.name(), pod.number)
    } else {
        pod.name()
    }
}
