//! Queues DELs on disk while the agent is not responding. The agent processes them when it is back,
//! and the addresses stay allocated until it has forwarded the DELs to the servers.
//!
//! The agent provides the queue's folder next to its socket. If the folder is missing or cannot be
//! written, the DEL fails, and the runtime retries it.

use std::io;
use std::path::PathBuf;

use berth_conventions::atomic_file;
use berth_proto::v1::ReleaseRequest;
use prost::Message;

/// Returns the folder in which DELs are queued for the agent with this socket.
fn folder(socket: &str) -> PathBuf {
    format!("{socket}.dels").into()
}

/// Returns true if the agent with this socket has created a folder for queued DELs.
pub fn exists(socket: &str) -> bool {
    folder(socket).is_dir()
}

/// Writes a DEL to the queue and syncs it to disk. A later DEL for the same attachment replaces the
/// file.
pub fn enqueue(socket: &str, release: &ReleaseRequest) -> io::Result<()> {
    let attachment = release.attachment.clone().unwrap_or_default();
    // Neither part contains a colon, so the file name is unambiguous. The agent skips drafts, and
    // the suffix keeps an interface such as "net.new" from looking like one.
    let name = format!("{}:{}.del", attachment.container_id, attachment.interface);
    atomic_file::write(&folder(socket).join(name), 0o644, release.encode_to_vec())
}
