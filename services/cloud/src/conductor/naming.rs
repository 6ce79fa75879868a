//! Builds the identifiers that tie cloud resources to a job: the tags by which its ENI can be
//! found, and the idempotency token of each call.

use super::Conductor;
use crate::eni::{Eni, Tags};
use crate::token::ClientToken;
use berth_domain::row::Step;

/// The tag that identifies the Berth cluster which owns an ENI. Berth never changes an ENI that
/// lacks it.
pub const TAG_CLUSTER: &str = "berth-cluster";
/// The tag with the ENI's number in the ledger.
pub const TAG_ENI: &str = "berth-eni";
/// The tag with the ID of the cloud job that created the ENI.
pub const TAG_JOB: &str = "berth-job";
/// The tag with the job's nonce. An earlier cluster with the same name may have had a job with the
/// same ID, and the nonce tells the two apart.
const TAG_NONCE: &str = "berth-nonce";

/// Returns the tags that every ENI of this Berth cluster has.
pub fn tags_of_cluster(cluster: &str) -> Tags {
    Tags::from([(TAG_CLUSTER.to_owned(), cluster.to_owned())])
}

// === impl Conductor ===

impl Conductor {
    pub(super) fn tags(&self) -> Tags {
        let mut tags = tags_of_cluster(&self.setting.cluster);
        tags.extend(self.setting.tags.clone());
        tags.insert(TAG_ENI.into(), self.eni.number.to_string());
        tags.extend(self.tags_of_job());
        tags
    }

    pub(super) fn tags_of_job(&self) -> Tags {
        let mut tags = Tags::from([(TAG_JOB.to_owned(), self.job.id.to_string())]);
        if self.job.nonce > 0 {
            tags.insert(TAG_NONCE.into(), format!("{:016x}", self.job.nonce));
        }
        tags
    }

    /// Returns true if the ENI's tags show that this job created it.
    pub fn has_created(&self, eni: &Eni) -> bool {
        let has = |(key, value): (&String, &String)| eni.tags.get(key) == Some(value);
        self.tags_of_job().iter().all(has)
    }

    /// Returns the idempotency token for the current step and attempt. Any leader that continues
    /// the job computes the same token.
    pub(super) fn token(&self) -> ClientToken {
        let place = Step::ALL.iter().position(|step| *step == self.job.step);
        // There are only a few steps, so the cast cannot overflow.
        let step = place.map_or(0, |place| place as u32 + 1);
        ClientToken::of_step(
            &self.setting.cluster,
            self.job.id.0,
            self.job.nonce,
            step,
            self.job.attempt,
        )
    }
}
