//! Keeps the ledger as the objects of one kind declare it, and reports the outcome on each object.
//!
//! An object is read afresh before it changes the ledger. A missing object never deletes a row:
//! only a deletion that the finalizer has held does.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::time::Duration;

use berth_conventions::annotations::PAUSED;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::Value;
use tokio::time::Instant;

use super::api::{Resources, created_wall_ms, has_finalizer, is_observed};
use super::condition::Ready;
use super::spec::{INPUTS, NO_NODE_CAN_SERVE, Problem, Row, Spec, Target, hash};
use super::tenants::hide_holder;
use super::{Context, Kind};
use crate::failure::Failure;

/// Each try of a refused change costs a raft entry, so it waits for up to this many resyncs.
const RETRY_RESYNCS: u32 = 6;
const RETRY_MIN: Duration = Duration::from_millis(250);

pub struct Controller<'a, S> {
    context: &'a Context<'a>,
    pub resources: Resources,
    /// The troubles at the last resync, by the names of their rows.
    pub troubles: HashMap<String, Problem>,
    pub round: Round,
    spec: PhantomData<S>,
}

/// What the controller remembers of one object. The next operator starts its waits anew.
#[derive(Default)]
pub struct Memory {
    /// The version of the object's row, if the last round left nothing to do.
    pub settled: Option<String>,
    generation: Option<i64>,
    /// When a refused spec is tried again, and why it was refused.
    refused: Option<(Instant, Problem)>,
    /// Since when the present spec is not applied.
    unapplied_at: Option<Instant>,
    deleted_at: Option<Instant>,
}

/// What one pass over the due objects has learnt so far.
#[derive(Default)]
pub struct Round {
    /// The names of objects that are not deleted, by the names of their rows.
    owners: HashMap<String, String>,
    /// After one unanswered call, the other objects do not each wait for a deadline.
    outage: Option<Problem>,
}

impl Memory {
    /// The pause before the next try. It begins short, because pods wait, and what is in the way often goes with the same Helm command.
    pub fn pause(&self) -> Duration {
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

    /// The name of the object's row, or its own if its spec cannot be read.
    pub fn row_name(&self, object: &DynamicObject) -> String {
        self.spec(object)
            .map_or_else(|_| object.name_any(), |(spec, at)| spec.name(&at))
    }

    pub async fn reconcile(
        &mut self,
        object: &mut DynamicObject,
        memory: &mut Memory,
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
            // An outage changes no row, and is no reason to rewrite every object.
            Err(problem) if problem.is_unavailable() && is_observed(object) => return Ok(()),
            Err(problem) => (problem.into(), None),
        };
        // Not earlier: deleting an object that Berth has refused must not delete the row that was in its way.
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
        let spec = S::deserialize(&object.data["spec"]);
        let spec = spec.map_err(|error| Problem::invalid("spec", error))?;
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

    /// The row, if it is this object's to change.
    async fn own(&mut self, spec: &S, at: &Target<'_>) -> Result<Option<Row>, Problem> {
        let owner = self.round.owners.entry(spec.name(at));
        let owner = owner.or_insert_with(|| at.name.to_owned());
        if owner != at.name {
            let (kind, noun) = (S::KIND.name, S::NOUN);
            let message = format!(
                "{kind} {owner} already declares the same {noun}; delete this object, which is a duplicate and has no effect"
            );
            return Err(Problem::new("Duplicate", message));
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

    /// Returns none if the object is outdated. The cache then brings its next version.
    async fn apply(
        &mut self,
        object: &DynamicObject,
        memory: &mut Memory,
    ) -> Result<Option<(Ready, Option<Row>)>, Problem> {
        let (mut spec, at) = self.spec(object)?;
        if !is_paused(object) {
            spec.resolve(self.context).await?;
        }
        let mut row = self.own(&spec, &at).await?;
        if is_paused(object) {
            let message = format!(
                "this object is paused, so the operator does not apply it; remove the annotation {PAUSED} to resume"
            );
            let ready = Ready::Unknown(Problem::new("Paused", message));
            return Ok(Some((ready, row)));
        }
        // A lost claim takes its address back as soon as that has cooled.
        let is_lost = at.is_owner && row.is_none();
        let has_same_inputs = row
            .iter()
            .all(|row| row.status[INPUTS] == at.status[INPUTS] && !spec.is_incomplete(row));
        let is_unchanged = !is_lost
            && has_same_inputs
            && is_observed(object)
            && at.status["digest"] == digest(row.as_ref());
        let outcome = match &memory.refused {
            _ if is_unchanged && was_applied(object) => Ok(()),
            Some((until, problem)) if is_unchanged && rests(S::KIND, *until, problem) => {
                Err(problem.clone())
            }
            _ => {
                let is_current = self.resources.is_current(object).await;
                if !is_current.map_err(|failure| Problem::unresolved("metadata", &failure))? {
                    return Ok(None);
                }
                let outcome = spec.put(&at, row.as_ref()).await;
                let pause = memory.pause().min(self.context.resync * RETRY_RESYNCS);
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
            (Ok(()), Some(why)) => Ready::False(Problem::new(NO_NODE_CAN_SERVE, why)),
            (Ok(()), None) => Ready::True(
                self.troubles
                    .get(&spec.name(&at))
                    .cloned()
                    .or_else(|| row.as_ref()?.warning()),
            ),
        };
        Ok(Some((ready, row)))
    }

    /// If a spec changes its row a second time, somebody else has changed the row in between.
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
                undone(before, &after.settings)
            );
            self.resources.warn(object, "Reverted", &note).await;
        }
    }

    /// Deletes the row, and then lets the object go; after the limit, also without that.
    async fn finalize(
        &mut self,
        object: &mut DynamicObject,
        memory: &mut Memory,
    ) -> Result<(), Failure> {
        if !has_finalizer(object) || !self.resources.is_current(object).await? {
            return Ok(());
        }
        // A deleted definition takes all its objects along, which must not free their addresses.
        let is_meant = !is_paused(object) && self.resources.definition_uid().await?.is_some();
        if is_meant && let Err(problem) = self.delete(object).await {
            let since = memory.deleted_at.get_or_insert_with(Instant::now);
            if since.elapsed() < self.context.finalizer_limit {
                return self.report(object, &problem.into(), None).await;
            }
            let name = self.row_name(object);
            let (noun, why) = (S::NOUN, problem.message);
            let note = format!(
                "a Kubernetes object was deleted, but what it declared remains in Berth until you run `berthctl {noun} delete {name}`. \
                 The operator could not delete it: {why}"
            );
            // Not on the object: a namespace that is being deleted takes no events.
            self.resources.warn_of_definition("Orphaned", &note).await;
        }
        self.resources.set_finalizer(object, false).await
    }

    async fn delete(&mut self, object: &DynamicObject) -> Result<(), Problem> {
        let (spec, at) = self.spec(object)?;
        if self.round.owners.contains_key(&spec.name(&at)) {
            // The object was renamed, and its heir has the row.
            return Ok(());
        }
        match self.find(&spec, &at).await? {
            None => Ok(()),
            // Even a refused deletion costs a raft entry, and takes a vSwitch's warm addresses from the agents.
            Some(row) if row.is_used => Err(Problem::new(
                "InUse",
                "deletion is blocked, because pods still use its addresses; find them with `berthctl allocation list`, and delete them first",
            )),
            Some(_) => Ok(spec.delete(&at).await?),
        }
    }

    /// Writes the status, and an event for a new problem.
    async fn report(
        &self,
        object: &mut DynamicObject,
        ready: &Ready,
        row: Option<Row>,
    ) -> Result<(), Failure> {
        let before = &object.data["status"];
        if let Some(Problem { reason, message }) = ready.problem()
            && !(is_observed(object) && before["conditions"][0]["reason"] == *reason)
        {
            self.resources.warn(object, reason, message).await;
        }
        let generation = object.metadata.generation.unwrap_or_default();
        let (digest, fields) = (digest(row.as_ref()), row.map(|row| row.status));
        let mut status = ready.status(before, fields, generation, Time(Timestamp::now()));
        status["digest"] = digest.into();
        self.resources.set_status(object, status).await
    }
}

/// Whether a refused spec still waits for its next try. What it misses may come with the same `kubectl apply`, and
/// a claim must take its address soon after a pod has left it.
fn rests(kind: Kind, until: Instant, problem: &Problem) -> bool {
    let is_in_use = problem.reason.ends_with("InUse")
        && [Kind::CLAIM.name, Kind::CLAIM_TEMPLATE.name].contains(&kind.name);
    let passes_soon = problem.is_not_found() || problem.is_unavailable() || is_in_use;
    !passes_soon && Instant::now() < until
}

pub(super) fn is_deleted(object: &DynamicObject) -> bool {
    object.metadata.deletion_timestamp.is_some()
}

pub(super) fn was_applied(object: &DynamicObject) -> bool {
    let ready = &object.data["status"]["conditions"][0];
    is_observed(object) && (ready["status"] == "True" || ready["reason"] == NO_NODE_CAN_SERVE)
}

/// Berth answers in its own spelling, so the row is compared with what it was last time, and not with the spec.
fn digest(row: Option<&Row>) -> String {
    hash(row.map(|row| &row.settings))
}

/// Any value but "false" pauses: a misread "yes" would delete a row that was meant to stay.
pub fn is_paused(object: &DynamicObject) -> bool {
    let value = object.annotations().get(PAUSED);
    value.is_some_and(|value| !value.trim().eq_ignore_ascii_case("false"))
}

/// `priority was set to 7`
fn undone(before: Option<&Value>, after: &Value) -> String {
    let Some(before) = before.and_then(Value::as_object) else {
        return "it was deleted".to_owned();
    };
    let changed = before
        .iter()
        .filter(|(field, value)| after[field] != **value);
    let changed = changed.map(|(field, value)| format!("{field} was set to {value}"));
    changed.collect::<Vec<_>>().join(", ")
}
