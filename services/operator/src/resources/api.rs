//! Reads and writes the custom resources of one kind through the Kubernetes API.

use k8s_openapi::api::core::v1::{Namespace, ObjectReference};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind, ObjectMeta, TypeMeta};
use kube::runtime::watcher::Config;
use kube::{Api, Resource, ResourceExt};
use serde_json::{Value, json};

use super::compact::{CompactObject, Received};
use super::condition::{Ready, Shown};
use crate::cache::{Cache, ChangeQueue, Reflector};
use crate::chain;
use crate::events::{warn_once, warning};
use crate::failure::{CONFLICT, Failure, NOT_FOUND, with_timeout};
use crate::runner::Runner;

/// The API version of Berth's custom resources, and also of Terway's PodNetworking.
const VERSION: &str = "v1beta1";
/// The finalizer on Berth's custom resources. Each object declares something in Berth's ledger,
/// such as a subnet or a claim. The finalizer keeps a deleted object in Kubernetes until that
/// ledger entry has been deleted too.
const FINALIZER: &str = "berth.io/ledger";
pub const FIELD_MANAGER: &str = "berth-operator";
/// The number of objects to request per page of a list.
const PAGE_SIZE: u32 = 500;

/// Identifies a kind of custom resource by the names in its CRD.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    group: &'static str,
    version: &'static str,
    /// The kind's name, such as "VSwitch".
    pub name: &'static str,
    pub plural: &'static str,
}

/// A client for the custom resources of one kind, across all namespaces.
pub struct Resources {
    kubernetes: kube::Client,
    resource: ApiResource,
}

/// Returns true if the object has Berth's finalizer, so that its deletion waits for the operator.
pub fn has_finalizer(object: &DynamicObject) -> bool {
    object.finalizers().iter().any(|name| name == FINALIZER)
}

/// Returns true if the object's status describes its current generation. Kubernetes also increments
/// the generation when a deletion starts.
pub fn is_observed(object: &DynamicObject) -> bool {
    object.data["status"]["observedGeneration"].as_i64() == object.metadata.generation
}

/// Returns the object's creation time in milliseconds since the Unix epoch. Kubernetes stores only
/// whole seconds.
pub fn created_wall_ms(object: &DynamicObject) -> u64 {
    let created = object.creation_timestamp();
    created.map_or(0, |time| time.0.as_millisecond().unsigned_abs())
}

/// Explains why writing an object failed. If the only cause is that somebody changed or deleted the
/// object meanwhile, this returns `None`. That is no error, because the cache will deliver the
/// object's new state.
pub fn explain_failed_write(failure: &Failure) -> Option<String> {
    if let Failure::Refused(status) = failure
        && let Some(details) = &status.details
        && status.code == NOT_FOUND
        && details.kind == "namespaces"
    {
        let name = &details.name;
        return Some(format!(
            "namespace {name} was removed before its objects, and Kubernetes allows no change to them without it; \
             run `kubectl create namespace {name}`, which frees no address, and delete it again if nobody needs it"
        ));
    }
    let is_outdated = failure.has_status(CONFLICT) || failure.has_status(NOT_FOUND);
    (!is_outdated).then(|| chain(failure))
}

// === impl Kind ===

impl Kind {
    pub(crate) const VSWITCH: Self = Self::ours("VSwitch", "vswitches");
    pub(crate) const CLAIM: Self = Self::ours("IPClaim", "ipclaims");
    pub(super) const CLAIM_TEMPLATE: Self = Self::ours("IPClaimTemplate", "ipclaimtemplates");
    pub(crate) const NODE_POOL: Self = Self::ours("NodePool", "nodepools");
    pub(super) const POD_NETWORKING: Self = Self::ours("PodNetworking", "podnetworkings");
    pub(super) const QUOTA: Self = Self::ours("IPQuota", "ipquotas");
    pub(super) const BGP_PEER: Self = Self::ours("BGPPeer", "bgppeers");
    pub(super) const TERWAY: Self = Self {
        group: "network.alibabacloud.com",
        ..Self::POD_NETWORKING
    };
    pub(super) const IPAM_CLAIM: Self = Self {
        group: "k8s.cni.cncf.io",
        version: "v1alpha1",
        name: "IPAMClaim",
        plural: "ipamclaims",
    };
    pub(super) const BERTH_KINDS: [Self; 7] = [
        Self::VSWITCH,
        Self::CLAIM,
        Self::CLAIM_TEMPLATE,
        Self::NODE_POOL,
        Self::POD_NETWORKING,
        Self::QUOTA,
        Self::BGP_PEER,
    ];

    /// Returns true if objects of this kind reserve static addresses.
    pub(super) fn holds_addresses(self) -> bool {
        [Self::CLAIM.name, Self::CLAIM_TEMPLATE.name].contains(&self.name)
    }

    const fn ours(name: &'static str, plural: &'static str) -> Self {
        let group = "berth.io";
        Self {
            group,
            version: VERSION,
            name,
            plural,
        }
    }
}

// === impl Resources ===

impl Resources {
    pub fn new(kubernetes: &kube::Client, kind: Kind) -> Self {
        let named = GroupVersionKind::gvk(kind.group, kind.version, kind.name);
        Self {
            kubernetes: kubernetes.clone(),
            resource: ApiResource::from_gvk_with_plural(&named, kind.plural),
        }
    }

    fn api(&self, namespace: Option<String>) -> Api<DynamicObject> {
        let kubernetes = self.kubernetes.clone();
        match namespace {
            Some(namespace) => Api::namespaced_with(kubernetes, &namespace, &self.resource),
            None => Api::all_with(kubernetes, &self.resource),
        }
    }

    /// Lists all objects of this kind. Returns `None` if the kind's CRD is not installed.
    pub async fn list(&self) -> Result<Option<Vec<DynamicObject>>, Failure> {
        let mut parameters = ListParams::default().limit(PAGE_SIZE);
        let mut objects = Vec::new();
        loop {
            let page = match with_timeout(self.api(None).list(&parameters)).await {
                Err(failure) if failure.has_status(NOT_FOUND) => return Ok(None),
                page => page?,
            };
            objects.extend(page.items.into_iter().map(|mut object| {
                // Drop the managed fields, which make up most of an object's size.
                object.metadata.managed_fields = None;
                object
            }));
            parameters.continue_token = page.metadata.continue_.filter(|rest| !rest.is_empty());
            if parameters.continue_token.is_none() {
                return Ok(Some(objects));
            }
        }
    }

    /// Starts a cache of all objects of this kind. Each of the `queues` receives the key of every
    /// changed object.
    pub fn cache(&self, runner: &Runner, queues: Vec<ChangeQueue>) -> Cache<CompactObject> {
        let api = Api::<Received>::all_with(self.kubernetes.clone(), &self.resource);
        Reflector::new(queues).start(runner, api, Config::default(), |received| received.object)
    }

    /// Returns true if `object` is still the latest version on the API server. It uses a list
    /// request, because the operator's role does not allow `get`.
    pub async fn is_current(&self, object: &DynamicObject) -> Result<bool, Failure> {
        let named = ListParams::default().fields(&format!("metadata.name={}", object.name_any()));
        let found = with_timeout(self.api(object.namespace()).list(&named)).await?;
        Ok(found.iter().any(|current| {
            current.uid() == object.uid() && current.resource_version() == object.resource_version()
        }))
    }

    /// Returns the name of this kind's CRD, such as "vswitches.berth.io".
    fn definition(&self) -> String {
        format!("{}.{}", self.resource.plural, self.resource.group)
    }

    /// Fetches the metadata of this kind's CRD, or returns `None` if the CRD is missing.
    pub async fn read_definition(&self) -> Result<Option<ObjectMeta>, Failure> {
        let definition = ApiResource::erase::<CustomResourceDefinition>(&());
        let api = Api::<DynamicObject>::all_with(self.kubernetes.clone(), &definition);
        let found = with_timeout(api.get_opt(&self.definition())).await?;
        Ok(found.map(|found| found.metadata))
    }

    /// Returns the uid of this kind's CRD, or `None` if the CRD is missing or being deleted.
    pub async fn definition_uid(&self) -> Result<Option<String>, Failure> {
        let found = self.read_definition().await?;
        Ok(found
            .filter(|found| found.deletion_timestamp.is_none())
            .and_then(|found| found.uid))
    }

    /// Fetches a namespace's metadata, or returns `None` if the namespace is missing. It uses a
    /// list request, because the operator's role does not allow `get`.
    pub async fn read_namespace(&self, name: &str) -> Result<Option<ObjectMeta>, Failure> {
        let named = ListParams::default().fields(&format!("metadata.name={name}"));
        let api = Api::<Namespace>::all(self.kubernetes.clone());
        let found = with_timeout(api.list(&named)).await?;
        Ok(found.into_iter().next().map(|found| found.metadata))
    }

    /// Fetches a cluster-scoped object, or returns `None` if it does not exist.
    pub async fn get(&self, name: &str) -> Result<Option<DynamicObject>, Failure> {
        with_timeout(self.api(None).get_opt(name)).await
    }

    /// Creates or updates a cluster-scoped object with server-side apply. Other fields that other
    /// clients have set are preserved.
    pub async fn apply(
        &self,
        manager: &str,
        name: &str,
        labels: Value,
        spec: Value,
    ) -> Result<(), Failure> {
        let object = Patch::Apply(json!({
            "apiVersion": self.resource.api_version,
            "kind": self.resource.kind,
            "metadata": {"name": name, "labels": labels},
            "spec": spec,
        }));
        let parameters = PatchParams::apply(manager).force();
        with_timeout(self.api(None).patch(name, &parameters, &object)).await?;
        Ok(())
    }

    /// Sets an annotation of the object, or removes it if `value` is `None`.
    pub async fn annotate(
        &self,
        object: &DynamicObject,
        key: &str,
        value: Option<&str>,
    ) -> Result<(), Failure> {
        let patch = Patch::Merge(json!({"metadata": {"annotations": {key: value}}}));
        let api = self.api(object.namespace());
        with_timeout(api.patch(&object.name_any(), &PatchParams::default(), &patch)).await?;
        Ok(())
    }

    /// Creates an object that already has Berth's finalizer.
    pub async fn create(
        &self,
        mut metadata: ObjectMeta,
        spec: Value,
    ) -> Result<DynamicObject, Failure> {
        metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
        let object = DynamicObject {
            metadata,
            ..DynamicObject::new("", &self.resource).data(json!({"spec": spec}))
        };
        with_timeout(
            self.api(object.namespace())
                .create(&PostParams::default(), &object),
        )
        .await
    }

    /// Deletes the object. Fails with a conflict if it has changed since it was read.
    pub async fn delete(&self, object: &DynamicObject) -> Result<(), Failure> {
        let parameters = DeleteParams::default().preconditions(Preconditions {
            resource_version: object.resource_version(),
            uid: None,
        });
        with_timeout(
            self.api(object.namespace())
                .delete(&object.name_any(), &parameters),
        )
        .await?;
        Ok(())
    }

    /// Adds or removes Berth's finalizer. Fails with a conflict if the object has changed since it
    /// was read.
    pub async fn set_finalizer(&self, object: &mut DynamicObject, on: bool) -> Result<(), Failure> {
        if has_finalizer(object) == on {
            return Ok(());
        }
        let all = object.finalizers().iter().map(String::as_str);
        let others = all.filter(|name| *name != FINALIZER);
        let finalizers: Vec<&str> = others.chain(on.then_some(FINALIZER)).collect();
        let patch = Patch::Merge(json!({
            "metadata": {"resourceVersion": object.resource_version(), "finalizers": finalizers},
        }));
        let api = self.api(object.namespace());
        *object =
            with_timeout(api.patch(&object.name_any(), &PatchParams::default(), &patch)).await?;
        Ok(())
    }

    /// Writes the object's status if it differs from the current one. Fails with a conflict if the
    /// object has changed since it was read.
    pub async fn set_status(
        &self,
        object: &mut DynamicObject,
        status: Value,
    ) -> Result<(), Failure> {
        if object.data["status"] != status {
            object.data["status"] = status;
            // The API server requires the kind, which the cache does not store.
            object.types = Some(TypeMeta {
                api_version: self.resource.api_version.clone(),
                kind: self.resource.kind.clone(),
            });
            let api = self.api(object.namespace());
            let name = object.name_any();
            *object =
                with_timeout(api.replace_status(&name, &PostParams::default(), &*object)).await?;
        }
        Ok(())
    }

    /// Logs a warning, and records it as an event on the object.
    pub async fn warn(&self, object: &DynamicObject, reason: &str, note: &str) {
        let regarding = object.object_ref(&self.resource);
        warn_once(&self.kubernetes, warning(regarding, "Apply", reason, note)).await;
    }

    /// Creates a warning event for the problem in `ready`, unless the object's status already shows
    /// a problem with the same reason.
    pub(super) async fn warn_if_new(&self, object: &DynamicObject, ready: &Ready) {
        if let Some(problem) = ready.problem()
            && !(is_observed(object) && Shown::read(object).has_reason(&problem.kind))
        {
            self.warn(object, &problem.kind.to_string(), &problem.message)
                .await;
        }
    }

    /// Logs a warning, and records it as an event on this kind's CRD. The CRD does not have to
    /// exist.
    pub async fn warn_of_definition(&self, reason: &str, note: &str) {
        let regarding = ObjectReference {
            api_version: Some(CustomResourceDefinition::api_version(&()).into()),
            kind: Some(CustomResourceDefinition::kind(&()).into()),
            name: Some(self.definition()),
            ..ObjectReference::default()
        };
        warn_once(&self.kubernetes, warning(regarding, "Apply", reason, note)).await;
    }
}
