//! Asks the cloud for the limits of instance types that Berth does not fully know: several in one call, and each only once.

use super::{CloudRequest, CloudState, Effect, NOBODY};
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

/// Types that one call may name (ECS API, DescribeInstanceTypes, `InstanceTypes.N`).
const TYPES_PER_CALL: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Types {
    /// Where what is learned goes; none = there is nobody to ask.
    known: Option<InstanceTypes>,
    wanted: BTreeSet<InstanceTypeName>,
    is_out: bool,
    next_ms: u64,
    /// Why the last call said nothing. From then on each type has a call of its own, so that one name spoils nothing for the others.
    failed: Option<String>,
    /// The last that had one.
    alone: Option<InstanceTypeName>,
}

// === impl Types ===

impl Types {
    pub fn new(known: Option<InstanceTypes>) -> Self {
        Self {
            known,
            ..Self::default()
        }
    }

    /// A node is of this type, and perhaps to have a trunk.
    pub(crate) fn want(&mut self, instance_type: &InstanceType, has_trunk: bool) {
        let Some(known) = &self.known else { return };
        let is_unsaid = known.trunk_members(instance_type).is_none();
        if is_unsaid && (has_trunk || known.find(instance_type).is_none()) {
            self.wanted
                .extend(InstanceTypeName::new(instance_type.as_str()));
        }
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        (!self.is_out && !self.wanted.is_empty()).then_some(self.next_ms)
    }

    /// What the next call names.
    fn take(&mut self) -> BTreeSet<InstanceTypeName> {
        if self.failed.is_none() {
            return self.wanted.iter().take(TYPES_PER_CALL).cloned().collect();
        }
        let behind = { self.wanted.iter() }.find(|name| Some(*name) > self.alone.as_ref());
        self.alone = behind.or(self.wanted.first()).cloned();
        self.alone.iter().cloned().collect()
    }

    /// What is not named is not known to the cloud either.
    fn learn(&mut self, asked: &BTreeSet<InstanceTypeName>, said: Vec<InstanceTypeFacts>) {
        let known = self.known.clone().unwrap_or_default();
        for facts in said {
            if let Ok(name) = InstanceType::new(facts.name.as_str()) {
                known.learn(name, Some(limits(&facts)));
            }
        }
        for name in asked {
            self.wanted.remove(name);
            let unsaid = InstanceType::new(name.as_str()).ok();
            if let Some(unsaid) = unsaid.filter(|unsaid| known.lacks(unsaid)) {
                tracing::warn!(instance_type = %name, "the cloud API returned no ENI limits for this instance type; check that its name is correct and that the region offers it");
                known.learn(unsaid, None);
            }
        }
    }
}

// === impl CloudState ===

impl CloudState {
    /// Somebody waits to hear of this type. False = there is nobody to ask; or why the cloud has just said nothing, and rests.
    pub(crate) fn on_type_wanted(
        &mut self,
        name: &InstanceTypeName,
        now_ms: u64,
    ) -> Result<bool, String> {
        if self.types.known.is_none() {
            return Ok(false);
        }
        self.types.wanted.insert(name.clone());
        match &self.types.failed {
            Some(why) if now_ms < self.types.next_ms => Err(why.clone()),
            _ => Ok(true),
        }
    }

    /// Behind what pods wait for: whoever may read may ask what a type gives.
    pub(super) fn ask_types(&mut self, now_ms: u64) {
        if self.types.due_ms().is_none_or(|due_ms| now_ms < due_ms) {
            return;
        }
        self.types.is_out = true;
        let some = self.types.take();
        self.ask(CloudRequest::Types(some), Lane::Look, NOBODY);
    }

    /// Nodes look again at what they can have.
    pub(super) fn told_types(
        &mut self,
        asked: BTreeSet<InstanceTypeName>,
        answer: Result<Reply, Error>,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) {
        self.types.is_out = false;
        let is_refused = matches!(&answer, Err(error) if error.cause == Cause::Invalid);
        let why = match answer {
            Ok(Reply {
                body: Body::InstanceTypes(page),
                ..
            }) => {
                self.types.learn(&asked, page.items);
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
            // Its name is none. The others wait no longer for that.
            self.types.learn(&asked, Vec::new());
        } else if why.is_some() {
            self.types.next_ms = now_ms + PERIODS.types_retry_ms;
        }
        if is_refused || why.is_none() {
            out.push(Effect::Look(self.pool_of.keys().copied().collect()));
        }
        self.types.failed = why.clone();
        out.push(Effect::Told { asked, why });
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
