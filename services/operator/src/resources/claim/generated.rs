//! Generates an IPClaim object for each claim (static address) in the ledger that has no
//! user-written IPClaim. If a user deletes the generated object, the claim is freed.
//!
//! The ledger is the source of truth, so a generated object declares nothing. The object's name
//! contains the claim's id, and deleting the object can free only that claim. Creating the object
//! again, as `kubectl replace --force` does, undoes that deletion.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use berth_conventions::generated_claim;
use berth_proto::v1::{
    Change, Claim, CreateClaimRequest, DeleteClaimRequest, ExtendClaimRequest, RefusalCode,
    is_egress_claim,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::core::{DynamicObject, ObjectMeta};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::keyed::{KeyedClaim, identity};
use super::{IpClaim, changes};
use crate::cache::{Cache, Store};
use crate::chain;
use crate::failure::{CONFLICT, FORBIDDEN, Failure, NOT_FOUND};
use crate::key::Key;
use crate::resources::api::{
    Resources, created_wall_ms, explain_failed_write, has_finalizer, is_observed,
};
use crate::resources::compact::CompactObject;
use crate::resources::condition::Ready;
use crate::resources::controller::{is_deleted, is_paused};
use crate::resources::deletion::{Cause, find_cause};
use crate::resources::problem::{Problem, ProblemKind};
use crate::resources::spec::{Row, Spec, Versions};
use crate::resources::tenants::hide_holder;
use crate::resources::{Context, DEBOUNCE, Kind};
use crate::servers::was_ledger_complete;

/// How often to retry freeing a claim whose IPClaim was deleted while a pod still uses the address.
/// The ledger records the deletion and ends the claim with its pod, so this interval only decides
/// how soon the IPClaim disappears afterwards.
const RETRY_DELETE_EVERY: Duration = Duration::from_secs(2);
/// How long to wait before retrying a namespace that refused a new object. Claims outlive their
/// namespaces, so the namespace may be gone for good.
const RETRY_NAMESPACE_AFTER: Duration = Duration::from_secs(60);

/// Keeps the generated IPClaim objects in line with the ledger's claims. Work is queued per object,
/// so the cost of a change does not grow with the number of claims.
struct Generator<'a> {
    context: &'a Context<'a>,
    resources: Resources,
    /// The claims for which an IPClaim can be generated, indexed by claim name.
    claims: Versions<Arc<KeyedClaim>>,
    /// This cluster's claims, indexed by the key of each claim's generated IPClaim. The entries may
    /// be outdated while `claims.revision` is `None`.
    claims_by_key: HashMap<Key, Arc<KeyedClaim>>,
    /// Maps each user-written IPClaim to the name of the claim that it declares. `declarers` is the
    /// reverse map.
    declared: HashMap<Key, Arc<str>>,
    declarers: HashMap<Arc<str>, Vec<Key>>,
    /// The keys of the generated IPClaims that may be affected by a change in Kubernetes since
    /// `claims` was read. Either the generated object itself has changed, or a user-written IPClaim
    /// for the same claim has.
    changed: HashSet<Key>,
    due: HashSet<Key>,
    /// The keys of the generated objects to retry at the next resync.
    failed: HashSet<Key>,
    /// The namespaces in which Kubernetes has recently refused to create an IPClaim.
    refusing_namespaces: HashMap<String, Refusal>,
}

/// A failed attempt to create an IPClaim in a namespace.
struct Refusal {
    at: Instant,
    /// The message for administrators, or `None` if the namespace is gone or being deleted.
    message: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum Trouble {
    #[error(transparent)]
    Kubernetes(#[from] Failure),
    #[error("the request to Berth's servers failed")]
    Berth(#[from] berth_client::Error),
    /// Kubernetes refused to create an object. The message includes the remedy.
    #[error("{0}")]
    Refused(String),
}

/// Runs the generator forever. `cache` sends the keys of changed IPClaims to `changes`.
pub(in crate::resources) async fn run(
    context: &Context<'_>,
    cache: &Cache<CompactObject>,
    mut changes: mpsc::UnboundedReceiver<Key>,
) -> Infallible {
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
            if is_resync && let Err(message) = &outcome {
                let resources = &generator.resources;
                resources
                    .warn_of_definition("GeneratedObjectFailed", message)
                    .await;
            }
            if is_resync || outcome.is_err() {
                task.record(outcome);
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
    /// changed. If the servers are unreachable, `claims` is left empty and has no revision.
    async fn resync(&mut self) {
        self.due.extend(self.failed.drain());
        self.changed.clear();
        self.refusing_namespaces
            .retain(|_, refusal| refusal.at.elapsed() < RETRY_NAMESPACE_AFTER);
        let last = std::mem::take(&mut self.claims);
        let quiet_revision = last.revision.filter(|_| last.volatile.is_empty());
        let keep = |claim: Claim| {
            let is_ours = claim.cluster == self.context.cluster
                && !claim.namespace.is_empty()
                && !is_egress_claim(&claim.name);
            is_ours.then(|| Arc::new(KeyedClaim::new(claim)))
        };
        let claims = changes::update(self.context.berth, last, keep).await;
        self.claims = claims.unwrap_or_default();
        if self.claims.revision.is_none() || self.claims.revision == quiet_revision {
            return;
        }
        let current = &self.claims.rows;
        let is_outdated = |_: &Key, old: &mut Arc<KeyedClaim>| {
            let Some(new) = current
                .get(&*old.name)
                .filter(|new| Arc::ptr_eq(old, new) || *new == old)
            else {
                return true;
            };
            // The claim is unchanged, but reading it again may have allocated a second copy. Point
            // to the new copy, so that the old one is freed.
            *old = Arc::clone(new);
            false
        };
        self.due.extend(
            self.claims_by_key
                .extract_if(is_outdated)
                .map(|(key, _)| key),
        );
        for new in current.values() {
            if !self.claims_by_key.contains_key(&new.key) {
                self.claims_by_key.insert(new.key.clone(), Arc::clone(new));
                self.due.insert(new.key.clone());
            }
        }
    }

    fn note_change(&mut self, key: Key, store: &Store<CompactObject>) {
        let before = self.declared.remove(&key);
        if let Some(name) = &before
            && let Some(declarers) = self.declarers.get_mut(name)
        {
            declarers.retain(|declarer| *declarer != key);
            if declarers.is_empty() {
                self.declarers.remove(name);
            }
        }
        let object = store
            .get(&key)
            .map(|object| object.expand())
            .filter(|object| !IpClaim::is_generated(object));
        let after = object
            .and_then(|object| self.claim_name(&object))
            .map(Arc::from);
        if let Some(name) = &after {
            self.declared.insert(key.clone(), Arc::clone(name));
            let declarers = self.declarers.entry(Arc::clone(name));
            declarers.or_insert_with(|| Vec::with_capacity(1)).push(key);
        } else {
            self.changed.insert(key.clone());
            self.due.insert(key);
        }
        let claims = before
            .iter()
            .chain(&after)
            .filter_map(|name| self.claims.rows.get(&**name));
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
    /// not returned, because other tasks report an outage. Of several errors it returns the first
    /// in alphabetical order, so that the message stays the same from round to round.
    async fn reconcile_due(&mut self, store: &Store<CompactObject>) -> Result<(), String> {
        let mut messages = Vec::new();
        self.postpone_lost_claims(store).await;
        for key in std::mem::take(&mut self.due) {
            let Err(trouble) = self.reconcile(&key, store).await else {
                continue;
            };
            self.failed.insert(key);
            messages.extend(match trouble {
                Trouble::Kubernetes(failure) => explain_failed_write(&failure),
                Trouble::Refused(message) => Some(message),
                Trouble::Berth(_) => None,
            });
        }
        messages.into_iter().min().map_or(Ok(()), Err)
    }

    /// Postpones the queued objects whose claims are missing, unless the ledger is known to be
    /// complete. If the servers' disks were reverted, the ledger lacks claims that nobody has
    /// deleted, and their objects must stay.
    async fn postpone_lost_claims(&mut self, store: &Store<CompactObject>) {
        let missing = Vec::from_iter(self.due.iter().filter_map(|key| {
            let id = generated_claim::id(key.name())?;
            let is_missing = !self.claims_by_key.contains_key(key)
                && store.get(key).is_some_and(|object| {
                    let object = object.expand();
                    has_finalizer(&object) && !is_deleted(&object)
                });
            is_missing.then(|| (key.clone(), id))
        }));
        let newest_id = missing.iter().map(|(_, id)| *id).max();
        let Some((revision, newest_id)) = self.claims.revision.zip(newest_id) else {
            return;
        };
        let Context { apis, berth, .. } = self.context;
        // An error is not reported here. The task that offers the ledger's copy to the servers
        // makes the same requests, and reports their errors.
        let is_complete = was_ledger_complete(apis, berth, revision, newest_id).await;
        if !is_complete.unwrap_or(false) {
            for (key, _) in missing {
                self.due.remove(&key);
                self.failed.insert(key);
            }
        }
    }

    async fn reconcile(&mut self, key: &Key, store: &Store<CompactObject>) -> Result<(), Trouble> {
        let object = store
            .get(key)
            .map(|object| object.expand())
            .filter(IpClaim::is_generated);
        let claim = self.claims_by_key.get(key).map(|shown| shown.claim());
        let declarers = claim
            .iter()
            .filter_map(|claim| self.declarers.get(claim.name.as_str()));
        let declarers = Vec::from_iter(
            declarers
                .flatten()
                .filter_map(|key| Some(store.get(key)?.expand())),
        );
        let claim = claim.filter(|_| !declarers.iter().any(has_finalizer));
        let is_outage = self.claims.revision.is_none();
        match (object, claim) {
            (Some(object), claim) if is_deleted(&object) => {
                let is_wanted = declarers.iter().any(|object| !is_deleted(object));
                let claim = claim.filter(|_| !is_wanted && !is_outage);
                self.finalize(key, object, claim, is_outage).await
            }
            _ if is_outage => {
                self.failed.insert(key.clone());
                Ok(())
            }
            // The generator writes a status into each object that it creates. An object without one
            // was therefore created by a user, who wants its claim back.
            (Some(object), _) if is_new(&object) && self.has_lost_claim(key).await? => {
                self.restore(key, &object).await
            }
            (Some(object), claim) => self.update(&object, claim).await,
            // Generate an object only after all user-written IPClaims for this claim have been
            // processed. One of them may have just created the claim and be about to become its
            // owner. A generated object would then be unnecessary.
            (None, Some(claim)) if declarers.iter().all(is_observed) => {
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
        if !self.changed.contains(key) && !self.declarers.contains_key(claim.name.as_str()) {
            return Ok(false);
        }
        let current = changes::find(self.context.berth, claim.name.clone()).await?;
        Ok(current.is_none_or(|current| current.id != claim.id))
    }

    async fn create(&mut self, key: &Key, claim: Claim) -> Result<(), Trouble> {
        // If Kubernetes has recently refused an IPClaim in this namespace, repeat that result
        // without sending another request. Returning success here would hide the problem, because
        // administrators are only told about a task that keeps failing.
        if let Some(refusal) = self.refusing_namespaces.get(&claim.namespace) {
            self.failed.insert(key.clone());
            return refusal.to_outcome();
        }
        if self.has_just_ended(key, &claim).await? {
            return Ok(());
        }
        let labels = [generated_claim::LABEL, "velero.io/exclude-from-backup"];
        let metadata = ObjectMeta {
            name: Some(key.name().to_owned()),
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
        let failure = match self.resources.create(metadata, spec(&claim)).await {
            Ok(object) => return self.report(&object, &Ready::True(None), Some(claim)).await,
            Err(failure @ Failure::Refused(_)) if !failure.has_status(CONFLICT) => failure,
            Err(failure) => return Err(failure.into()),
        };
        self.failed.insert(key.clone());
        let namespace = self.resources.read_namespace(&claim.namespace).await?;
        let is_active = namespace.is_some_and(|found| found.deletion_timestamp.is_none());
        // The message tells the administrator to exempt IPClaims from an admission policy. That
        // advice is wrong after a 404, which means that the namespace or the CRD was missing.
        let message = (is_active && !failure.has_status(NOT_FOUND)).then(|| {
            format!(
                "namespace {} refuses generated IPClaims, so its users cannot see or free their static addresses; \
                 if an admission policy is the cause, exempt objects with the label {} from it ({})",
                claim.namespace,
                generated_claim::LABEL,
                chain(&failure)
            )
        });
        let refusal = Refusal {
            at: Instant::now(),
            message,
        };
        let outcome = refusal.to_outcome();
        if failure.has_status(NOT_FOUND) || failure.has_status(FORBIDDEN) {
            self.refusing_namespaces.insert(claim.namespace, refusal);
        }
        outcome
    }

    /// Returns true if the claim that this object was generated for no longer exists.
    async fn has_lost_claim(&self, key: &Key) -> Result<bool, Trouble> {
        match self.claims_by_key.get(key) {
            Some(shown) => self.has_just_ended(key, &shown.claim()).await,
            None => Ok(true),
        }
    }

    /// Undoes the deletion of a generated IPClaim that a user has created again. The servers create
    /// the claim again, unless its address has gone to another pod or claim.
    ///
    /// The new claim has a new id, and a generated IPClaim's name depends on that id. So this
    /// object is then replaced by one with another name.
    async fn restore(&mut self, key: &Key, object: &DynamicObject) -> Result<(), Trouble> {
        let request = CreateClaimRequest {
            change: Some(describe_change(object, "was created again")),
            cluster: self.context.cluster.to_owned(),
            namespace: key.namespace().to_owned(),
            restored_claim_id: generated_claim::id(key.name()).unwrap_or_default(),
            // The pod may have got another claim since the old one was freed. Setting this time
            // makes the request replace that other claim.
            declared_wall_ms: created_wall_ms(object),
            ..CreateClaimRequest::default()
        };
        let is_final = [
            RefusalCode::AlreadyExists,
            RefusalCode::NotFound,
            RefusalCode::Invalid,
        ];
        match self.context.berth.create_claim(request).await {
            Err(error) if !is_final.contains(&error.code()) => {
                let mut problem = Problem::from(error);
                problem.message =
                    hide_holder(&problem.message, self.context.cluster, key.namespace());
                self.due.insert(key.clone());
                self.report(object, &problem.into(), None).await
            }
            Err(error) if error.code() != RefusalCode::AlreadyExists => {
                let note = "this object's claim cannot be restored, because Berth does not remember its address. To get the address \
                            back, create an IPClaim that names it, without the label of a generated one";
                self.resources.warn(object, "NotFound", note).await;
                self.update(object, None).await
            }
            _ => self.update(object, None).await,
        }
    }

    /// Updates a generated object's status and finalizer. If its claim is gone, or its spec no
    /// longer matches the claim, the object is deleted instead. A later round generates it again if
    /// the claim still exists.
    async fn update(&self, object: &DynamicObject, claim: Option<Claim>) -> Result<(), Trouble> {
        match claim.filter(|claim| object.data["spec"] == spec(claim)) {
            Some(claim) if has_finalizer(object) => {
                self.report(object, &Ready::True(None), Some(claim)).await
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
        if is_paused(&object) && is_outage {
            // Pausing must also work while the servers are down, so this only gives a warning.
            let note = "the operator could not check whether it had already asked to end this claim. When the servers are back, run \
                        `berthctl claim show` to see whether the claim ends with its pod";
            self.resources.warn(&object, "Unavailable", note).await;
        } else if is_paused(&object) {
            self.withdraw_deletion(&object, claim).await?;
        } else if (claim.is_some() || is_outage)
            && find_cause(&self.resources, &object).await? == Cause::Object
        {
            let Some(claim) = claim else {
                self.due.insert(key.clone());
                let problem = Problem::unavailable("the claim cannot be read");
                return self.report(&object, &problem.into(), None).await;
            };
            match self.delete(&object, &claim).await {
                Err(problem) if problem.kind == RefusalCode::Invalid.into() => {
                    self.resources
                        .warn(&object, &problem.kind.to_string(), &problem.message)
                        .await;
                }
                Err(problem) if !problem.is_not_found() => {
                    self.due.insert(key.clone());
                    return self.report(&object, &problem.into(), Some(claim)).await;
                }
                _ => {}
            }
        }
        Ok(self.resources.set_finalizer(&mut object, false).await?)
    }

    /// Withdraws the request to end the claim, because its terminating object has been paused.
    async fn withdraw_deletion(
        &self,
        object: &DynamicObject,
        claim: Option<Claim>,
    ) -> Result<(), Trouble> {
        let Some(shown) = claim else {
            return Ok(());
        };
        let current = changes::find(self.context.berth, shown.name).await?;
        if let Some(claim) = current.filter(|claim| claim.is_ending && claim.id == shown.id) {
            let request = ExtendClaimRequest {
                change: Some(describe_change(object, "was paused")),
                name: claim.name,
                policy: claim.policy,
                for_ms: 0,
            };
            self.context.berth.extend_claim(request).await?;
        }
        Ok(())
    }

    async fn delete(&self, object: &DynamicObject, claim: &Claim) -> Result<(), Problem> {
        let is_current = self.resources.is_current(object).await;
        if !is_current.map_err(|failure| Problem::unresolved("metadata", &failure))? {
            return Err(Problem::new(
                ProblemKind::Outdated,
                "the object has changed; the operator will retry",
            ));
        }
        let request = DeleteClaimRequest {
            ends_with_pod: true,
            change: Some(describe_change(object, "was deleted")),
            name: claim.name.clone(),
            claim_id: claim.id,
            override_holder: false,
        };
        self.context.berth.delete_claim(request).await?;
        Ok(())
    }

    /// Writes the object's status, and creates a warning event if the object has a new problem. If
    /// `claim` is `None`, only the `Ready` condition changes.
    async fn report(
        &self,
        object: &DynamicObject,
        ready: &Ready,
        claim: Option<Claim>,
    ) -> Result<(), Trouble> {
        let before = &object.data["status"];
        let generation = object.metadata.generation.unwrap_or_default();
        let fields = claim.map(|claim| Row::from(claim).status);
        let status = ready.status(before, fields, generation, Time(Timestamp::now()));
        if status != *before {
            self.resources.warn_if_new(object, ready).await;
            self.resources
                .set_status(&mut object.clone(), status)
                .await?;
        }
        Ok(())
    }
}

impl Refusal {
    fn to_outcome(&self) -> Result<(), Trouble> {
        self.message
            .clone()
            .map(Trouble::Refused)
            .map_or(Ok(()), Err)
    }
}

/// Returns true if the object's status has never shown a claim.
fn is_new(object: &DynamicObject) -> bool {
    object.data["status"]["addresses"].is_null()
}

/// Describes a ledger change that `object` has caused. The ledger's history shows this text as the
/// reason for the change.
fn describe_change(object: &DynamicObject, what: &str) -> Change {
    let namespace = object.namespace().unwrap_or_default();
    let name = object.name_any();
    Change {
        reason: format!("Kubernetes object IPClaim {namespace}/{name} {what}"),
        ..Change::default()
    }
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
