//! The chart's subnets and pools as objects, and the note that the cluster has begun.
//!
//! The note comes first. A server that has lost its data reads it at its next start, and gets its data back from the others.
//! Without it the servers would begin a second cluster, which gave out the same addresses again. Before there is a subnet no
//! address is anybody's, so until then nothing is lost by beginning anew.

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

use crate::failure::{CONFLICT, Failure, within};
use crate::network::{RECORD, recorded_subnets};
use crate::resources::{Kind, Resources, is_announced, is_paused};
use crate::runner::Runner;

/// The servers' starts read it.
pub const NOTE: &str = "berth-cluster";
const BEGUN: (&str, &str) = ("BERTH_INITIAL_CLUSTER_STATE", "existing");
/// The first pod waits for the note.
const BEGIN_EVERY: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_secs(10);
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const OPERATOR: &str = "berth-operator";
/// The definition of VSwitch ends its refusal of another zone or family with these words.
const IMMUTABLE: &str = "create another vSwitch";

/// A subnet or pool, as the chart's values have it.
#[derive(Deserialize)]
struct Declared {
    name: String,
    #[serde(flatten)]
    spec: Value,
}

/// What is in the way.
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

/// Returns when the note is there.
pub async fn begin(kubernetes: &kube::Client, namespace: &str, berth: &Client, runner: &Runner) {
    let notes = Api::namespaced(kubernetes.clone(), namespace);
    let task = runner.task("confirm that the servers have formed a cluster");
    task.every(BEGIN_EVERY)
        .until(async || note(&notes, berth).await.map(|()| true))
        .await;
}

async fn note(notes: &Api<ConfigMap>, berth: &Client) -> Result<(), Trouble> {
    if within(notes.get_opt(NOTE)).await?.is_some() {
        return Ok(());
    }
    // Only a leader answers that.
    berth
        .list_vswitches(ListVSwitchesRequest::default())
        .await?;
    Ok(record_begun(notes).await?)
}

/// Creates the note, unless it exists. Call it only after a leader has answered.
pub async fn record_begun(notes: &Api<ConfigMap>) -> Result<(), Failure> {
    let (name, value) = BEGUN;
    let mut note = ConfigMap {
        data: Some([(name.to_owned(), value.to_owned())].into()),
        ..ConfigMap::default()
    };
    note.metadata.name = Some(NOTE.to_owned());
    match within(notes.create(&PostParams::default(), &note)).await {
        Err(failure) if !failure.is(CONFLICT) => Err(failure),
        _ => Ok(()),
    }
}

/// Creates the subnets that an install without any has chosen. An object that exists may be an earlier install's, and keeps its fields.
pub async fn keep_chosen(
    kubernetes: &kube::Client,
    namespace: &str,
    runner: &Runner,
) -> Infallible {
    let maps = Api::<ConfigMap>::namespaced(kubernetes.clone(), namespace);
    let objects = Resources::new(kubernetes, Kind::VSWITCH);
    let create = async || -> Result<(), Failure> {
        let record = within(maps.get_opt(RECORD))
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

/// Whether the operator has made the object from the values or the install's decision.
pub fn is_managed(object: &DynamicObject) -> bool {
    object
        .labels()
        .get(MANAGED_BY)
        .is_some_and(|by| by == OPERATOR)
}

/// Keeps an object for each entry of the file, which may change.
pub async fn keep(
    kubernetes: &kube::Client,
    berth: &Client,
    runner: &Runner,
    kind: Kind,
    file: &Path,
) -> Infallible {
    let objects = Resources::new(kubernetes, kind);
    let task = runner.task(format!("create {} objects from the Helm values", kind.name));
    task.every(LOOK_EVERY)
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
    declared.sort_by_key(|one| is_announced(&one.spec));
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
                    // The next round creates it from the values.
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

/// Whether the chart's VSwitch was never stored, or the cluster has nothing to lose yet: no pod, claim or reservation in any subnet.
async fn is_replaceable(object: &DynamicObject, berth: &Client) -> Result<bool, Trouble> {
    if !is_managed(object) || is_paused(object) {
        return Ok(false);
    }
    let list = berth.list_vswitches(Default::default()).await?;
    let is_unused = list.vswitches.iter().all(|row| {
        let mut counts = row
            .counts
            .iter()
            .flat_map(|one| [&one.bound, &one.held, &one.disputed, &one.quarantined]);
        row.cloud_id.is_empty() && row.reservations.is_empty() && counts.all(|count| count == "0")
    });
    Ok(object.finalizers().is_empty() || is_unused && list.next_page_token.is_empty())
}
