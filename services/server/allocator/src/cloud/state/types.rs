//! Queries the cloud for the limits of instance types that Berth does not fully know. One call
//! covers several types, and each type's answer is cached.

use super::{CloudRequest, CloudState, Effect, NO_OWNER};
use crate::capacity::InstanceTypes;
use crate::periods::PERIODS;
use berth_cloud::budget::Lane;
use berth_cloud::error::{Cause, Error};
use berth_cloud::id::InstanceTypeName;
use berth_cloud::instance_type::InstanceTypeFacts;
use berth_cloud::reply::{Body, Reply};
use berth_domain::capacity::InstanceLimits;
use berth_domain::id::InstanceType;
use std::collections::BTreeSet;

/// The maximum number of instance types in one call (the ECS API's limit for `InstanceTypes.N` in
/// DescribeInstanceTypes).
const TYPES_PER_CALL: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Types {
    /// The cache in which the cloud's answers are stored, or `None` if there is no cloud to query.
    known: Option<InstanceTypes>,
    wanted: BTreeSet<InstanceTypeName>,
    is_in_flight: bool,
    next_ms: u64,
    /// The error of the last call, if it failed. After a failure, each type is queried separately,
    /// so that one invalid name cannot fail the others.
    last_error: Option<String>,
    /// The last instance type that was queried separately. The next such query continues after it.
    last_single_query: Option<InstanceTypeName>,
}

// === impl Types ===

impl Types {
    pub fn new(known: Option<InstanceTypes>) -> Self {
        Self {
            known,
            ..Self::default()
        }
    }

    /// Schedules a query for a node's instance type if its limits are unknown. If the node has a
    /// trunk ENI (`has_trunk`), the type is also queried when only its limit for trunk member ENIs
    /// is unknown.
    pub(crate) fn want(&mut self, instance_type: &InstanceType, has_trunk: bool) {
        let Some(known) = &self.known else { return };
        let is_unanswered = known.trunk_members(instance_type).is_none();
        if is_unanswered && (has_trunk || known.find(instance_type).is_none()) {
            self.wanted
                .extend(InstanceTypeName::new(instance_type.as_str()));
        }
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        (!self.is_in_flight && !self.wanted.is_empty()).then_some(self.next_ms)
    }

    /// Returns the instance types to include in the next call.
    fn take(&mut self) -> BTreeSet<InstanceTypeName> {
        if self.last_error.is_none() {
            return self.wanted.iter().take(TYPES_PER_CALL).cloned().collect();
        }
        let behind =
            { self.wanted.iter() }.find(|name| Some(*name) > self.last_single_query.as_ref());
        self.last_single_query = behind.or(self.wanted.first()).cloned();
        self.last_single_query.iter().cloned().collect()
    }

    /// Stores the cloud's answer for the types in `asked`. A type that the answer omits is recorded
    /// as unknown to the cloud.
    fn store_answer(
        &mut self,
        asked: &BTreeSet<InstanceTypeName>,
        returned: Vec<InstanceTypeFacts>,
    ) {
        let known = self.known.clone().unwrap_or_default();
        for facts in returned {
            if let Ok(name) = InstanceType::new(facts.name.as_str()) {
                known.store_cloud_answer(name, Some(limits(&facts)));
            }
        }
        for name in asked {
            self.wanted.remove(name);
            let unsaid = InstanceType::new(name.as_str()).ok();
            if let Some(unsaid) = unsaid.filter(|unsaid| known.lacks_limits(unsaid)) {
                tracing::warn!(instance_type = %name, "the cloud API returned no ENI limits for this instance type; check that its name is correct and that the region offers it");
                known.store_cloud_answer(unsaid, None);
            }
        }
    }
}

// === impl CloudState ===

impl CloudState {
    /// Schedules a query for an instance type whose limits a caller needs. Returns:
    /// - `Ok(true)` if the caller should wait for the query.
    /// - `Ok(false)` if there is no cloud to query.
    /// - The last error, if a query has just failed and its retry is not due yet.
    pub(crate) fn on_type_wanted(
        &mut self,
        name: &InstanceTypeName,
        now_ms: u64,
    ) -> Result<bool, String> {
        if self.types.known.is_none() {
            return Ok(false);
        }
        self.types.wanted.insert(name.clone());
        match &self.types.last_error {
            Some(why) if now_ms < self.types.next_ms => Err(why.clone()),
            _ => Ok(true),
        }
    }

    /// Queues the next instance type query if one is due. The query has the lowest priority. Any
    /// user with read access can trigger such queries, so they must not be able to delay pods.
    pub(super) fn ask_types(&mut self, now_ms: u64) {
        if self.types.due_ms().is_none_or(|due_ms| now_ms < due_ms) {
            return;
        }
        self.types.is_in_flight = true;
        let some = self.types.take();
        self.enqueue(CloudRequest::Types(some), Lane::Look, NO_OWNER);
    }

    /// Handles the result of an instance type query. It answers the waiting callers, and makes the
    /// nodes plan again with the new limits.
    pub(super) fn on_types_answered(
        &mut self,
        asked: BTreeSet<InstanceTypeName>,
        answer: Result<Reply, Error>,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) {
        self.types.is_in_flight = false;
        let is_refused = matches!(&answer, Err(error) if error.cause == Cause::Invalid);
        let why = match answer {
            Ok(Reply {
                body: Body::InstanceTypes(page),
                ..
            }) => {
                self.types.store_answer(&asked, page.items);
                None
            }
            Ok(_) => Some(
                "the cloud API returned an unexpected response instead of a list of instance types; if this persists, \
                 run `berthctl cloud preflight`"
                    .to_owned(),
            ),
            Err(error) => Some(error.to_string()),
        };
        if is_refused && asked.len() == 1 {
            // The cloud rejected this one name as invalid. Record the type as unknown, and query
            // the other types without a pause.
            self.types.store_answer(&asked, Vec::new());
        } else if why.is_some() {
            self.types.next_ms = now_ms + PERIODS.types_retry_ms;
        }
        if is_refused || why.is_none() {
            out.push(Effect::Replan(self.pool_of.keys().copied().collect()));
        }
        self.types.last_error = why.clone();
        out.push(Effect::InstanceTypesAnswered { asked, why });
    }
}

fn limits(facts: &InstanceTypeFacts) -> InstanceLimits {
    InstanceLimits {
        enis: facts.enis,
        total_enis: Some(facts.total_enis),
        addresses_per_eni: facts.addresses_per_eni,
        ipv6_per_eni: Some(facts.ipv6_per_eni),
        can_trunk: Some(facts.can_trunk),
        rdma_enis: Some(facts.rdma_enis),
    }
}
