//! The command that records information about the cloud without starting a cloud job. It can also
//! request that all ENIs be returned to the cloud.

use crate::id::{EniNumber, NodeId, SecurityGroup};
use crate::row::Room;
use crate::stored::stored;

stored! {
    /// Records information about the cloud. If that changes nothing, the ledger's revision does not
    /// increase.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum NoteCloud {
        /// Generates the ledger's [`crate::row::Cluster::uid`] for ENI tags, unless it already has
        /// one.
        Identify = 1 hashed 0,
        /// Records a node's reduced ENI capacity in [`crate::row::Node::usable`].
        Usable {
            node: NodeId = 1,
            room: Option<Room> = 2,
        } = 2 hashed 1,
        /// Records an ENI's new security groups.
        Groups {
            eni: EniNumber = 1,
            security_groups: Vec<SecurityGroup> = 2,
        } = 3 hashed 2,
        /// Requests that all ENIs are returned to the cloud, by setting
        /// [`crate::row::Cluster::is_released`]. Refused while a pod uses an ENI.
        Release = 4 hashed 3,
        /// Undoes `Release`, so that ENIs can be created again.
        Resume = 5 hashed 4,
        /// Allows Berth to change all its ENIs again after a recovery, by opening the
        /// [`crate::ledger::CloudGate`].
        TakeOver = 6 hashed 5,
    }
}
