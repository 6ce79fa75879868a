//! Handles an install in which Berth chooses its own subnet. It inspects the cluster, lets
//! [`decide`] choose the subnets and network settings, and stores the result in the ConfigMap
//! [`DECISION`].
//!
//! The agents' pods wait for that ConfigMap, so no node is changed before the choice is made. Its
//! owner is the chart's ConfigMap. So the choice survives upgrades, but is deleted by an uninstall
//! and made again by the next install.

mod cluster;
mod decide;
mod neighbours;
mod ranges;
mod subnet;
#[cfg(test)]
mod tests;

use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, Resource};
use tokio::time::Instant;
use tracing::warn;

use super::beside;
use super::plan::{self, Data, Values};
use crate::failure::{Failure, with_timeout};
use cluster::Cluster;
pub use decide::Decision;
use decide::{Given, UndecidedReason};
pub use subnet::{DefaultSubnet, Subnet};

pub const DECISION: &str = "berth-decision";
const AGENTS: &str = "app.kubernetes.io/name=berth,app.kubernetes.io/component=agent";
/// The longest pause between two attempts to choose the subnets. Each attempt reads all nodes and
/// pods, so the pause starts short and grows to this value.
const MAX_INSPECTION_PAUSE: Duration = Duration::from_secs(20);
/// The longest pause between two surveys of the nodes' networks. A survey runs in an init container
/// of each agent pod, so repeating it means deleting all pending agent pods. That is costly, so the
/// pause starts short and grows to this value.
const SURVEY_EVERY: Duration = Duration::from_secs(300);

/// Tracks the attempts to choose the subnets for an install that has none, so that retries can back
/// off.
#[derive(Default)]
pub struct FirstInstall {
    undecided: Option<Undecided>,
}

struct Undecided {
    message: String,
    since: Instant,
    inspected_at: Instant,
    surveyed_at: Instant,
}

impl FirstInstall {
    /// Inspects the cluster, and returns the chosen subnets and network settings. If it cannot
    /// choose yet, the inner `Err` holds an explanation for the user.
    pub async fn try_decide(
        &mut self,
        kubernetes: &kube::Client,
        namespace: &str,
        values: &Values,
        record: &Data,
    ) -> Result<Result<Decision, String>, Failure> {
        if let Some(last) = &self.undecided
            && last.inspected_at.elapsed() < MAX_INSPECTION_PAUSE.min(last.since.elapsed() / 8)
        {
            return Ok(Err(last.message.clone()));
        }
        let mut cluster = Cluster::read(kubernetes, namespace).await?;
        let earlier = plan::recorded_subnets(record).unwrap_or_default();
        cluster.add_earlier_subnets(earlier, &values.subnets.listed_cidrs());
        let given = Given {
            other_cidrs: values.given_cidrs().to_vec(),
            default_subnet: values.subnets.default_subnet.clone(),
            listed_names: values.subnets.listed_names(),
            listed_cidrs: values.subnets.listed_cidrs(),
            last_port: plan::recorded_port(record),
        };
        let doubt = match decide::decide(&cluster, &given) {
            Ok(decision) => return Ok(Ok(decision)),
            Err(doubt) => doubt,
        };
        let now = Instant::now();
        let state = self.undecided.get_or_insert(Undecided {
            message: String::new(),
            since: now,
            inspected_at: now,
            surveyed_at: now,
        });
        state.inspected_at = now;
        if state.message != doubt.message() {
            state.message = doubt.message();
            warn!("{}", state.message);
        }
        let pause = (state.since.elapsed() / 4).clamp(MAX_INSPECTION_PAUSE, SURVEY_EVERY);
        if matches!(
            doubt,
            UndecidedReason::Unsure(_) | UndecidedReason::Range(_)
        ) && state.surveyed_at.elapsed() >= pause
        {
            let pods = Api::<Pod>::namespaced(kubernetes.clone(), namespace);
            let waiting = ListParams::default()
                .labels(AGENTS)
                .fields("status.phase=Pending");
            state.surveyed_at = now;
            with_timeout(pods.delete_collection(&DeleteParams::default(), &waiting)).await?;
        }
        Ok(Err(state.message.clone()))
    }
}

/// Reads the automatically chosen settings from the ConfigMap `berth-decision`, or returns `None`
/// if it does not exist. The keys are the same as in `berth-node`.
pub async fn read(maps: &Api<ConfigMap>) -> Result<Option<Data>, Failure> {
    Ok(with_timeout(maps.get_opt(DECISION))
        .await?
        .and_then(|map| map.data))
}

/// Creates the ConfigMap `berth-decision`, which lets the agents start. Call this only after the
/// decision has been written to `berth-node`.
pub async fn store(
    maps: &Api<ConfigMap>,
    source: &ConfigMap,
    decision: Data,
) -> Result<(), Failure> {
    let mut map = ConfigMap {
        data: Some(decision),
        ..ConfigMap::default()
    };
    map.metadata.name = Some(DECISION.to_owned());
    map.metadata.owner_references = Some(Vec::from_iter(source.owner_ref(&())));
    with_timeout(maps.create(&PostParams::default(), &map))
        .await
        .map(drop)
}

/// Returns the automatically chosen settings as arguments for Helm's `--set`, with which the user
/// can reproduce the install.
pub fn chosen_values(record: &Data) -> Vec<String> {
    let Some(mut values) = plan::recorded_subnet_values(record) else {
        return Vec::new();
    };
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
