//! Queues DELs on disk while the agent is not responding. The agent processes them when it is back,
//! and the addresses stay allocated until it has forwarded the DELs to the servers.
//!
//! The agent provides the queue's folder next to its socket. If the folder is missing or cannot be
//! written, the DEL fails, and the runtime retries it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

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
    let folder = folder(socket);
    let attachment = release.attachment.clone().unwrap_or_default();
    // Neither part contains a colon, so the file name is unambiguous. A container ID cannot start
    // with a dot, so the file is never hidden (the agent ignores hidden files).
    let name = format!("{}:{}", attachment.container_id, attachment.interface);
    // Write to a hidden file first and then rename it. The agent ignores hidden files, so it never
    // reads a partial DEL.
    let temporary = folder.join(format!(".{}", std::process::id()));
    let mut file = File::create(&temporary)?;
    let written = file
        .write_all(&release.encode_to_vec())
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, folder.join(name)))
        .and_then(|()| File::open(&folder)?.sync_all());
    if written.is_err() {
        // Remove the partial file, so that it does not waste space on a disk that may be full.
        let _ = fs::remove_file(&temporary);
    }
    written
}
