//! What a job's row does not say, because it is the node's and the vSwitch's.

use crate::eni::Tags;
use crate::id::{CloudVSwitchId, EniId, InstanceId};

/// The machine of a node that is gone, if nobody remembers it: a call for it is refused by the cloud, and a look says where the ENI is.
pub const UNKNOWN_INSTANCE: &str = "i-unknown";

/// Where a job's calls go to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The Berth cluster's id: part of tokens and tags.
    pub cluster: String,
    /// The node's instance.
    pub instance: InstanceId,
    /// The vSwitch as the cloud names it.
    pub vswitch: CloudVSwitchId,
    /// The ENI's vSwitch or security groups are a rule's or a claim's, not its pool's.
    pub has_own_class: bool,
    /// New ENIs get these besides Berth's own. One may replace the cluster's tag.
    pub tags: Tags,
    /// The node's trunk; none = it has none.
    pub trunk: Option<EniId>,
    /// New ENIs stay when their machine is released: each is one pod's, and may be a claim's.
    pub outlives: bool,
    /// The ENI's row is older than a recovery, so a look precedes each call that takes something away.
    pub is_inherited: bool,
}
