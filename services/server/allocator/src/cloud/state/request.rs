//! A request to the cloud, and its purpose.

use super::audit::Auditing;
use super::inventory::Others;
use super::machines::Checking;
use super::survey::SurveyList;
use crate::cloud::describe_batch::DescribeInFlight;
use crate::cloud::message::SendCall;
use berth_cloud::Call;
use berth_cloud::id::InstanceTypeName;
use berth_domain::id::{EniNumber, JobId};
use berth_domain::row::Step;
use std::collections::BTreeSet;

/// What a call is for.
#[derive(Debug)]
pub(super) enum CloudRequest {
    Step {
        job: JobId,
        /// Its step and attempt when it asked.
        at: (Step, u32),
        call: Box<Call>,
    },
    /// One call for several steps.
    Merged(Box<Call>, Vec<CloudRequest>),
    Look(DescribeInFlight),
    Audit(Auditing),
    Types(BTreeSet<InstanceTypeName>),
    Survey(SurveyList),
    Machines(Checking),
    Call(Box<SendCall>),
    /// An orphan goes.
    Remove(Box<Call>),
    /// With what the earlier pages showed.
    Inventory(Box<Call>, Others),
    Repair(EniNumber, Box<Call>),
}

// === impl CloudRequest ===

impl CloudRequest {
    /// It, as it is made.
    pub fn call(&self) -> Box<Call> {
        match self {
            Self::Step { call, .. } | Self::Merged(call, _) => call.clone(),
            Self::Look(looking) => Box::new(Call::DescribeNetworkInterfaces(looking.call.clone())),
            Self::Audit(auditing) => {
                Box::new(Call::DescribeNetworkInterfaces(auditing.call.clone()))
            }
            Self::Types(types) => Box::new(Call::DescribeInstanceTypes {
                types: types.iter().cloned().collect(),
                page: None,
            }),
            Self::Survey(list) => list.call.clone(),
            Self::Machines(checking) => Box::new(Call::DescribeInstances {
                instances: checking.instances.iter().cloned().collect(),
            }),
            Self::Call(ask) => Box::new(ask.0.clone()),
            Self::Remove(call) | Self::Inventory(call, _) | Self::Repair(_, call) => call.clone(),
        }
    }

    /// Whether this job asked for it.
    pub fn is_for(&self, job: JobId) -> bool {
        match self {
            Self::Step { job: of, .. } => *of == job,
            Self::Look(looking) => looking.jobs.contains(&job),
            _ => false,
        }
    }

    /// Whether anybody wants it now that this job does not.
    pub(crate) fn is_wanted_without(&mut self, job: JobId) -> bool {
        match self {
            Self::Step { job: of, .. } => *of != job,
            Self::Look(looking) => {
                looking.jobs.remove(&job);
                !looking.jobs.is_empty()
            }
            _ => true,
        }
    }
}
