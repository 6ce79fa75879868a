//! Where a node's attachments are kept between two runs of the agent.

use std::{fmt, io};

use crate::model::attachment::{Attachment, Owner};

/// The caller's storage. A record has to outlive the process but not the kernel, so it need not be synced.
pub trait Records: fmt::Debug + Send {
    /// Adds or replaces the record of the attachment's owner. Called before the link is made.
    fn write(&self, attachment: &Attachment) -> io::Result<()>;

    fn remove(&self, owner: &Owner) -> io::Result<()>;
}
