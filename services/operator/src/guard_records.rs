//! Ties the ConfigMaps that the chart's admission policies read to the servers' StatefulSet, and
//! checks that the API server gives the policies the current ones.
//!
//! Once the last binding for a kind of parameter is deleted, an API server keeps its last copies of
//! that kind until it restarts (kubernetes/kubernetes#130887). The policies therefore ignore a
//! ConfigMap that is older than the changed object, unless this module has renewed it.

use std::convert::Infallible;

use berth_disks::published::MEMBERS;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, PostParams};
use kube::core::PartialObjectMeta;
use kube::{Api, Resource, ResourceExt};

use crate::failure::{Failure, with_timeout};
use crate::runner::{Runner, TaskError};

/// The ConfigMap that holds the cluster version.
pub const VERSION: &str = "berth-version";
/// An annotation on the ConfigMaps berth-members and berth-version. It holds the creation time of
/// the servers' StatefulSet, and so tells the admission policies that they describe this install.
const SERVERS_CREATED: &str = "berth.io/servers-created";
/// An annotation that the operator sets on the ConfigMap berth-version in a dry run. A working
/// admission policy refuses it.
const PROBE: &str = "berth.io/guard-probe";
const GUARDS_ARE_OFF: &str = "Kubernetes would not refuse a late rollback, too few replicas or an unsafe rollout. If Berth's \
    ValidatingAdmissionPolicyBindings were deleted and created again, restart the API servers; otherwise apply this release's chart again";

/// Runs forever, renewing both ConfigMaps whenever the StatefulSet has been created again.
pub async fn keep_current(
    kubernetes: &kube::Client,
    namespace: &str,
    runner: &Runner,
) -> Infallible {
    let config_maps = Api::<ConfigMap>::namespaced(kubernetes.clone(), namespace);
    // One successful probe is enough, because a new install also starts a new operator.
    let mut is_confirmed = false;
    let task = runner.task("confirm that the admission policies work");
    task.run(async || -> Result<(), TaskError> {
        // Read the ConfigMaps before the StatefulSet. If `kubectl delete --cascade=orphan` removes
        // the owner in between, the write then fails, and does not put the deleted owner back.
        let members = with_timeout(config_maps.get_opt(MEMBERS)).await?;
        let version = with_timeout(config_maps.get_opt(VERSION)).await?;
        let Some(servers) = find_servers(kubernetes, namespace).await? else {
            return Ok(());
        };
        for stored in members.iter().chain(&version) {
            let renewed = renew(stored.clone(), &servers);
            if renewed != *stored {
                let name = renewed.name_any();
                with_timeout(config_maps.replace(&name, &PostParams::default(), &renewed)).await?;
                return Ok(());
            }
        }
        if let Some(version) = version.filter(|_| !is_confirmed) {
            probe(&config_maps, version).await?;
            is_confirmed = true;
        }
        Ok(())
    })
    .await
}

/// Returns the servers' StatefulSet, unless it is missing or being deleted.
pub async fn find_servers(
    kubernetes: &kube::Client,
    namespace: &str,
) -> Result<Option<PartialObjectMeta<StatefulSet>>, Failure> {
    // Use a list request, because the operator's role does not allow `get` on StatefulSets.
    let sets = Api::<StatefulSet>::namespaced(kubernetes.clone(), namespace);
    let by_name = ListParams::default().fields("metadata.name=berth");
    let found = with_timeout(sets.list_metadata(&by_name)).await?;
    let mut found = found.items.into_iter();
    Ok(found.find(|set| set.metadata.deletion_timestamp.is_none()))
}

/// Marks a ConfigMap as belonging to the install of `servers`.
///
/// The StatefulSet also becomes the owner of berth-version. An uninstall then deletes that
/// ConfigMap, so that the policy no longer refuses any release. berth-members outlives an
/// uninstall, as the members' data do.
pub fn renew(mut map: ConfigMap, servers: &PartialObjectMeta<StatefulSet>) -> ConfigMap {
    let created = servers.creation_timestamp();
    let annotation = created.map(|time| (SERVERS_CREATED.to_owned(), time.0.to_string()));
    map.annotations_mut().extend(annotation);
    if map.name_any() == VERSION {
        map.metadata.owner_references = Some(Vec::from_iter(servers.owner_ref(&())));
    }
    map
}

/// Succeeds if the policy refuses a dry run with the annotation [`PROBE`]. It does so only if the
/// API server's copy of the ConfigMap is current.
async fn probe(config_maps: &Api<ConfigMap>, mut version: ConfigMap) -> Result<(), TaskError> {
    version
        .annotations_mut()
        .insert(PROBE.to_owned(), String::new());
    let dry_run = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    match with_timeout(config_maps.replace(VERSION, &dry_run, &version)).await {
        Err(Failure::Refused(status)) if status.message.contains(PROBE) => Ok(()),
        Err(failure) => Err(failure.into()),
        Ok(_) => Err(GUARDS_ARE_OFF.into()),
    }
}
