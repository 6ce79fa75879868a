//! What the leader has found or done in the cloud outside a job, and the return of all ENIs.

use crate::id::{EniNumber, NodeId, SecurityGroup};
use crate::row::Room;
use crate::stored::stored;

stored! {
    /// See [`super::Command::NoteCloud`]. Takes no revision if it changes nothing.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum NoteCloud {
        /// Gives the ledger its [`crate::row::Cluster::uid`], unless it has one.
        Identify = 1 hashed 0,
        /// Sets [`crate::row::Node::usable`].
        Usable {
            node: NodeId = 1,
            room: Option<Room> = 2,
        } = 2 hashed 1,
        /// The ENI has these security groups now.
        Groups {
            eni: EniNumber = 1,
            security_groups: Vec<SecurityGroup> = 2,
        } = 3 hashed 2,
        /// Sets [`crate::row::Cluster::is_released`]. Refused while a pod uses an ENI.
        Release = 4 hashed 3,
        /// Clears it.
        Resume = 5 hashed 4,
        /// Opens the [`crate::ledger::CloudGate`] of the last recovery.
        TakeOver = 6 hashed 5,
    }
}
