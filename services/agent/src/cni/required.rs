//! Checks that a call on the agent's socket has its required fields. The agent cannot leave this to
//! the servers, because it may act and reply before they see the call.

use berth_proto::v1::{AttachmentKey, Refusal, RefusalCode};
use tonic::Status;

use crate::pods::record::Key;
use crate::refusal;

/// Fails if a required field is empty or zero.
pub(super) fn field<T: Default + PartialEq>(name: &str, value: &T) -> Result<(), Status> {
    if *value == T::default() {
        Err(missing(name))
    } else {
        Ok(())
    }
}

/// Returns the attachment key of a DEL, for which only the container ID is required.
pub(super) fn container(attachment: Option<&AttachmentKey>) -> Result<Key, Status> {
    let attachment = attachment.ok_or_else(|| missing("attachment"))?;
    field("attachment.container_id", &attachment.container_id)?;
    Ok(Key::from(attachment))
}

/// Returns the attachment key, and fails unless the cluster, network, container ID and interface
/// are all set.
pub(super) fn key(attachment: Option<&AttachmentKey>) -> Result<Key, Status> {
    let key = container(attachment)?;
    field("attachment.cluster", &key.cluster)?;
    field("attachment.network", &key.network)?;
    field("attachment.interface", &key.interface)?;
    Ok(key)
}

fn missing(name: &str) -> Status {
    let message = format!(
        "{name}: this required field is missing from the request to berth-agent; set it as allocator.proto describes"
    );
    refusal::status(&Refusal {
        field: name.to_owned(),
        ..*refusal::refusal(RefusalCode::Invalid, message)
    })
}
