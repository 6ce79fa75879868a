//! Creates VSwitch and NodePool objects from the Helm values. Before that, it creates the ConfigMap
//! `berth-cluster`, which records that the servers have formed a cluster.
//!
//! A server that has lost its data reads this ConfigMap at startup, and then copies the data from
//! the other servers. Without the ConfigMap, it could create a second cluster, which would assign
//! the same addresses again.
//!
//! This is why the ConfigMap is created before any subnet. Until a subnet exists, no address is
//! assigned, so a second cluster would do no harm.

mod chosen;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_client::Client;
use berth_conventions::annotations::VALUES_REFUSED;
use berth_conventions::reason::Reason;
use berth_proto::v1::ListVSwitchesRequest;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::PostParams;
use kube::core::DynamicObject;
use kube::{Api, ResourceExt};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::failure::{CONFLICT, Failure, with_timeout};
use crate::resources::{FIELD_MANAGER, Kind, Resources, is_announced, is_paused};
use crate::runner::Runner;
use chosen::Chosen;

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
    /// The field manager under which the spec is applied.
    #[serde(skip, default = "field_manager")]
    manager: &'static str,
}

fn field_manager() -> &'static str {
    FIELD_MANAGER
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
    crate::owned::mark(&mut note);
    match with_timeout(notes.create(&PostParams::default(), &note)).await {
        Err(failure) if !failure.has_status(CONFLICT) => Err(failure),
        _ => Ok(()),
    }
}

/// Returns true if the operator created the object, from the Helm values or from its automatic
/// choice of subnets.
pub fn is_managed(object: &DynamicObject) -> bool {
    object
        .labels()
        .get(MANAGED_BY)
        .is_some_and(|by| by == OPERATOR)
}

/// Runs forever, and applies a VSwitch object for each entry in `file` and for each subnet that
/// Berth chose automatically. If the chart has a ConfigMap in `namespace`, `source` is its name.
pub async fn keep_subnets(
    kubernetes: &kube::Client,
    berth: &Client,
    runner: &Runner,
    file: &Path,
    namespace: &str,
    source: Option<&str>,
) -> Infallible {
    let Some(source) = source else {
        return keep(kubernetes, berth, runner, Kind::VSWITCH, file).await;
    };
    let maps = Api::<ConfigMap>::namespaced(kubernetes.clone(), namespace);
    let task = runner.task("wait for the choice of a subnet");
    task.every(BEGIN_EVERY)
        .until(async || {
            Chosen::read(&maps, source)
                .await
                .map(|chosen| !chosen.is_pending())
        })
        .await;
    let objects = Resources::new(kubernetes, Kind::VSWITCH);
    let apply_all = async || -> Result<(), Trouble> {
        let chosen = Chosen::read(&maps, source).await?;
        runner.set_finding(Reason::ValuesRefused, "defaultSubnet", chosen.refusal());
        let mut declared = read(file)?;
        declared.extend(chosen.changes(&objects).await?);
        apply(&objects, berth, runner, Kind::VSWITCH, declared).await
    };
    let task = runner.task("create VSwitch objects from the Helm values");
    task.every(APPLY_EVERY).run(apply_all).await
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
        .run(async || apply(&objects, berth, runner, kind, read(file)?).await)
        .await
}

fn read(file: &Path) -> Result<Vec<Declared>, Trouble> {
    let text = berth_conventions::input::text_file(file)
        .map_err(|error| Trouble::File(file.into(), error))?;
    serde_json::from_str(&text).map_err(|error| Trouble::Format(file.into(), error))
}

/// Applies each entry in `declared` as a Kubernetes object. If Kubernetes refuses an entry, this
/// function reports a finding and annotates the existing object. The annotation makes the object's
/// status show the mismatch with the Helm values.
async fn apply(
    objects: &Resources,
    berth: &Client,
    runner: &Runner,
    kind: Kind,
    mut declared: Vec<Declared>,
) -> Result<(), Trouble> {
    declared.sort_by_key(|entry| is_announced(&entry.spec));
    let mut refusals = BTreeMap::new();
    for entry in declared {
        let name = entry.name.clone();
        if let Some(note) = try_apply(objects, berth, kind, entry).await? {
            refusals.insert(name, note);
        }
    }
    let message = Vec::from_iter(refusals.values().map(String::as_str)).join(". ");
    let message = Some(message).filter(|message| !message.is_empty());
    runner.set_finding(Reason::ValuesRefused, kind.plural, message);
    for object in objects.list().await?.unwrap_or_default() {
        let note = refusals.get(&object.name_any());
        if object.annotations().get(VALUES_REFUSED) != note {
            let note = note.map(String::as_str);
            objects.annotate(&object, VALUES_REFUSED, note).await?;
        }
    }
    Ok(())
}

/// Applies one entry. Returns an explanation for the user if Kubernetes refuses it.
async fn try_apply(
    objects: &Resources,
    berth: &Client,
    kind: Kind,
    entry: Declared,
) -> Result<Option<String>, Trouble> {
    let name = &entry.name;
    let labels = json!({MANAGED_BY: OPERATOR});
    let status = match objects.apply(entry.manager, name, labels, entry.spec).await {
        Ok(()) => return Ok(None),
        // A 5xx status means that the API server has a problem, and not that the Helm values are
        // wrong.
        Err(Failure::Refused(status)) if status.code < 500 => status,
        Err(failure) => return Err(failure.into()),
    };
    let mut note = format!(
        "Kubernetes rejected the {} {name} from the Helm values: {}; correct the value, and run `helm upgrade`",
        kind.name, status.message
    );
    let reason = Reason::ValuesRefused.name();
    let Some(object) = objects.get(name).await? else {
        objects.warn_of_definition(reason, &note).await;
        return Ok(Some(note));
    };
    if status.message.contains(IMMUTABLE) {
        if is_replaceable(&object, berth).await? {
            // Delete the object, so that the next round recreates it from the Helm values.
            objects.delete(&object).await?;
            return Ok(None);
        }
        note += &format!(
            ". To replace it, cordon the nodes, delete its pods and claims, run `kubectl delete vswitch {name}`, and uncordon the \
             nodes when the operator has created it again"
        );
    }
    objects.warn(&object, reason, &note).await;
    Ok(Some(note))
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
