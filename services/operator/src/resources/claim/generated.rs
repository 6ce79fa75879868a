//! Shows each claim that no user's IPClaim declares as a generated one, and frees it when somebody deletes that object.
//!
//! The ledger is the truth. A generated object never creates or prolongs a claim, and its name has the id of the one claim that it can free.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::convert::Infallible;
use std::time::Duration;

use berth_client::generated_claim;
use berth_proto::v1::{Change, Claim, DeleteClaimRequest, ListClaimsRequest};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::core::{DynamicObject, ObjectMeta};
use kube::{Api, ResourceExt};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::{IpClaim, changes};
use crate::chain;
use crate::failure::{CONFLICT, FORBIDDEN, Failure, NOT_FOUND, within};
use crate::resources::api::{Resources, has_finalizer};
use crate::resources::condition::Ready;
use crate::resources::controller::{is_deleted, is_paused};
use crate::resources::spec::{Problem, Row, Spec, Versions};
use crate::resources::{Context, GATHER, Kind};

/// Until this cluster version a rollback is possible, and an older operator would take generated objects for declarations.
const CLUSTER_VERSION_MIN: u32 = 11;
/// A deleted object's pod may end at any time, and its successor would take the claim again.
const DELETE_AGAIN: Duration = Duration::from_secs(2);
/// Claims outlive their namespaces, so one that takes no objects is tried only so often.
const NAMESPACE_AGAIN: Duration = Duration::from_secs(60);

struct Generator<'a> {
    context: &'a Context<'a>,
    resources: Resources,
    claims: Versions<Claim>,
    read_at: Option<Instant>,
    /// The namespaces that take no objects, and since when.
    closed: HashMap<String, Instant>,
    /// A deleted object waits for its pod, or for the servers.
    is_waiting: bool,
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
        read_at: None,
        closed: HashMap::new(),
        is_waiting: false,
    };
    let cache = generator.resources.cache(context.runner, None);
    let mut changed = cache.changes();
    let mut task = context
        .runner
        .task("show static addresses as IPClaim objects");
    loop {
        // The queue of the declared objects reports a kind that cannot be listed.
        if let Ok(store) = cache.store().await {
            let objects = store.state();
            let round = generator.round(objects.iter().map(|object| &**object).collect());
            match Box::pin(round).await {
                // So do the reports of facts, for an outage.
                Ok(()) | Err(Trouble::Berth(_)) => task.record::<()>(Ok::<_, String>(())),
                Err(trouble) => task.record::<()>(Err(chain(&trouble))),
            };
        }
        let pause = if generator.is_waiting {
            DELETE_AGAIN.min(context.resync)
        } else {
            context.resync
        };
        _ = timeout(pause, changed.changed()).await;
        sleep(GATHER).await;
    }
}

impl Generator<'_> {
    /// One object's failure does not hold the others up.
    async fn round(&mut self, objects: Vec<&DynamicObject>) -> Result<(), Trouble> {
        let (generated, declared): (Vec<_>, Vec<_>) = objects
            .into_iter()
            .partition(|object| IpClaim::is_generated(object));
        let is_outage = !self.read_claims().await;
        let adopted = self.claim_names(declared.iter().filter(|object| has_finalizer(object)));
        let named = self.claim_names(declared.iter().filter(|object| !is_deleted(object)));
        let mut wanted = self.wanted(&adopted);
        self.is_waiting = false;
        let mut failures = Vec::new();
        for object in generated {
            let claim = wanted.remove(&(object.namespace().unwrap_or_default(), object.name_any()));
            let outcome = if is_deleted(object) {
                let is_free = claim
                    .as_ref()
                    .is_some_and(|claim| !named.contains(&claim.name));
                self.finalize(object.clone(), claim.filter(|_| is_free), is_outage)
                    .await
            } else if is_outage {
                Ok(())
            } else {
                self.update(object, claim).await
            };
            failures.extend(outcome.err());
        }
        self.closed
            .retain(|_, since| since.elapsed() < NAMESPACE_AGAIN);
        for ((namespace, name), claim) in wanted {
            if !self.closed.contains_key(&namespace) {
                failures.extend(self.create(name, claim).await.err());
            }
        }
        // The object has changed meanwhile, and the cache brings that.
        let is_outdated = |trouble: &Trouble| matches!(trouble, Trouble::Kubernetes(failure) if failure.is(CONFLICT) || failure.is(NOT_FOUND));
        failures
            .into_iter()
            .find(|trouble| !is_outdated(trouble))
            .map_or(Ok(()), Err)
    }

    /// Returns whether the claims are known. They are not in an outage, or before the cluster version has risen.
    async fn read_claims(&mut self) -> bool {
        if self
            .read_at
            .is_none_or(|at| at.elapsed() >= self.context.resync)
        {
            let last = std::mem::take(&mut self.claims);
            if self.is_allowed().await {
                let claims = changes::update(self.context.berth, last, |claim| claim).await;
                self.claims = claims.unwrap_or_default();
            }
            self.read_at = Some(Instant::now());
        }
        self.claims.revision.is_some()
    }

    async fn is_allowed(&self) -> bool {
        let request = ListClaimsRequest {
            page_size: 1,
            ..ListClaimsRequest::default()
        };
        let page = self.context.berth.list_claims(request).await;
        page.is_ok_and(|page| page.cluster_version >= CLUSTER_VERSION_MIN)
    }

    fn claim_names<'o>(
        &self,
        objects: impl Iterator<Item = &'o &'o DynamicObject>,
    ) -> HashSet<String> {
        let name = |object: &&DynamicObject| {
            let identity = IpClaim::deserialize(&object.data["spec"])
                .ok()?
                .identity(&object.name_any());
            Some(format!(
                "{}/{}/{identity}",
                self.context.cluster,
                object.namespace()?
            ))
        };
        objects.filter_map(name).collect()
    }

    /// The claims to show, by their objects' namespaces and names.
    fn wanted(&self, adopted: &HashSet<String>) -> BTreeMap<(String, String), Claim> {
        let mut wanted = BTreeMap::new();
        for claim in self.claims.rows.values() {
            if claim.cluster == self.context.cluster
                && !claim.namespace.is_empty()
                && !adopted.contains(&claim.name)
            {
                let name = generated_claim::name(identity(claim), claim.id);
                wanted.insert((claim.namespace.clone(), name), claim.clone());
            }
        }
        wanted
    }

    async fn create(&mut self, name: String, claim: Claim) -> Result<(), Trouble> {
        // The claim may have ended with a user's object just now.
        let current = changes::find(self.context.berth, claim.name.clone()).await?;
        let Some(claim) = current.filter(|current| current.id == claim.id) else {
            return Ok(());
        };
        let labels = [generated_claim::LABEL, "velero.io/exclude-from-backup"];
        let metadata = ObjectMeta {
            name: Some(name),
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
            Ok(object) => {
                self.claims.rows.insert(claim.name.clone(), claim.clone());
                self.report(&object, &Ready::True(None), claim).await
            }
            Err(failure) if failure.is(NOT_FOUND) || failure.is(FORBIDDEN) => {
                self.closed.insert(claim.namespace.clone(), Instant::now());
                if self.is_living(&claim.namespace).await? {
                    Err(failure.into())
                } else {
                    Ok(())
                }
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// An object that shows no claim goes, and one that was edited or whose claim has moved is made anew.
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

    /// Frees the claim once no pod uses it, however long that takes, and then lets the object go.
    async fn finalize(
        &mut self,
        mut object: DynamicObject,
        claim: Option<Claim>,
        is_outage: bool,
    ) -> Result<(), Trouble> {
        if !has_finalizer(&object) {
            return Ok(());
        }
        if (claim.is_some() || is_outage) && self.is_meant(&object).await? {
            let Some(claim) = claim else {
                self.is_waiting = true;
                return Ok(());
            };
            match self.delete(&object, &claim).await {
                Err(problem) if problem.reason == "Invalid" => {
                    self.resources
                        .warn(&object, &problem.reason, &problem.message)
                        .await;
                }
                Err(problem) if !problem.is_not_found() => {
                    self.is_waiting = true;
                    return self.report(&object, &problem.into(), claim).await;
                }
                _ => _ = self.claims.rows.remove(&claim.name),
            }
        }
        Ok(self.resources.set_finalizer(&mut object, false).await?)
    }

    /// A deleted namespace or definition takes all its objects along, which must not free their addresses.
    async fn is_meant(&self, object: &DynamicObject) -> Result<bool, Failure> {
        Ok(!is_paused(object)
            && self
                .is_living(&object.namespace().unwrap_or_default())
                .await?
            && self.resources.definition_uid().await?.is_some())
    }

    /// It asks by a list, because the role allows no `get`.
    async fn is_living(&self, namespace: &str) -> Result<bool, Failure> {
        let named = ListParams::default().fields(&format!("metadata.name={namespace}"));
        let found =
            within(Api::<Namespace>::all(self.context.kubernetes.clone()).list(&named)).await?;
        Ok(found
            .iter()
            .any(|one| one.metadata.deletion_timestamp.is_none()))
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

/// The claim's name in its namespace.
fn identity(claim: &Claim) -> &str {
    claim.name.splitn(3, '/').last().unwrap_or_default()
}

/// What a user's IPClaim would say to adopt the claim. Slots and virtual machines have no such form.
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
