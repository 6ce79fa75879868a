//! The requests that the cloud actor sends to the cloud API, each labelled with its purpose.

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

/// A cloud API call, together with the job or periodic check that its result is for.
#[derive(Debug)]
pub(super) enum CloudRequest {
    Step {
        job: JobId,
        /// The job's step and attempt number at the time of the request.
        at: (Step, u32),
        call: Box<Call>,
    },
    /// One call that combines the steps of several jobs.
    Merged(Box<Call>, Vec<CloudRequest>),
    Look(DescribeInFlight),
    Audit(Auditing),
    Types(BTreeSet<InstanceTypeName>),
    Survey(SurveyList),
    Machines(Checking),
    Call(Box<SendCall>),
    /// Detaches or deletes an unused ENI that is missing from the ledger.
    Remove(Box<Call>),
    /// A query of the periodic inventory, with the unmanaged ENIs found on its earlier pages.
    Inventory(Box<Call>, Others),
    Repair(EniNumber, Box<Call>),
}

// === impl CloudRequest ===

impl CloudRequest {
    /// Returns the API call to send for this request.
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

    /// Returns true if the request was made for this job.
    pub fn is_for(&self, job: JobId) -> bool {
        match self {
            Self::Step { job: of, .. } => *of == job,
            Self::Look(looking) => looking.jobs.contains(&job),
            _ => false,
        }
    }

    /// Records that the job no longer waits for this request. Returns true if the request is still
    /// needed.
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
