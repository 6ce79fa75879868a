//! Makes the Kubernetes scheduler place pods only on nodes that can give them an address.
//!
//! This uses extended resources. Every operator replica runs a webhook that adds resource requests
//! to new pods. The leading operator writes each Node's capacity. The servers compute both the
//! requests and the capacities.

mod admission;
mod elsewhere;
mod mutation;
mod nodes;
mod webhook;

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::PodNetwork;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::arguments::Arguments;
use crate::failure::{Failure, with_timeout};
use crate::known::Directory;
use crate::network;
use crate::runner::{Runner, TaskError};
use webhook::Webhook;

/// How often the network configuration is polled at startup, until it exists.
const BEGIN_EVERY: Duration = Duration::from_secs(1);
/// How long the webhook keeps answering after a shutdown signal. A Service keeps sending requests
/// to a pod for a moment after the pod is told to stop.
const LINGER: Duration = Duration::from_secs(2);

/// The scheduling settings, as read from the ConfigMap `berth-node`.
#[derive(Clone, Debug)]
struct Settings {
    is_on: bool,
    network: PodNetwork,
}

/// Runs the admission webhook and updates the Nodes' extended resources. It does nothing without
/// `--admission-listen`.
pub struct Scheduling<'a> {
    arguments: &'a Arguments,
    kubernetes: &'a kube::Client,
    runner: &'a Runner,
    /// The current settings, or `None` until the ConfigMap `berth-node` has been read.
    settings: watch::Sender<Option<Settings>>,
}

impl<'a> Scheduling<'a> {
    pub fn new(arguments: &'a Arguments, kubernetes: &'a kube::Client, runner: &'a Runner) -> Self {
        Self {
            arguments,
            kubernetes,
            runner,
            settings: watch::Sender::new(None),
        }
    }

    /// Runs forever, polling the ConfigMap `berth-node` and serving the admission webhook once
    /// scheduling is turned on there.
    pub async fn admit_pods(&self) -> Infallible {
        let Some(address) = self.arguments.chart.admission_listen else {
            return pending().await;
        };
        let mut webhook = Webhook::new(self.arguments, self.kubernetes, address);
        let task = || self.runner.task("set up the admission webhook");
        let begin = async || {
            let updated = self.update(&mut webhook).await;
            updated.map(|()| self.settings.borrow().is_some())
        };
        task().every(BEGIN_EVERY).until(begin).await;
        task().run(async || self.update(&mut webhook).await).await
    }

    async fn update(&self, webhook: &mut Webhook<'_>) -> Result<(), TaskError> {
        if let Some(settings) = self.read_record().await? {
            self.settings.send_replace(Some(settings));
        }
        if self.is_on() {
            let kept = webhook.ensure_running(self.settings.subscribe()).await;
            kept.map_err(|error| error as TaskError)?;
        }
        Ok(())
    }

    async fn read_record(&self) -> Result<Option<Settings>, Failure> {
        let maps = Api::<ConfigMap>::namespaced(
            self.kubernetes.clone(),
            &self.arguments.lease.lease_namespace,
        );
        let record = with_timeout(maps.get_opt(network::RECORD)).await?;
        Ok(record.and_then(|record| record.data).map(|record| {
            let conflist: Value = record
                .get("conflist")
                .and_then(|text| serde_json::from_str(text).ok())
                .unwrap_or_default();
            Settings {
                is_on: network::recorded_scheduling(&record) == Some(true),
                network: PodNetwork {
                    cluster: self.arguments.cluster.clone(),
                    name: conflist["name"].as_str().unwrap_or("none").to_owned(),
                    peer_annotations: conflist["plugins"][0]["ipam"]["peer_annotations"] == true,
                },
            }
        }))
    }

    fn is_on(&self) -> bool {
        self.settings
            .borrow()
            .as_ref()
            .is_some_and(|settings| settings.is_on)
    }

    /// Runs forever, keeping the Nodes' extended resources up to date. Only the leading operator
    /// calls this.
    pub async fn publish_resources(&self, berth: &Client, objects: Directory) -> Infallible {
        if self.arguments.chart.admission_listen.is_none() {
            return pending().await;
        }
        let publisher = nodes::Publisher::new(self.kubernetes, &self.arguments.cluster, objects);
        publisher
            .run(berth, self.runner, self.settings.subscribe())
            .await
    }

    /// Delays shutdown briefly, so that the webhook keeps answering. This matters when the
    /// operator's node is drained: the other evicted pods are recreated at that moment, and each of
    /// them needs the webhook.
    pub async fn linger(&self) {
        if self.is_on() {
            sleep(LINGER).await;
        }
    }
}
