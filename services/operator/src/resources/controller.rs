//! Applies the custom resources of one kind to the ledger, and reports the result in each object's
//! status. Each object corresponds to one row in the ledger.
//!
//! Before changing a row, the controller checks with the API server that it has the latest version
//! of the object. It deletes a row only when it sees the object being deleted, while the finalizer
//! still holds it. An object that is simply missing never causes a deletion.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::time::Duration;

use berth_conventions::annotations::{PAUSED, VALUES_REFUSED};
use berth_proto::v1::RefusalCode;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::Value;
use tokio::time::Instant;

use super::api::{Resources, created_wall_ms, has_finalizer, is_observed};
use super::claim::IS_ENDING;
use super::condition::{Ready, Shown};
use super::deletion::{Cause, find_cause};
use super::problem::{Problem, ProblemKind};
use super::spec::{INPUTS, Row, Spec, Target, hash};
use super::tenants::hide_holder;
use super::{Context, Kind};
use crate::failure::Failure;

/// The longest wait before retrying a change that the servers refused, as a number of resync
/// periods. Retries are spaced out because each one adds an entry to the raft log.
const RETRY_RESYNCS: u32 = 6;
/// The shortest wait before retrying an object that could not be applied or deleted.
const RETRY_MIN: Duration = Duration::from_millis(250);

/// Reconciles the custom resources with the spec type `S` against the ledger.
pub struct Controller<'a, S> {
    context: &'a Context<'a>,
    pub resources: Resources,
    /// The problems that the servers reported at the last resync, keyed by the name of the affected
    /// ledger row.
    pub troubles: HashMap<String, Problem>,
    pub round: Round,
    spec: PhantomData<S>,
}

/// The controller's in-memory state for one object. It is not persisted, so a new leading operator
/// restarts all retry delays and timeouts.
#[derive(Default)]
pub struct ObjectState {
    /// The version of the object's ledger row after the last successful reconciliation, or `None`
    /// if the object still needs work.
    pub settled: Option<String>,
    generation: Option<i64>,
    /// If the servers refused the spec, the time of the next attempt and the reason for the
    /// refusal.
    refused: Option<(Instant, Problem)>,
    /// The time since which the object's current spec has been waiting to be applied.
    unapplied_at: Option<Instant>,
    deleted_at: Option<Instant>,
}

/// State that is shared within one pass over the queued objects.
#[derive(Default)]
pub struct Round {
    /// Maps the name of each ledger row to the object that declares it. Deleted objects are not
    /// included.
    owners: HashMap<String, String>,
    /// The error from an earlier call in this round that the servers did not answer. Once it is
    /// set, the remaining objects fail immediately instead of each waiting for a timeout.
    outage: Option<Problem>,
}

impl ObjectState {
    /// Returns the delay before the next attempt, which is a quarter of the time that the object
    /// has been waiting.
    ///
    /// The first delays are short because pods may be waiting for the object. Also, the cause of a
    /// failure often disappears quickly, for example when the same Helm command changes another
    /// object.
    pub fn retry_delay(&self) -> Duration {
        let since = self.deleted_at.or(self.unapplied_at);
        since.map_or(Duration::MAX, |since| RETRY_MIN.max(since.elapsed() / 4))
    }
}

// === impl Controller ===

impl<'a, S: Spec> Controller<'a, S> {
    pub fn new(context: &'a Context<'a>) -> Self {
        Self {
            context,
            resources: Resources::new(context.kubernetes, S::KIND),
            troubles: HashMap::new(),
            round: Round::default(),
            spec: PhantomData,
        }
    }

    /// Returns the name of the object's row in the ledger, or the object's own name if its spec
    /// cannot be parsed.
    pub fn row_name(&self, object: &DynamicObject) -> String {
        self.spec(object)
            .map_or_else(|_| object.name_any(), |(spec, at)| spec.name(&at))
    }

    pub async fn reconcile(
        &mut self,
        object: &mut DynamicObject,
        memory: &mut ObjectState,
    ) -> Result<(), Failure> {
        memory.settled = None;
        if is_deleted(object) {
            return self.finalize(object, memory).await;
        }
        if memory.generation != object.metadata.generation {
            memory.generation = object.metadata.generation;
            memory.unapplied_at = Some(Instant::now());
        }
        let (ready, row) = match self.apply(object, memory).await {
            Ok(Some(applied)) => applied,
            Ok(None) => return Ok(()),
            // If the servers are unreachable and the status already describes the current spec,
            // leave it unchanged. An outage does not change the ledger, so there is no point in
            // rewriting the status of every object.
            Err(problem) if problem.is_unavailable() && is_observed(object) => return Ok(()),
            Err(problem) => (problem.into(), None),
        };
        // Add the finalizer only after the object has been applied. An object may be refused
        // because it conflicts with an existing ledger row. If that object had the finalizer,
        // deleting it would also delete the existing row.
        if ready.is_applied() {
            memory.unapplied_at = None;
            self.resources.set_finalizer(object, true).await?;
        }
        let version = row.as_ref().map(Row::version);
        self.report(object, &ready, row).await?;
        memory.settled = version.filter(|_| ready.is_applied());
        Ok(())
    }

    fn spec<'o>(&self, object: &'o DynamicObject) -> Result<(S, Target<'o>), Problem>
    where
        'a: 'o,
    {
        let spec = S::deserialize(&object.data["spec"])
            .map_err(|error| Problem::invalid("spec", error))?;
        let at = Target {
            berth: self.context.berth,
            cluster: self.context.cluster,
            has_chart: self.context.has_chart,
            kind: S::KIND,
            namespace: object.metadata.namespace.as_deref().unwrap_or_default(),
            name: object.metadata.name.as_deref().unwrap_or_default(),
            is_owner: has_finalizer(object),
            created_wall_ms: created_wall_ms(object),
            status: &object.data["status"],
        };
        Ok((spec, at))
    }

    /// Fetches the object's row from the ledger. Fails with `Duplicate` if another object has
    /// already declared the same row in this round.
    async fn find_owned_row(&mut self, spec: &S, at: &Target<'_>) -> Result<Option<Row>, Problem> {
        let owner = self
            .round
            .owners
            .entry(spec.name(at))
            .or_insert_with(|| at.name.to_owned());
        if owner != at.name {
            let kind = S::KIND.name;
            let noun = S::NOUN;
            let message = format!(
                "{kind} {owner} already declares the same {noun}; delete this object, which is a duplicate and has no effect"
            );
            return Err(Problem::new(ProblemKind::Duplicate, message));
        }
        self.find(spec, at).await
    }

    async fn find(&mut self, spec: &S, at: &Target<'_>) -> Result<Option<Row>, Problem> {
        if let Some(outage) = &self.round.outage {
            return Err(outage.clone());
        }
        match spec.get(at).await.map_err(Problem::from) {
            Err(problem) if problem.is_not_found() => Ok(None),
            Err(problem) if problem.is_unavailable() => {
                Err(self.round.outage.insert(problem).clone())
            }
            found => found.map(Some),
        }
    }

    /// Applies the object to the ledger if necessary, and returns its `Ready` condition and its
    /// ledger row. Returns `None` if the object is outdated, in which case the cache will deliver
    /// the newer version.
    async fn apply(
        &mut self,
        object: &DynamicObject,
        memory: &mut ObjectState,
    ) -> Result<Option<(Ready, Option<Row>)>, Problem> {
        let (mut spec, at) = self.spec(object)?;
        if !is_paused(object) {
            spec.resolve(self.context).await?;
        }
        let mut row = self.find_owned_row(&spec, &at).await?;
        if is_paused(object) {
            let message = format!(
                "this object is paused, so the operator does not apply it; remove the annotation {PAUSED} to resume"
            );
            let ready = Ready::Unknown(Problem::new(ProblemKind::Paused, message));
            return Ok(Some((ready, row)));
        }
        // If an object was applied before but its row is missing from the ledger, retry in every
        // round. A freed address cannot be reused until its cooling period ends. With these
        // retries, a lost claim gets its address back as soon as that happens.
        let is_lost = at.is_owner && row.is_none();
        let has_same_inputs = row
            .iter()
            .all(|row| row.status[INPUTS] == at.status[INPUTS] && !spec.is_suspended(row));
        let is_unchanged = !is_lost
            && has_same_inputs
            && is_observed(object)
            && at.status["digest"] == digest(row.as_ref());
        let outcome = match &memory.refused {
            _ if is_unchanged && was_applied(object) => Ok(()),
            Some((until, problem))
                if is_unchanged && should_delay_retry(S::KIND, *until, problem) =>
            {
                Err(problem.clone())
            }
            _ => {
                let is_current = self.resources.is_current(object).await;
                if !is_current.map_err(|failure| Problem::unresolved("metadata", &failure))? {
                    return Ok(None);
                }
                let outcome = spec.put(&at, row.as_ref()).await;
                let pause = memory
                    .retry_delay()
                    .min(self.context.resync * RETRY_RESYNCS);
                memory.refused = outcome
                    .clone()
                    .err()
                    .map(|problem| (Instant::now() + pause, problem));
                let before = std::mem::replace(&mut row, self.find(&spec, &at).await?);
                if has_same_inputs {
                    self.report_revert(object, before.as_ref(), row.as_ref())
                        .await;
                }
                outcome
            }
        };
        let unservable = row.as_ref().and_then(|row| row.unservable.as_ref());
        let ready = match (outcome, unservable) {
            (Err(mut problem), _) => {
                problem.message = hide_holder(&problem.message, at.cluster, at.namespace);
                problem.into()
            }
            (Ok(()), _) if let Some(why) = object.annotations().get(VALUES_REFUSED) => {
                Ready::False(Problem::new(ProblemKind::ValuesRefused, why))
            }
            (Ok(()), Some(why)) => Ready::False(Problem::new(ProblemKind::NoNodeCanServe, why)),
            (Ok(()), None) => Ready::True(
                self.troubles
                    .get(&spec.name(&at))
                    .cloned()
                    .or_else(|| row.as_ref()?.warning()),
            ),
        };
        Ok(Some((ready, row)))
    }

    /// Warns if the operator has just reverted an edit that was made to the ledger outside
    /// Kubernetes. It detects this when the spec had already been applied, but applying it again
    /// changed the row.
    async fn report_revert(
        &self,
        object: &DynamicObject,
        before: Option<&Row>,
        after: Option<&Row>,
    ) {
        let before = before.map(|row| &row.settings);
        if let Some(after) = after
            && was_applied(object)
            && before != Some(&after.settings)
        {
            let note = format!(
                "the operator reverted a change made outside Kubernetes: {}. Edit this object instead, or annotate it with {PAUSED}=true",
                describe_reverted_change(before, &after.settings)
            );
            self.resources.warn(object, "Reverted", &note).await;
        }
    }

    /// Handles a deleted object: deletes its row from the ledger, and then removes the finalizer.
    /// The row stays if the object is paused or goes with its CRD. Addresses also stay if their
    /// object goes with its namespace.
    async fn finalize(
        &mut self,
        object: &mut DynamicObject,
        memory: &mut ObjectState,
    ) -> Result<(), Failure> {
        if !has_finalizer(object) || !self.resources.is_current(object).await? {
            return Ok(());
        }
        if is_paused(object) {
            // Pausing must also work while the servers are down, so a failure only gives a warning.
            if let Err(problem) = self.withdraw_deletion(object).await {
                let note = format!(
                    "the operator could not check whether it had already asked to delete this: {}",
                    problem.message
                );
                self.resources
                    .warn(object, &problem.kind.to_string(), &note)
                    .await;
            }
            return self.resources.set_finalizer(object, false).await;
        }
        match find_cause(&self.resources, object).await? {
            Cause::Definition => {}
            Cause::Namespace if S::KIND.holds_addresses() => {
                let why =
                    "Addresses outlive their namespace, so that a restored object gets them back";
                self.report_orphan(object, why).await;
            }
            Cause::Namespace | Cause::Object => {
                if let Err(problem) = self.delete(object).await {
                    let since = memory.deleted_at.get_or_insert_with(Instant::now);
                    if since.elapsed() < self.context.finalizer_limit {
                        return self.report(object, &problem.into(), None).await;
                    }
                    // Don't warn if the ledger will delete the claim when its pod ends.
                    if !self.is_ending(object).await.unwrap_or(false) {
                        let why = format!("The operator could not delete it: {}", problem.message);
                        self.report_orphan(object, &why).await;
                    }
                }
            }
        }
        self.resources.set_finalizer(object, false).await
    }

    /// Returns true if the ledger has recorded the object's deletion, and will delete the claim
    /// when its pod ends.
    async fn is_ending(&mut self, object: &DynamicObject) -> Result<bool, Problem> {
        if !S::KIND.holds_addresses() {
            return Ok(false);
        }
        let (spec, at) = self.spec(object)?;
        let row = self.find(&spec, &at).await?;
        Ok(row.is_some_and(|row| row.settings[IS_ENDING] == true))
    }

    async fn withdraw_deletion(&mut self, object: &DynamicObject) -> Result<(), Problem> {
        if self.is_ending(object).await? {
            let (spec, at) = self.spec(object)?;
            spec.keep(&at).await?;
        }
        Ok(())
    }

    /// Warns that the object was deleted, but its entry stays in the ledger. The event is put on
    /// the CRD instead of the object, because a namespace that is being deleted accepts no events.
    async fn report_orphan(&self, object: &DynamicObject, why: &str) {
        let name = self.row_name(object);
        let noun = S::NOUN;
        let note = format!(
            "a Kubernetes object was deleted, but what it declared remains in Berth until you run `berthctl {noun} delete {name}`. {why}"
        );
        self.resources.warn_of_definition("Orphaned", &note).await;
    }

    async fn delete(&mut self, object: &DynamicObject) -> Result<(), Problem> {
        let (spec, at) = self.spec(object)?;
        if self.round.owners.contains_key(&spec.name(&at)) {
            // Another object now declares the same row, for example after a rename, so the row must
            // stay.
            return Ok(());
        }
        match self.find(&spec, &at).await? {
            None => Ok(()),
            // Do not try to delete a row that is in use, because even a refused deletion has a
            // cost. It adds an entry to the raft log. For a vSwitch, it also makes the agents give
            // up the addresses that they have pre-allocated.
            Some(row) if row.is_used => Err(Problem::new(
                RefusalCode::InUse,
                "deletion is blocked, because pods still use its addresses; find them with `berthctl allocation list`, and delete them first",
            )),
            Some(_) => Ok(spec.delete(&at).await?),
        }
    }

    /// Writes the object's status, and creates a warning event if it has a new problem.
    async fn report(
        &self,
        object: &mut DynamicObject,
        ready: &Ready,
        row: Option<Row>,
    ) -> Result<(), Failure> {
        self.resources.warn_if_new(object, ready).await;
        let before = &object.data["status"];
        let generation = object.metadata.generation.unwrap_or_default();
        let digest = digest(row.as_ref());
        let fields = row.map(|row| row.status);
        let mut status = ready.status(before, fields, generation, Time(Timestamp::now()));
        status["digest"] = digest.into();
        self.resources.set_status(object, status).await
    }
}

/// Returns true if the controller should wait until `until` before it retries a spec that the
/// servers refused.
///
/// It does not wait in these cases:
/// - Something that the spec refers to is missing. It may arrive with the same `kubectl apply`.
/// - The servers were unavailable.
/// - A claim's address is in use. The claim must take the address soon after the pod releases it.
fn should_delay_retry(kind: Kind, until: Instant, problem: &Problem) -> bool {
    let is_in_use = problem.is_in_use() && kind.holds_addresses();
    let passes_soon = problem.is_not_found() || problem.is_unavailable() || is_in_use;
    !passes_soon && Instant::now() < until
}

pub(super) fn is_deleted(object: &DynamicObject) -> bool {
    object.metadata.deletion_timestamp.is_some()
}

pub(super) fn was_applied(object: &DynamicObject) -> bool {
    is_observed(object) && Shown::read(object).is_applied()
}

/// Hashes a ledger row's settings. The hash is stored in the object's status, so that the
/// controller can detect later changes to the row. Comparing the row with the spec would not work,
/// because the servers normalize values.
fn digest(row: Option<&Row>) -> String {
    hash(row.map(|row| &row.settings))
}

/// Returns true if the object has the pause annotation with any value except "false". Unexpected
/// values such as "yes" count as paused, because the opposite guess could delete a ledger row that
/// the user meant to keep.
pub fn is_paused(object: &DynamicObject) -> bool {
    let value = object.annotations().get(PAUSED);
    value.is_some_and(|value| !value.trim().eq_ignore_ascii_case("false"))
}

/// Describes the outside change that the operator has reverted, such as "priority was set to 7".
fn describe_reverted_change(before: Option<&Value>, after: &Value) -> String {
    let Some(before) = before.and_then(Value::as_object) else {
        return "it was deleted".to_owned();
    };
    let changed = before
        .iter()
        .filter(|(field, value)| after[field] != **value)
        .map(|(field, value)| format!("{field} was set to {value}"));
    changed.collect::<Vec<_>>().join(", ")
}
