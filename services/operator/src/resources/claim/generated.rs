//! Generates an IPClaim object for each claim (static address) in the ledger that has no
//! user-written IPClaim. If a user deletes the generated object, the claim is freed.
//!
//! The ledger is the source of truth, so a generated object never creates or extends a claim. The
//! object's name contains the claim's id, and deleting the object can free only that claim.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use berth_conventions::generated_claim;
use berth_proto::v1::{Change, Claim, DeleteClaimRequest, ListClaimsRequest, is_egress_claim};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::core::{DynamicObject, ObjectMeta};
use kube::runtime::reflector::Store;
use kube::{Api, ResourceExt};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::{IpClaim, changes};
use crate::chain;
use crate::failure::{CONFLICT, FORBIDDEN, Failure, NOT_FOUND, with_timeout};
use crate::resources::api::{Key, Resources, has_finalizer, is_observed};
use crate::resources::condition::Ready;
use crate::resources::controller::{is_deleted, is_paused};
use crate::resources::spec::{Problem, Row, Spec, Versions};
use crate::resources::{Context, DEBOUNCE, Kind};

/// The lowest cluster version at which IPClaim objects are generated. A cluster with a lower
/// version can still be rolled back to an older release. That release's operator would mistake
/// generated objects for user-written ones.
const CLUSTER_VERSION_MIN: u32 = 11;
/// How often to retry freeing a claim whose IPClaim was deleted while a pod still uses the address.
/// The interval is short, so that the claim is freed soon after the pod ends. Otherwise the pod's
/// replacement would take the claim again.
const RETRY_DELETE_EVERY: Duration = Duration::from_secs(2);
/// How long to wait before retrying a namespace that refused a new object. Claims outlive their
/// namespaces, so the namespace may be gone for good.
const RETRY_NAMESPACE_AFTER: Duration = Duration::from_secs(60);

/// Keeps the generated IPClaim objects in line with the ledger's claims. Work is queued per object,
/// so the cost of a change does not grow with the number of claims.
struct Generator<'a> {
    context: &'a Context<'a>,
    resources: Resources,
    claims: Versions<Arc<KeyedClaim>>,
    /// This cluster's claims, indexed by the key of each claim's generated IPClaim. The entries may
    /// be outdated while `claims.revision` is `None`.
    claims_by_key: HashMap<Key, Arc<KeyedClaim>>,
    /// Maps each user-written IPClaim to the name of the claim that it declares. `declarers` is the
    /// reverse map.
    declared: HashMap<Key, String>,
    declarers: HashMap<String, HashSet<Key>>,
    /// The keys of the generated IPClaims that may be affected by a change in Kubernetes since
    /// `claims` was read. Either the generated object itself has changed, or a user-written IPClaim
    /// for the same claim has.
    changed: HashSet<Key>,
    due: HashSet<Key>,
    /// The keys of the generated objects to retry at the next resync.
    failed: HashSet<Key>,
    /// Maps each namespace that refused a new object to the time of that refusal.
    refusing_namespaces: HashMap<String, Instant>,
}

/// A claim, together with the key of the IPClaim object that would be generated for it.
#[derive(PartialEq)]
struct KeyedClaim {
    key: Key,
    claim: Claim,
}

#[derive(Debug, thiserror::Error)]
enum Trouble {
    #[error(transparent)]
    Kubernetes(#[from] Failure),
    #[error("the request to Berth's servers failed")]
    Berth(#[from] berth_client::Error),
}

pub(in crate::resources) async fn run(context: &Context<'_>) -> Infallible {
    let mut generator = Generator {
        context,
        resources: Resources::new(context.kubernetes, Kind::CLAIM),
        claims: Versions::default(),
        claims_by_key: HashMap::new(),
        declared: HashMap::new(),
        declarers: HashMap::new(),
        changed: HashSet::new(),
        due: HashSet::new(),
        failed: HashSet::new(),
        refusing_namespaces: HashMap::new(),
    };
    let (sender, mut changes) = mpsc::unbounded_channel();
    let cache = generator.resources.cache(context.runner, Some(sender));
    let mut task = context
        .runner
        .task("show static addresses as IPClaim objects");
    let mut changed = Vec::new();
    let mut resync_at = Instant::now();
    loop {
        let is_resync = resync_at <= Instant::now();
        if is_resync {
            Box::pin(generator.resync()).await;
            resync_at = Instant::now() + context.resync;
        }
        // Skip the round if IPClaims cannot be listed. The controller for user-written IPClaims
        // reports that error.
        if let Ok(store) = cache.store().await {
            changed.extend(std::iter::from_fn(|| changes.try_recv().ok()));
            changed
                .drain(..)
                .for_each(|key| generator.note_change(key, store));
            let outcome = Box::pin(generator.reconcile_due(store)).await;
            if is_resync || outcome.is_err() {
                task.record(outcome.map_err(|failure| chain(&failure)));
            }
        }
        tokio::select! {
            _ = changes.recv_many(&mut changed, 1) => sleep(DEBOUNCE).await,
            () = sleep(RETRY_DELETE_EVERY), if !generator.due.is_empty() => {}
            () = sleep_until(resync_at) => {}
        }
    }
}

impl Generator<'_> {
    /// Reads the claims from the ledger, and queues the generated objects whose claims have
    /// changed. If the servers are unreachable or the cluster version is too low, `claims` is left
    /// empty and has no revision.
    async fn resync(&mut self) {
        self.due.extend(self.failed.drain());
        self.changed.clear();
        self.refusing_namespaces
            .retain(|_, since| since.elapsed() < RETRY_NAMESPACE_AFTER);
        let last = std::mem::take(&mut self.claims);
        let quiet_revision = last.revision.filter(|_| last.volatile.is_empty());
        if self.is_allowed().await {
            let keep = |claim: Claim| {
                let name = generated_claim::name(identity(&claim), claim.id);
                let key = self.resources.key(&claim.namespace, &name);
                Arc::new(KeyedClaim { key, claim })
            };
            let claims = changes::update(self.context.berth, last, keep).await;
            self.claims = claims.unwrap_or_default();
        }
        if self.claims.revision.is_none() || self.claims.revision == quiet_revision {
            return;
        }
        let current = &self.claims.rows;
        let is_outdated = |_: &Key, old: &mut Arc<KeyedClaim>| {
            current
                .get(&old.claim.name)
                .is_none_or(|new| !Arc::ptr_eq(old, new) && new != old)
        };
        self.due.extend(
            self.claims_by_key
                .extract_if(is_outdated)
                .map(|(key, _)| key),
        );
        for new in current.values() {
            let is_ours = new.claim.cluster == self.context.cluster
                && !new.claim.namespace.is_empty()
                && !is_egress_claim(&new.claim.name);
            if is_ours && !self.claims_by_key.contains_key(&new.key) {
                self.claims_by_key.insert(new.key.clone(), Arc::clone(new));
                self.due.insert(new.key.clone());
            }
        }
    }

    async fn is_allowed(&self) -> bool {
        let request = ListClaimsRequest {
            page_size: 1,
            ..ListClaimsRequest::default()
        };
        let page = self.context.berth.list_claims(request).await;
        page.is_ok_and(|page| page.cluster_version >= CLUSTER_VERSION_MIN)
    }

    fn note_change(&mut self, key: Key, store: &Store<DynamicObject>) {
        let before = self.declared.remove(&key);
        if let Some(name) = &before
            && let Some(declarers) = self.declarers.get_mut(name)
        {
            declarers.remove(&key);
            if declarers.is_empty() {
                self.declarers.remove(name);
            }
        }
        let object = store
            .get(&key)
            .filter(|object| !IpClaim::is_generated(object));
        let after = object.and_then(|object| self.claim_name(&object));
        if let Some(name) = &after {
            self.declared.insert(key.clone(), name.clone());
            self.declarers
                .entry(name.clone())
                .or_default()
                .insert(key.clone());
        } else {
            self.changed.insert(key.clone());
            self.due.insert(key);
        }
        let claims = before
            .iter()
            .chain(&after)
            .filter_map(|name| self.claims.rows.get(name));
        for shown in claims {
            self.changed.insert(shown.key.clone());
            self.due.insert(shown.key.clone());
        }
    }

    fn claim_name(&self, object: &DynamicObject) -> Option<String> {
        let identity = IpClaim::deserialize(&object.data["spec"])
            .ok()?
            .identity(&object.name_any());
        Some(format!(
            "{}/{}/{identity}",
            self.context.cluster,
            object.namespace()?
        ))
    }

    /// Reconciles all queued objects, continuing after a failure. Errors from Berth's servers are
    /// not returned, because other tasks report an outage.
    async fn reconcile_due(&mut self, store: &Store<DynamicObject>) -> Result<(), Failure> {
        let mut outcome = Ok(());
        for key in std::mem::take(&mut self.due) {
            let Err(trouble) = self.reconcile(&key, store).await else {
                continue;
            };
            self.failed.insert(key);
            // A conflict or a missing object is not an error, because the cache will deliver the
            // object's new state.
            if let Trouble::Kubernetes(failure) = trouble
                && !(failure.has_status(CONFLICT) || failure.has_status(NOT_FOUND))
            {
                outcome = Err(failure);
            }
        }
        outcome
    }

    async fn reconcile(&mut self, key: &Key, store: &Store<DynamicObject>) -> Result<(), Trouble> {
        let object = store
            .get(key)
            .filter(|object| IpClaim::is_generated(object));
        let claim = self.claims_by_key.get(key).map(|shown| shown.claim.clone());
        let declarers = claim
            .iter()
            .filter_map(|claim| self.declarers.get(&claim.name));
        let declarers = Vec::from_iter(declarers.flatten().filter_map(|key| store.get(key)));
        let claim = claim.filter(|_| !declarers.iter().any(|object| has_finalizer(object)));
        let is_outage = self.claims.revision.is_none();
        match (object, claim) {
            (Some(object), claim) if is_deleted(&object) => {
                let is_wanted = declarers.iter().any(|object| !is_deleted(object));
                let claim = claim.filter(|_| !is_wanted && !is_outage);
                self.finalize(key, Arc::unwrap_or_clone(object), claim, is_outage)
                    .await
            }
            _ if is_outage
                || key
                    .namespace
                    .iter()
                    .any(|name| self.refusing_namespaces.contains_key(name)) =>
            {
                self.failed.insert(key.clone());
                Ok(())
            }
            (Some(object), claim) => self.update(&object, claim).await,
            // Generate an object only after all user-written IPClaims for this claim have been
            // processed. One of them may have just created the claim and be about to become its
            // owner. A generated object would then be unnecessary.
            (None, Some(claim)) if declarers.iter().all(|object| is_observed(object)) => {
                self.create(key, claim).await
            }
            (None, _) => Ok(()),
        }
    }

    /// Returns true if the claim was deleted or replaced since the last resync. This happens, for
    /// example, when its IPClaim is deleted.
    ///
    /// Looking up a claim is expensive, because the leading server has to read all nodes. So the
    /// lookup is done only if a related object has changed, or if a user-written IPClaim declares
    /// the claim.
    async fn has_just_ended(&self, key: &Key, claim: &Claim) -> Result<bool, Trouble> {
        if !self.changed.contains(key) && !self.declarers.contains_key(&claim.name) {
            return Ok(false);
        }
        let current = changes::find(self.context.berth, claim.name.clone()).await?;
        Ok(current.is_none_or(|current| current.id != claim.id))
    }

    async fn create(&mut self, key: &Key, claim: Claim) -> Result<(), Trouble> {
        if self.has_just_ended(key, &claim).await? {
            return Ok(());
        }
        let labels = [generated_claim::LABEL, "velero.io/exclude-from-backup"];
        let metadata = ObjectMeta {
            name: Some(key.name.clone()),
            namespace: Some(claim.namespace.clone()),
            labels: Some(labels.map(|key| (key.to_owned(), "true".to_owned())).into()),
            annotations: Some(
                [(
                    "argocd.argoproj.io/sync-options".to_owned(),
                    "Prune=false,Delete=false".to_owned(),
                )]
                .into(),
            ),
            ..ObjectMeta::default()
        };
        match self.resources.create(metadata, spec(&claim)).await {
            Ok(object) => self.report(&object, &Ready::True(None), claim).await,
            Err(failure) if failure.has_status(NOT_FOUND) || failure.has_status(FORBIDDEN) => {
                self.refusing_namespaces
                    .insert(claim.namespace.clone(), Instant::now());
                self.failed.insert(key.clone());
                if self.is_namespace_active(&claim.namespace).await? {
                    Err(failure.into())
                } else {
                    Ok(())
                }
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Updates a generated object's status and finalizer. If its claim is gone, or its spec no
    /// longer matches the claim, the object is deleted instead. A later round generates it again if
    /// the claim still exists.
    async fn update(&self, object: &DynamicObject, claim: Option<Claim>) -> Result<(), Trouble> {
        match claim.filter(|claim| object.data["spec"] == spec(claim)) {
            Some(claim) if has_finalizer(object) => {
                self.report(object, &Ready::True(None), claim).await
            }
            Some(_) => Ok(self
                .resources
                .set_finalizer(&mut object.clone(), true)
                .await?),
            None => {
                let mut object = object.clone();
                self.resources.set_finalizer(&mut object, false).await?;
                Ok(self.resources.delete(&object).await?)
            }
        }
    }

    /// Handles a generated IPClaim that is being deleted. It waits, with no time limit, until no
    /// pod uses the claim. It then frees the claim and removes the finalizer.
    async fn finalize(
        &mut self,
        key: &Key,
        mut object: DynamicObject,
        claim: Option<Claim>,
        is_outage: bool,
    ) -> Result<(), Trouble> {
        if !has_finalizer(&object) {
            return Ok(());
        }
        if (claim.is_some() || is_outage) && self.is_deliberate_deletion(&object).await? {
            let Some(claim) = claim else {
                self.due.insert(key.clone());
                return Ok(());
            };
            match self.delete(&object, &claim).await {
                Err(problem) if problem.reason == "Invalid" => {
                    self.resources
                        .warn(&object, &problem.reason, &problem.message)
                        .await;
                }
                Err(problem) if !problem.is_not_found() => {
                    self.due.insert(key.clone());
                    return self.report(&object, &problem.into(), claim).await;
                }
                _ => {}
            }
        }
        Ok(self.resources.set_finalizer(&mut object, false).await?)
    }

    /// Returns true if the object's deletion should free its claim. That is not the case if the
    /// object is paused, or is only being deleted along with its namespace or CRD.
    async fn is_deliberate_deletion(&self, object: &DynamicObject) -> Result<bool, Failure> {
        Ok(!is_paused(object)
            && self
                .is_namespace_active(&object.namespace().unwrap_or_default())
                .await?
            && self.resources.definition_uid().await?.is_some())
    }

    /// Returns true if the namespace exists and is not being deleted. It uses a list request,
    /// because the operator's role does not allow `get`.
    async fn is_namespace_active(&self, namespace: &str) -> Result<bool, Failure> {
        let named = ListParams::default().fields(&format!("metadata.name={namespace}"));
        let found =
            with_timeout(Api::<Namespace>::all(self.context.kubernetes.clone()).list(&named))
                .await?;
        Ok(found
            .iter()
            .any(|listed| listed.metadata.deletion_timestamp.is_none()))
    }

    async fn delete(&self, object: &DynamicObject, claim: &Claim) -> Result<(), Problem> {
        let is_current = self.resources.is_current(object).await;
        if !is_current.map_err(|failure| Problem::unresolved("metadata", &failure))? {
            return Err(Problem::new(
                "Outdated",
                "the object has changed; the operator will retry",
            ));
        }
        let request = DeleteClaimRequest {
            change: Some(Change {
                reason: format!(
                    "Kubernetes object IPClaim {}/{} was deleted",
                    claim.namespace,
                    object.name_any()
                ),
                ..Change::default()
            }),
            name: claim.name.clone(),
            claim_id: claim.id,
            override_holder: false,
        };
        self.context.berth.delete_claim(request).await?;
        Ok(())
    }

    async fn report(
        &self,
        object: &DynamicObject,
        ready: &Ready,
        claim: Claim,
    ) -> Result<(), Trouble> {
        let generation = object.metadata.generation.unwrap_or_default();
        let fields = Some(Row::from(claim).status);
        let status = ready.status(
            &object.data["status"],
            fields,
            generation,
            Time(Timestamp::now()),
        );
        if status != object.data["status"] {
            self.resources
                .set_status(&mut object.clone(), status)
                .await?;
        }
        Ok(())
    }
}

/// Returns the claim's name without its cluster and namespace.
fn identity(claim: &Claim) -> &str {
    claim.name.splitn(3, '/').last().unwrap_or_default()
}

/// Builds the spec of a generated IPClaim. It is the same spec that a user would have to write to
/// take over the claim. A user cannot take over the claims of an IPClaimTemplate or a virtual
/// machine in this way, so their spec contains only the vSwitch.
fn spec(claim: &Claim) -> Value {
    let mut spec = json!({"vSwitchOptions": [claim.vswitch]});
    let identity = identity(claim);
    if let Some(key) = identity.strip_prefix("key=") {
        spec["key"] = key.into();
    } else if !identity.contains(['=', '#']) {
        let (pod, interface) = identity.split_once('@').unwrap_or((identity, "eth0"));
        spec["pod"] = pod.into();
        spec["interface"] = interface.into();
    }
    spec
}
