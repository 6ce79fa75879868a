//! Creates VSwitch and NodePool objects from the Helm values. Before that, it creates the ConfigMap
//! `berth-cluster`, which records that the servers have formed a cluster.
//!
//! A server that has lost its data reads this ConfigMap at startup, and then copies the data from
//! the other servers. Without the ConfigMap, it could create a second cluster, which would assign
//! the same addresses again.
//!
//! This is why the ConfigMap is created before any subnet. Until a subnet exists, no address is
//! assigned, so a second cluster would do no harm.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::ListVSwitchesRequest;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::PostParams;
use kube::core::DynamicObject;
use kube::{Api, ResourceExt};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::failure::{CONFLICT, Failure, with_timeout};
use crate::network::{RECORD, recorded_subnets};
use crate::resources::{Kind, Resources, is_announced, is_paused};
use crate::runner::Runner;

/// The name of the ConfigMap that records that the cluster has been created. The servers read it at
/// every start.
pub const CLUSTER_CONFIG_MAP: &str = "berth-cluster";
const EXISTING_CLUSTER_ENTRY: (&str, &str) = ("BERTH_INITIAL_CLUSTER_STATE", "existing");
/// The longest pause between attempts to record that the cluster has been created. It is short
/// because the first pods are waiting for that.
const BEGIN_EVERY: Duration = Duration::from_secs(1);
/// How often the subnets and pools from the Helm values are applied again.
const APPLY_EVERY: Duration = Duration::from_secs(10);
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const OPERATOR: &str = "berth-operator";
/// The last words of the error message with which the VSwitch CRD rejects a change of zone or IP
/// family.
const IMMUTABLE: &str = "create another vSwitch";

/// A subnet or node pool from the Helm values: its name, and the spec for its object.
#[derive(Deserialize)]
struct Declared {
    name: String,
    #[serde(flatten)]
    spec: Value,
}

/// The reason why the cluster's creation cannot be recorded, or the objects from the Helm values
/// cannot be applied.
#[derive(Debug, thiserror::Error)]
enum Trouble {
    #[error("cannot read {0}: {1}")]
    File(PathBuf, std::io::Error),
    #[error("{0} is not a valid JSON list of objects with names: {1}")]
    Format(PathBuf, serde_json::Error),
    #[error(transparent)]
    Kubernetes(#[from] Failure),
    #[error("the request to Berth's servers failed")]
    Berth(#[from] berth_client::Error),
}

/// Waits until the servers have formed a cluster, and returns once the ConfigMap `berth-cluster`
/// records that.
pub async fn begin(kubernetes: &kube::Client, namespace: &str, berth: &Client, runner: &Runner) {
    let notes = Api::namespaced(kubernetes.clone(), namespace);
    let task = runner.task("confirm that the servers have formed a cluster");
    task.every(BEGIN_EVERY)
        .until(async || record_if_formed(&notes, berth).await.map(|()| true))
        .await;
}

async fn record_if_formed(notes: &Api<ConfigMap>, berth: &Client) -> Result<(), Trouble> {
    if with_timeout(notes.get_opt(CLUSTER_CONFIG_MAP))
        .await?
        .is_some()
    {
        return Ok(());
    }
    // Only a leader answers this call, so success shows that a cluster exists.
    berth
        .list_vswitches(ListVSwitchesRequest::default())
        .await?;
    Ok(record_begun(notes).await?)
}

/// Creates the ConfigMap `berth-cluster` unless it exists. Call this only after a leader has
/// answered.
pub async fn record_begun(notes: &Api<ConfigMap>) -> Result<(), Failure> {
    let (name, value) = EXISTING_CLUSTER_ENTRY;
    let mut note = ConfigMap {
        data: Some([(name.to_owned(), value.to_owned())].into()),
        ..ConfigMap::default()
    };
    note.metadata.name = Some(CLUSTER_CONFIG_MAP.to_owned());
    match with_timeout(notes.create(&PostParams::default(), &note)).await {
        Err(failure) if !failure.has_status(CONFLICT) => Err(failure),
        _ => Ok(()),
    }
}

/// Runs forever, creating a VSwitch object for each subnet that the operator chose automatically.
/// An existing object may come from an earlier install, and is left unchanged.
pub async fn keep_chosen(
    kubernetes: &kube::Client,
    namespace: &str,
    runner: &Runner,
) -> Infallible {
    let maps = Api::<ConfigMap>::namespaced(kubernetes.clone(), namespace);
    let objects = Resources::new(kubernetes, Kind::VSWITCH);
    let create = async || -> Result<(), Failure> {
        let record = with_timeout(maps.get_opt(RECORD))
            .await?
            .and_then(|record| record.data);
        for subnet in record
            .as_ref()
            .and_then(recorded_subnets)
            .unwrap_or_default()
        {
            if objects.get(&subnet.name).await?.is_none() {
                let mut spec = json!(subnet);
                spec.as_object_mut().and_then(|spec| spec.remove("name"));
                objects
                    .apply(&subnet.name, json!({MANAGED_BY: OPERATOR}), spec)
                    .await?;
            }
        }
        Ok(())
    };
    runner
        .task("create the VSwitch object of the chosen subnet")
        .run(create)
        .await
}

/// Returns true if the operator created the object, from the Helm values or from its automatic
/// choice of subnets.
pub fn is_managed(object: &DynamicObject) -> bool {
    object
        .labels()
        .get(MANAGED_BY)
        .is_some_and(|by| by == OPERATOR)
}

/// Runs forever, applying an object of the given kind for each entry in `file`. The file is read
/// again in every round.
pub async fn keep(
    kubernetes: &kube::Client,
    berth: &Client,
    runner: &Runner,
    kind: Kind,
    file: &Path,
) -> Infallible {
    let objects = Resources::new(kubernetes, kind);
    let task = runner.task(format!("create {} objects from the Helm values", kind.name));
    task.every(APPLY_EVERY)
        .run(async || apply(&objects, berth, kind, file).await)
        .await
}

async fn apply(
    objects: &Resources,
    berth: &Client,
    kind: Kind,
    file: &Path,
) -> Result<(), Trouble> {
    let text = berth_conventions::input::text_file(file)
        .map_err(|error| Trouble::File(file.into(), error))?;
    let mut declared: Vec<Declared> =
        serde_json::from_str(&text).map_err(|error| Trouble::Format(file.into(), error))?;
    declared.sort_by_key(|entry| is_announced(&entry.spec));
    for Declared { name, spec } in declared {
        let labels = json!({MANAGED_BY: OPERATOR});
        let status = match objects.apply(&name, labels, spec).await {
            Ok(()) => continue,
            Err(Failure::Refused(status)) => status,
            Err(failure) => return Err(failure.into()),
        };
        let mut note = format!(
            "Kubernetes rejected the {} {name} from the Helm values: {}; correct the value, and run `helm upgrade`",
            kind.name, status.message
        );
        match objects.get(&name).await? {
            Some(object) if status.message.contains(IMMUTABLE) => {
                if is_replaceable(&object, berth).await? {
                    // Delete the object, so that the next round recreates it from the Helm values.
                    objects.delete(&object).await?;
                    continue;
                }
                note += &format!(
                    ". To replace it, cordon the nodes, delete its pods and claims, run `kubectl delete vswitch {name}`, and uncordon the \
                     nodes when the operator has created it again"
                );
                objects.warn(&object, "ValuesRefused", &note).await;
            }
            Some(object) => objects.warn(&object, "ValuesRefused", &note).await,
            None => objects.warn_of_definition("ValuesRefused", &note).await,
        }
    }
    Ok(())
}

/// Returns true if a VSwitch object from the Helm values can safely be deleted and recreated. That
/// is the case if it was never applied to the ledger. It is also the case while all subnets are
/// unused, with no pods, claims or reservations.
async fn is_replaceable(object: &DynamicObject, berth: &Client) -> Result<bool, Trouble> {
    if !is_managed(object) || is_paused(object) {
        return Ok(false);
    }
    let list = berth.list_vswitches(Default::default()).await?;
    let is_unused = list.vswitches.iter().all(|row| {
        let mut counts = row.counts.iter().flat_map(|family| {
            [
                &family.bound,
                &family.held,
                &family.disputed,
                &family.quarantined,
            ]
        });
        row.cloud_id.is_empty() && row.reservations.is_empty() && counts.all(|count| count == "0")
    });
    Ok(object.finalizers().is_empty() || is_unused && list.next_page_token.is_empty())
}
