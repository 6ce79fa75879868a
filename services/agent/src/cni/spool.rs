//! Picks up the DELs that the CNI plugin left on disk while the agent was not responding. Moves
//! them to the outbox, which is the agent's queue of requests for the servers.
//!
//! Each DEL is one file that contains a `ReleaseRequest`. The plugin knows no path except that of
//! the agent's socket, so a symlink next to the socket points to the folder.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_conventions::atomic_file::DRAFT_SUFFIX;
use berth_proto::v1::{AttachmentKey, ReleaseRequest};
use prost::Message;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

use super::release::apply_release;
use crate::features::Parts;
use crate::pods::record::Key;
use crate::session::outbox::{Error, Pending};

const FOLDER: &str = "dels";
/// How often to check for DELs that the plugin left on disk. Checking only at startup is not
/// enough: the plugin may give up on an agent that is merely slow, or write its file just after a
/// check.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Moves the DELs that the CNI plugin left on disk into the agent's queue for the servers.
#[derive(Clone, Copy)]
pub struct Spool(pub &'static Parts);

impl Spool {
    /// Processes the DELs that are already on disk, and then keeps polling in the background. Call
    /// this before serving any request, so that a pod's old DEL is handled before its new ADD.
    pub async fn begin(self, state: &Path, socket: &Path) {
        let folder = match prepare(state, socket) {
            Ok(folder) => folder,
            Err(reason) => {
                warn!(%reason, "cannot set up the directory in which berth-cni queues DEL requests; pods cannot terminate while this agent \
                    is down. Check that --state-dir and the directory of --socket are writable, and restart the agent");
                return;
            }
        };
        self.poll(&folder).await;
        tokio::spawn(async move {
            loop {
                sleep(POLL_INTERVAL).await;
                self.poll(&folder).await;
            }
        });
    }

    async fn poll(self, folder: &Path) {
        let folder = folder.to_owned();
        if let Ok(Err(reason)) = spawn_blocking(move || self.drain_folder(&folder)).await {
            warn!(%reason, "cannot process a DEL request that berth-cni queued while the agent was unreachable; retrying");
        }
    }

    /// Moves each DEL file into the outbox, the agent's queue for the servers. A file is removed
    /// only after its entry is on disk. A crash in between sends the DEL twice, which is harmless.
    fn drain_folder(self, folder: &Path) -> Result<(), Error> {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let final_name = name.strip_suffix(DRAFT_SUFFIX).unwrap_or_default();
            if final_name.ends_with(".del") || name.starts_with('.') {
                // Skip a draft, because the CNI plugin has not finished writing it. The plugin of
                // 0.9.0 names its drafts with a leading dot.
                continue;
            }
            match ReleaseRequest::decode(&fs::read(&path)?[..]) {
                Ok(release) => self.enqueue(&release)?,
                Err(reason) => {
                    warn!(%name, %reason, "cannot parse a DEL request that berth-cni queued; dropped it. If the pod's address stays allocated, \
                        free it with `berthctl allocation release NAMESPACE/POD`")
                }
            }
            fs::remove_file(&path)?;
        }
        Ok(())
    }

    fn enqueue(self, release: &ReleaseRequest) -> Result<(), Error> {
        let Some(key) = release.attachment.as_ref().map(Key::from) else {
            return Ok(());
        };
        if release.boot_id != self.0.session.identity.boot_id {
            // Drop a DEL from an earlier boot. It is not needed, because the servers end all
            // sandboxes of that boot when the node opens its new session. It could also do harm,
            // because a restarted container may have the same ID.
            return Ok(());
        }
        self.0
            .kernel
            .links
            .detach_blocking(&key, release.invoked_at_ms)
            .map_err(io::Error::other)?;
        let matching_keys = self.0.pods.attachments().matching(&key);
        for key in matching_keys {
            let known = self.0.pods.attachments().get(&key).cloned();
            if known.is_some_and(|known| known.invoked_at_ms > release.invoked_at_ms) {
                // An ADD attached the sandbox again after this DEL, so keep the attachment.
                continue;
            }
            let release = ReleaseRequest {
                attachment: Some(AttachmentKey::from(&key)),
                node: self.0.session.identity.node.clone(),
                ..release.clone()
            };
            let invoked_at_ms = release.invoked_at_ms;
            self.0.session.outbox.push(Pending {
                release: Some(release),
                ..Pending::default()
            })?;
            info!(
                container = key.container_id,
                "processing a DEL request that berth-cni queued while the agent was unreachable"
            );
            apply_release(
                self.0.session,
                self.0.pods,
                self.0.kernel,
                &key,
                invoked_at_ms,
            );
        }
        Ok(())
    }
}

fn prepare(state: &Path, socket: &Path) -> io::Result<PathBuf> {
    let folder = state.join(FOLDER);
    fs::create_dir_all(&folder)?;
    let folder = folder.canonicalize()?;
    let beside = |suffix: &str| {
        let mut name = socket.as_os_str().to_owned();
        name.push(suffix);
        PathBuf::from(name)
    };
    let fresh = beside(".dels.new");
    match fs::remove_file(&fresh) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    symlink(&folder, &fresh)?;
    fs::rename(&fresh, beside(".dels"))?;
    Ok(folder)
}
