//! An install without subnets: looks at the cluster, and stores what [`decide`] makes of it.
//!
//! The agents' pods wait for the ConfigMap [`DECISION`], so no node changes before it exists. It belongs to the chart's ConfigMap.
//! Upgrades therefore keep it, and an install after an uninstall decides anew.

mod cluster;
mod decide;
mod neighbours;
#[cfg(test)]
mod tests;

use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, Resource};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::beside;
use super::plan::{self, Data, SUBNETS, Values};
use crate::failure::{Failure, within};
use cluster::Cluster;
pub use decide::Decision;

pub const DECISION: &str = "berth-decision";
const AGENTS: &str = "app.kubernetes.io/name=berth,app.kubernetes.io/component=agent";
/// A look reads all nodes and pods, and may ask all nodes again.
const RETRY_EVERY: Duration = Duration::from_secs(20);

/// The keys of a subnet that Berth chooses.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Subnet {
    pub name: String,
    pub zone: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cidr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv6_cidr: Option<String>,
}

/// The attempts to decide.
#[derive(Default)]
pub struct FirstInstall {
    /// The last reason against a decision, and the time of the next look.
    undecided: Option<(String, Instant)>,
    logged: String,
}

impl FirstInstall {
    /// Returns the decision, or else the message for the user.
    pub async fn look(
        &mut self,
        kubernetes: &kube::Client,
        namespace: &str,
        values: &Values,
        record: &Data,
    ) -> Result<Result<Decision, String>, Failure> {
        if let Some((message, _)) = self
            .undecided
            .as_ref()
            .filter(|(_, next)| Instant::now() < *next)
        {
            return Ok(Err(message.clone()));
        }
        let cluster = Cluster::read(kubernetes, namespace).await?;
        let doubt =
            match decide::decide(&cluster, values.given_cidrs(), plan::recorded_port(record)) {
                Ok(decision) => return Ok(Ok(decision)),
                Err(doubt) => doubt,
            };
        let message = doubt.message();
        if self.logged != message {
            tracing::warn!("{message}");
            self.logged.clone_from(&message);
        }
        let is_waiting = matches!(doubt, decide::Doubt::Waiting(_));
        // The first surveys stand for a while, so that a new pod is not deleted at once.
        if matches!(doubt, decide::Doubt::Starting(_)) && self.undecided.is_some() {
            let pods = Api::<Pod>::namespaced(kubernetes.clone(), namespace);
            let waiting = ListParams::default()
                .labels(AGENTS)
                .fields("status.phase=Pending");
            within(pods.delete_collection(&DeleteParams::default(), &waiting)).await?;
        }
        self.undecided = (!is_waiting).then(|| (message.clone(), Instant::now() + RETRY_EVERY));
        Ok(Err(message))
    }
}

/// The subnets of the decision; none = there is none.
pub async fn subnets(maps: &Api<ConfigMap>) -> Result<Option<Vec<Subnet>>, Failure> {
    let data = within(maps.get_opt(DECISION))
        .await?
        .and_then(|map| map.data);
    Ok(data.and_then(|data| plan::recorded_subnets(&data)))
}

/// Lets the agents start. Call it once the record has the rest of the decision.
pub async fn store(
    maps: &Api<ConfigMap>,
    source: &ConfigMap,
    subnets: &[Subnet],
) -> Result<(), Failure> {
    let mut decision = ConfigMap {
        data: Some([(SUBNETS.to_owned(), json!(subnets).to_string())].into()),
        ..ConfigMap::default()
    };
    decision.metadata.name = Some(DECISION.to_owned());
    decision.metadata.owner_references = Some(Vec::from_iter(source.owner_ref(&())));
    within(maps.create(&PostParams::default(), &decision))
        .await
        .map(drop)
}

/// The Helm values that give the same install, as `--set` takes them.
pub fn chosen_values(subnets: &[Subnet], record: &Data) -> Vec<String> {
    let mut values = Vec::new();
    for (index, subnet) in subnets.iter().enumerate() {
        let keys = [
            (
                "name",
                Some(&subnet.name).filter(|name| *name != decide::NAME),
            ),
            (
                "zone",
                Some(&subnet.zone).filter(|zone| *zone != decide::ZONE),
            ),
            ("cidr", subnet.cidr.as_ref()),
            ("ipv6Cidr", subnet.ipv6_cidr.as_ref()),
        ];
        values.extend(
            keys.iter()
                .filter_map(|(key, value)| Some(format!("subnets[{index}].{key}={}", (*value)?))),
        );
    }
    values.extend(plan::recorded_port(record).map(|port| format!("network.vxlanPort={port}")));
    if let Ok(Some(beside)) = beside::read(record.get(beside::KEY)) {
        values.push(format!("network.beside.serve={}", beside.serve.as_str()));
        let lists = [
            ("cidrs", beside.cidrs),
            ("namespaces", beside.namespaces),
            ("optInNamespaces", beside.opt_in_namespaces),
        ];
        for (key, list) in lists.iter().filter(|(_, list)| !list.is_empty()) {
            values.push(format!("network.beside.{key}={{{}}}", list.join(",")));
        }
    }
    values
}
