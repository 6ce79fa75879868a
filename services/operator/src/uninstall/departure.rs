//! Lets the operator clean up when a user removes Berth by deleting its manifest. Unlike
//! `helm uninstall`, deleting the manifest runs no hooks.
//!
//! The deletion removes the operator's ServiceAccount and roles within milliseconds. It then waits
//! for finalizers that only the operator removes. So the operator creates a spare ServiceAccount in
//! advance, and keeps a token for that account in memory. The spare account is in no manifest, so
//! it survives the deletion.
//!
//! At shutdown, the operator checks whether its Deployment has been deleted. If so, the operator
//! uses the token to remove the finalizers, restore the servers' Services, and delete the spare
//! account.
//!
//! The operator also describes the installation in a ConfigMap, called the record, which
//! `kubectl berth uninstall` reads.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use berth_conventions::installation::{self, SERVER_SERVICES, SPARE_ACCOUNT};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Service, ServiceAccount};
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, DynamicObject};
use kube::{Api, Client, Resource};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::arguments::Arguments;
use crate::failure::{Failure, with_timeout};
use crate::resources::remove_all_finalizers;
use crate::runner::{Runner, TaskError};
use crate::{chain, cluster};

/// How often the operator checks that the ConfigMap which describes the installation is up to date.
const RECORD_EVERY: Duration = Duration::from_secs(60);
/// The pause before retrying to write the spare ServiceAccount or the ConfigMap that describes the
/// installation. A retry is needed after an error, or while some of the Helm chart's objects do not
/// exist yet.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// How often the spare ServiceAccount is applied again and gets a new token. Each token is valid
/// for an hour.
const RENEW_EVERY: Duration = Duration::from_secs(600);

/// Holds what the operator needs to clean up during an uninstall, after its own ServiceAccount and
/// roles have been deleted.
pub(crate) struct Departure<'a> {
    arguments: &'a Arguments,
    kubernetes: &'a Client,
    /// A client that uses the spare ServiceAccount's token, and the time at which the client was
    /// created.
    spare: RefCell<Option<(Client, Instant)>>,
    record: RefCell<Value>,
}

impl<'a> Departure<'a> {
    pub fn new(arguments: &'a Arguments, kubernetes: &'a Client) -> Self {
        Self {
            arguments,
            kubernetes,
            spare: RefCell::default(),
            record: RefCell::default(),
        }
    }

    fn namespace(&self) -> &str {
        &self.arguments.lease.lease_namespace
    }

    /// Runs forever. Renews the spare ServiceAccount and its token, and updates the ConfigMap that
    /// describes the installation.
    pub async fn prepare(&self, runner: &Runner) -> Infallible {
        let mut account = runner.task("keep a spare account for its own removal");
        let mut record = runner.task("record the installation for an uninstall");
        loop {
            let has_account = account.record(self.renew_account().await).is_some();
            let has_record = record.record(self.write_record().await) == Some(true);
            sleep(if has_account && has_record {
                RECORD_EVERY
            } else {
                RETRY_AFTER
            })
            .await;
        }
    }

    async fn renew_account(&self) -> Result<(), TaskError> {
        let renewed = self.spare.borrow().as_ref().map(|(_, renewed)| *renewed);
        if renewed.is_some_and(|renewed| renewed.elapsed() < RENEW_EVERY) {
            return Ok(());
        }
        let namespace = self.namespace();
        // Copy the labels of the operator's Deployment, because an admission policy may require
        // them on every new object.
        let own = find::<Deployment>(self.kubernetes, Some(namespace), "berth-operator").await?;
        let labels = &installation::untracked(&own["metadata"])["labels"];
        let role =
            json!({"metadata": {"name": SPARE_ACCOUNT, "labels": labels}, "rules": spare_rules()});
        let role = apply::<ClusterRole>(self.kubernetes, role).await?;
        // The ClusterRole owns the binding and the ServiceAccount, so that deleting the role
        // deletes all three with a single request.
        let owner = role.owner_ref(&ApiResource::erase::<ClusterRole>(&()));
        let metadata = json!({"name": SPARE_ACCOUNT, "labels": labels, "ownerReferences": [owner]});
        let binding = json!({
            "metadata": metadata,
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": SPARE_ACCOUNT},
            "subjects": [{"kind": "ServiceAccount", "name": SPARE_ACCOUNT, "namespace": namespace}],
        });
        apply::<ClusterRoleBinding>(self.kubernetes, binding).await?;
        let mut account = json!({"metadata": metadata, "automountServiceAccountToken": false});
        account["metadata"]["namespace"] = namespace.into();
        apply::<ServiceAccount>(self.kubernetes, account).await?;

        let accounts = Api::<ServiceAccount>::namespaced(self.kubernetes.clone(), namespace);
        let request = TokenRequest::default();
        let parameters = PostParams::default();
        let answer = accounts.create_token_request(SPARE_ACCOUNT, &parameters, &request);
        let status = with_timeout(answer).await?.status;
        let token = status.ok_or("the API server returned no token")?.token;
        let spare = cluster::client_with_token(self.arguments.kubeconfig.as_deref(), token).await?;
        if self.spare.replace(Some((spare, Instant::now()))).is_none() {
            info!("has a spare account for its own removal");
        }
        Ok(())
    }

    /// Writes the description of the installation to its ConfigMap, if the description has changed.
    /// Returns false if some of the Helm chart's objects are missing.
    async fn write_record(&self) -> Result<bool, Failure> {
        let name = self.namespace();
        let namespace = find::<Namespace>(self.kubernetes, None, name).await?;
        let agents = find::<DaemonSet>(self.kubernetes, Some(name), "berth-agent").await?;
        let servers = find::<StatefulSet>(self.kubernetes, Some(name), "berth").await?;
        let mut services = Vec::new();
        for service in SERVER_SERVICES {
            let api = api::<Service>(self.kubernetes, Some(name));
            let found = with_timeout(api.get_opt(service)).await?;
            services.extend(found.map(|service| json!(service)));
        }
        if agents.is_null() || servers.is_null() || services.is_empty() {
            return Ok(false);
        }
        let record = installation::describe(&namespace, &agents, &servers, &services);
        if record != *self.record.borrow() {
            apply::<ConfigMap>(self.kubernetes, installation::config_map(&record)).await?;
            self.record.replace(record);
            info!("recorded the installation");
        }
        Ok(true)
    }

    /// Cleans up at shutdown if Berth is being uninstalled, for example by removing finalizers.
    /// Does nothing if the operator is only being restarted or upgraded, or if the API server does
    /// not answer within `limit`.
    pub async fn finish_if_removed(&self, limit: Duration) {
        let Some((spare, _)) = self.spare.take() else {
            return;
        };
        if !matches!(timeout(limit, self.is_removed(&spare)).await, Ok(Ok(true))) {
            return;
        }
        match self.finish(&spare).await {
            Ok(()) => info!("Berth is being removed, so its objects have lost their finalizers"),
            Err(failure) => warn!(
                reason = chain(&failure),
                "cannot finish Berth's removal; unless another operator has, run `kubectl berth uninstall`"
            ),
        }
    }

    async fn is_removed(&self, spare: &Client) -> Result<bool, Failure> {
        let name = self.namespace();
        let is_gone =
            |object: Value| object.is_null() || !object["metadata"]["deletionTimestamp"].is_null();
        Ok(
            is_gone(find::<Deployment>(spare, Some(name), "berth-operator").await?)
                || is_gone(find::<Namespace>(spare, None, name).await?),
        )
    }

    async fn finish(&self, spare: &Client) -> Result<(), Failure> {
        remove_all_finalizers(spare).await?;
        // Re-create the servers' Services if they were deleted. Their IP addresses are stored in
        // the servers' data, so a later install needs the same addresses.
        let record = self.record.take();
        for service in record["services"].as_array().into_iter().flatten() {
            let name = service["metadata"]["name"].as_str().unwrap_or_default();
            let services = api::<Service>(spare, Some(self.namespace()));
            if with_timeout(services.get_opt(name)).await?.is_none()
                && let Err(failure) = apply::<Service>(spare, service.clone()).await
            {
                // This is expected if the namespace is being deleted too.
                info!(name, reason = chain(&failure), "cannot restore a Service");
            }
        }
        let roles = api::<ClusterRole>(spare, None);
        with_timeout(roles.delete(SPARE_ACCOUNT, &DeleteParams::background())).await?;
        Ok(())
    }
}

/// Returns the spare account's rights. Kubernetes lets the operator grant only rights that it has.
fn spare_rules() -> Value {
    json!([
        {
            "apiGroups": ["berth.io"],
            "resources": ["vswitches", "ipclaims", "ipclaimtemplates", "ipquotas", "nodepools", "podnetworkings", "bgppeers"],
            "verbs": ["list", "patch"],
        },
        {"apiGroups": ["apps"], "resources": ["deployments"], "resourceNames": ["berth-operator"], "verbs": ["list"]},
        {"apiGroups": [""], "resources": ["namespaces"], "verbs": ["list"]},
        {"apiGroups": [""], "resources": ["services"], "resourceNames": SERVER_SERVICES, "verbs": ["get", "create", "patch"]},
        {"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"], "resourceNames": [SPARE_ACCOUNT], "verbs": ["delete"]},
    ])
}

fn api<K: Resource<DynamicType = ()>>(
    kubernetes: &Client,
    namespace: Option<&str>,
) -> Api<DynamicObject> {
    let kind = ApiResource::erase::<K>(&());
    match namespace {
        Some(namespace) => Api::namespaced_with(kubernetes.clone(), namespace, &kind),
        None => Api::all_with(kubernetes.clone(), &kind),
    }
}

/// Fetches an object, or returns `Null` if it is missing. It uses a list request, because the
/// operator's role does not allow `get`.
async fn find<K: Resource<DynamicType = ()>>(
    kubernetes: &Client,
    namespace: Option<&str>,
    name: &str,
) -> Result<Value, Failure> {
    let named = ListParams::default().fields(&format!("metadata.name={name}"));
    let mut found = with_timeout(api::<K>(kubernetes, namespace).list(&named)).await?;
    Ok(json!(found.items.pop()))
}

/// Creates or updates an object with server-side apply. We use it because RBAC can restrict a
/// `patch` request to one object name, which it cannot do for a `create` request.
async fn apply<K: Resource<DynamicType = ()>>(
    kubernetes: &Client,
    mut object: Value,
) -> Result<DynamicObject, Failure> {
    object["apiVersion"] = K::api_version(&()).into();
    object["kind"] = K::kind(&()).into();
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let objects = api::<K>(kubernetes, object["metadata"]["namespace"].as_str());
    let parameters = PatchParams::apply("berth-operator").force();
    with_timeout(objects.patch(name, &parameters, &Patch::Apply(&object))).await
}
