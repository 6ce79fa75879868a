//! The inputs of a cloud job that are not in the job's row, because they belong to its node, pool
//! or vSwitch.

use crate::eni::Tags;
use crate::id::{CloudVSwitchId, EniId, InstanceId};

/// A placeholder instance ID, for a job whose node was removed and whose instance is no longer
/// known. The cloud rejects calls with this ID. The job then runs a query, which shows where the
/// ENI is attached.
pub const UNKNOWN_INSTANCE: &str = "i-unknown";

/// The cloud resources and settings that a job's calls refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The Berth cluster's ID, which is used in tags and idempotency tokens.
    pub cluster: String,
    /// The instance of the job's node.
    pub instance: InstanceId,
    /// The cloud's ID of the job's vSwitch.
    pub vswitch: CloudVSwitchId,
    /// True if the ENI's vSwitch or security groups come from a PodNetworking rule or a claim,
    /// instead of from the pool.
    pub has_own_class: bool,
    /// Additional tags for new ENIs. They may override the value of the cluster tag.
    pub tags: Tags,
    /// The node's trunk ENI, if the job needs one and the node has one.
    pub trunk: Option<EniId>,
    /// True if a new ENI must not be deleted together with its instance, because it has or may get
    /// a claim's address.
    pub outlives_instance: bool,
    /// True if the ENI's row in the ledger is older than the last recovery, and so may be out of
    /// date. The ENI is then queried before every call that detaches it, deletes it, or unassigns
    /// its addresses.
    pub is_inherited: bool,
}
