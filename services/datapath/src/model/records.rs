//! The interface for storing a node's attachments, so that they survive a restart of the agent.

use std::{fmt, io};

use crate::model::attachment::{Attachment, Owner};

/// Storage for attachment records, provided by the caller. A record must survive a restart of the
/// process but not a reboot, so it does not have to be synced to disk.
pub trait Records: fmt::Debug + Send {
    /// Adds or replaces the record for the attachment's container ID and interface name. This is
    /// called before the pod's interface is created.
    fn write(&self, attachment: &Attachment) -> io::Result<()>;

    fn remove(&self, owner: &Owner) -> io::Result<()>;
}
