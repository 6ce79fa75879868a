//! Chooses the cluster's network mode, and generates the nodes' configuration from it.
//!
//! The Helm chart passes its values in a ConfigMap. The operator stores its last choice in another
//! ConfigMap, `berth-node`, which the code calls the record. An upgrade that sets no value keeps
//! the recorded choice. The agents' pods also read their CNI configuration and flags from the
//! record.

mod beside;
mod calico;
pub mod failed_sandboxes;
pub mod first_install;
mod opt_in;
mod other_network;
mod plan;
mod policy_mode;
mod service_cidrs;
mod subnet_values;
pub mod surroundings;

use std::convert::Infallible;
use std::time::Duration;

use berth_conventions::reason::Reason;
use berth_proto::v1::NetworkPolicyMode;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::PostParams;
use kube::{Api, Resource};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::events::{warn_once, warning};
use crate::failure::{Failure, with_timeout};
use crate::runner::Runner;
use crate::{certificates, subnets};
use first_install::FirstInstall;
use opt_in::OptIn;
use plan::{Data, NetworkChoice, Values};
pub use plan::{recorded_scheduling, recorded_subnets};
pub use policy_mode::PolicyMode;
pub use subnet_values::SubnetValues;

/// The name of the ConfigMap in which the operator records the chosen network settings and the
/// nodes' configuration.
pub const RECORD: &str = "berth-node";
/// The names of ConfigMaps whose existence shows that Berth has already run in this cluster. The
/// current release creates them only after the ConfigMap `berth-node`. So if one of them exists and
/// `berth-node` does not, an older release created it.
const EARLIER_RUN_MARKERS: [&str; 2] = [certificates::PUBLIC, subnets::CLUSTER_CONFIG_MAP];
/// The longest pause between attempts to write the network configuration at startup. It is short
/// because the first pods wait for that configuration.
const BEGIN_EVERY: Duration = Duration::from_secs(1);
const TASK: &str = "write the network configuration for nodes";
const SUBJECT: &str = "install";
/// The subject of the finding that is reported when one of the Helm values `network.*` cannot be
/// applied.
const VALUES: &str = "network";
/// How often the cluster's Service CIDRs are looked up again.
const SERVICE_CIDRS_EVERY: Duration = Duration::from_secs(60);

/// Keeps the ConfigMap `berth-node`, which holds the nodes' network configuration, in line with the
/// Helm values.
pub struct Network {
    kubernetes: kube::Client,
    namespace: String,
    /// The name of the ConfigMap in which the chart passes its network values.
    source: String,
    /// The last known contents of `berth-node`, which are used to restore it if it is deleted.
    last: Option<Data>,
    /// True if the cluster's network mode is already fixed. That is the case if the ConfigMap
    /// `berth-node` records a mode, or if an older release of Berth has run in this cluster.
    is_decided: bool,
    service_cidrs_checked_at: Option<Instant>,
    first_install: FirstInstall,
    opt_in: OptIn,
    /// Publishes the configured NetworkPolicy mode, which the operator reports to the servers.
    policy_mode: watch::Sender<NetworkPolicyMode>,
}

/// The reason why the nodes' network configuration cannot be written.
#[derive(Debug, thiserror::Error)]
enum Trouble {
    #[error("the ConfigMap {0} is invalid: {1}; run `helm upgrade` to restore it")]
    Values(String, String),
    #[error(
        "cannot parse the key \"choice\" in the ConfigMap {RECORD}: {0}; set the Helm value network.mode to overwrite it"
    )]
    Record(serde_json::Error),
    #[error("cannot apply the Helm value network.beside: {0}")]
    Beside(String),
    #[error(transparent)]
    Kubernetes(#[from] Failure),
}

// === impl Network ===

impl Network {
    pub fn new(
        kubernetes: &kube::Client,
        namespace: &str,
        source: &str,
        policy_mode: watch::Sender<NetworkPolicyMode>,
    ) -> Self {
        Self {
            kubernetes: kubernetes.clone(),
            namespace: namespace.to_owned(),
            source: source.to_owned(),
            last: None,
            is_decided: false,
            service_cidrs_checked_at: None,
            first_install: FirstInstall::default(),
            opt_in: OptIn::default(),
            policy_mode,
        }
    }

    /// Writes the network configuration at startup, and returns once the network mode is fixed. It
    /// does not wait for the Lease, because during an upgrade an older operator may still hold it.
    pub async fn write_at_startup(&mut self, runner: &Runner) {
        let task = runner.task(TASK).every(BEGIN_EVERY);
        task.until(async || match self.update(None).await {
            Err(trouble) if !self.is_decided => Err(trouble),
            // The mode is already fixed, so continue despite any error. The leading operator
            // reports invalid values later.
            _ => Ok(true),
        })
        .await;
    }

    /// Runs forever, updating the network configuration when the Helm values or the Service CIDRs
    /// change.
    pub async fn keep_updated(&mut self, runner: &Runner) -> Infallible {
        let update = async || {
            let outcome = self.update(Some(runner)).await;
            if let Err(refusal @ Trouble::Beside(_)) = &outcome {
                runner.set_finding(Reason::ValuesRefused, VALUES, Some(refusal.to_string()));
            }
            outcome
        };
        runner.task(TASK).run(update).await
    }

    /// Recomputes the nodes' network configuration, and writes it to `berth-node` if it changed.
    /// `leader` is set only on the leading operator, which also chooses the subnets if the Helm
    /// values ask for that.
    async fn update(&mut self, leader: Option<&Runner>) -> Result<(), Trouble> {
        let maps = Api::<ConfigMap>::namespaced(self.kubernetes.clone(), &self.namespace);
        // Check for signs of an earlier run before reading `berth-node`. In the other order, a
        // second operator could create all the ConfigMaps between the two reads, and a new cluster
        // would look like an old one.
        let has_run = self.is_decided || has_run(&maps).await?;
        let record = with_timeout(maps.get_opt(RECORD)).await?;
        self.is_decided = has_run || record.is_some();
        let stored = record.as_ref().and_then(|record| record.data.clone());
        let mut before = stored
            .clone()
            .or_else(|| self.last.clone())
            .unwrap_or_default();
        // Publish the recorded policy mode now, in case the Helm values turn out to be invalid. The
        // agents then keep using the recorded mode.
        self.publish(plan::recorded_policy(&before));

        // Read the values from the API server, because a mounted ConfigMap may be a minute old.
        let source = with_timeout(maps.get(&self.source)).await?;
        let wanted = source.data.clone().unwrap_or_default();
        let mut values =
            Values::read(&wanted).map_err(|why| Trouble::Values(self.source.clone(), why))?;
        let recorded = match NetworkChoice::recorded(&before) {
            Err(error) if !values.has_choice() => return Err(Trouble::Record(error)),
            recorded => recorded.ok().flatten(),
        };
        let choice = values.choose(recorded, has_run);
        // Read the subnets and settings that the operator chose automatically at the first install.
        // They still apply after the user has added `subnets` to the Helm values.
        let known = first_install::read(&maps).await?;
        let mut decided = None;
        if values.subnets.is_automatic && known.is_none() {
            match leader {
                Some(runner) => decided = self.decide(&values, &before, runner).await?,
                // Only the leading operator can choose the subnets. Until it has, a standby
                // operator leaves the ConfigMap `berth-node` unchanged. Agents of an earlier
                // install might still be using that ConfigMap.
                None if stored.is_some() => return Ok(()),
                None => {}
            }
        }
        if let Some(decision) = known.as_ref().or(decided.as_ref()) {
            values.apply_decision(decision);
            // Copy the decision (the automatically chosen subnets and settings) into `before`, the
            // previous contents of the ConfigMap `berth-node`. This is needed in two cases:
            // - The decision is new, so it must override what an earlier install recorded.
            // - `berth-node` was lost, so the stored decision replaces its contents.
            if decided.is_some() || before.is_empty() {
                before.extend(decision.clone());
            }
        }
        if let Some(runner) = leader.filter(|_| !values.is_undecided()) {
            runner.set_finding(Reason::InstallUndecided, SUBJECT, None);
        }
        values
            .choose_beside(&wanted, &before, &choice)
            .map_err(Trouble::Beside)?;
        if let Some(setting) = values.open_beside().filter(|_| leader.is_some()) {
            self.opt_in.narrow(&self.kubernetes, setting).await?;
        }
        let service_cidrs = self.service_cidrs(&choice, &before).await;
        let policy = if choice.is_secondary_only() {
            // Berth serves only secondary networks, so the cluster's main CNI plugin is responsible
            // for NetworkPolicies.
            Some(PolicyMode::Off)
        } else {
            values.choose_policy(&before, self.is_decided)
        };
        let mut data = values.record(&choice, policy, &service_cidrs);
        data.extend(values.choose_scheduling(&before, self.is_decided));
        data.extend(values.choose_data_path(&before, self.is_decided));
        data.extend(values.choose_flows(&before, self.is_decided, &choice));
        data.extend(values.choose_port(&before));
        data.extend(values.keep_earlier_subnets(&before));
        if stored.as_ref() != Some(&data) {
            write(&maps, record, &data).await?;
            info!(%choice, ?policy, ?service_cidrs, "wrote the nodes' network configuration");
        }
        if let Some(decision) = decided {
            first_install::store(&maps, &source, decision).await?;
            info!(values = ?first_install::chosen_values(&data), "chose the install's values");
        }
        self.last = Some(data);
        self.is_decided = true;
        self.publish(policy);
        let unused = values.unused_value_warning(&choice);
        if let Some(runner) = leader {
            runner.set_finding(Reason::ValuesRefused, VALUES, unused.clone());
        }
        if let Some(note) = unused {
            let event = warning(source.object_ref(&()), "Configure", "ValuesUnused", &note);
            warn_once(&self.kubernetes, event).await;
        }
        Ok(())
    }

    /// Tries to choose the subnets and network settings.
    /// Returns them as entries for the ConfigMap `berth-node`. If no choice is possible yet, it
    /// reports the reason to the servers and returns `None`.
    async fn decide(
        &mut self,
        values: &Values,
        record: &Data,
        runner: &Runner,
    ) -> Result<Option<Data>, Failure> {
        match self
            .first_install
            .try_decide(&self.kubernetes, &self.namespace, values, record)
            .await?
        {
            Ok(decision) => Ok(Some(plan::entries(&decision))),
            Err(message) => {
                runner.set_finding(Reason::InstallUndecided, SUBJECT, Some(message));
                Ok(None)
            }
        }
    }

    fn publish(&self, policy: Option<PolicyMode>) {
        self.policy_mode.send_replace(PolicyMode::to_proto(policy));
    }

    /// Returns the cluster's Service CIDRs, which are looked up at most once a minute. If the
    /// lookup finds none, it returns those recorded in `berth-node`. An empty result is not an
    /// error, because the overlay network also works without them.
    async fn service_cidrs(&mut self, choice: &NetworkChoice, record: &Data) -> Vec<String> {
        let is_fresh = |asked: Instant| asked.elapsed() < SERVICE_CIDRS_EVERY;
        if choice.needs_service_cidrs() && !self.service_cidrs_checked_at.is_some_and(is_fresh) {
            let is_first = self
                .service_cidrs_checked_at
                .replace(Instant::now())
                .is_none();
            let found = service_cidrs::find(&self.kubernetes, &self.namespace).await;
            if !found.is_empty() {
                return found;
            }
            // Warn only once if the Helm values list `node_cidrs`, because those may already
            // include the Service CIDRs.
            if is_first || choice.node_cidrs().is_empty() {
                warn!(
                    "cannot discover the cluster's Service CIDRs; list them in the Helm value network.plugin.node_cidrs, \
                     so that pods with an ENI or ipvlan interface can reach Services"
                );
            }
        }
        plan::recorded_service_cidrs(record)
    }
}

async fn has_run(maps: &Api<ConfigMap>) -> Result<bool, Failure> {
    for name in EARLIER_RUN_MARKERS {
        if with_timeout(maps.get_opt(name)).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Creates or replaces the ConfigMap `berth-node`. Kubernetes rejects the write if another operator
/// has changed it since `record` was read.
async fn write(
    maps: &Api<ConfigMap>,
    record: Option<ConfigMap>,
    data: &Data,
) -> Result<ConfigMap, Failure> {
    let exists = record.is_some();
    let mut record = record.unwrap_or_default();
    record.metadata.name = Some(RECORD.to_owned());
    record.data = Some(data.clone());
    let options = PostParams::default();
    if exists {
        with_timeout(maps.replace(RECORD, &options, &record)).await
    } else {
        crate::owned::mark(&mut record);
        with_timeout(maps.create(&options, &record)).await
    }
}
