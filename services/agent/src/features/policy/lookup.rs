//! Looks up a pod and its namespace's NetworkPolicies. The request goes through the
//! `berth-operator node` process, because the agent has no API token.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use berth_proto::v1::{PodLookup, PolicyPod};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tracing::warn;

use crate::clock::boot_time_ms;

/// The file name of the lookup socket, in the same folder as the agent's socket. `PodLookup` in
/// network_policy.proto describes the protocol.
const SOCKET: &str = "pods.sock";
/// The timeout for one lookup of a pod, which an ADD may have to wait for.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to skip lookups after one has timed out, so that a hanging API server does not delay
/// every ADD.
const BACKOFF_MS: u64 = 5_000;

pub struct Lookup {
    socket: PathBuf,
    /// The time (in ms since boot) before which lookups are skipped, or 0 if the last lookup
    /// succeeded.
    retry_at_ms: AtomicU64,
}

impl Lookup {
    pub fn beside(agent_socket: &Path) -> Self {
        Self {
            socket: agent_socket.with_file_name(SOCKET),
            retry_at_ms: AtomicU64::new(0),
        }
    }

    /// Looks up the pod and its namespace's NetworkPolicies. Returns `None` if the lookup fails, or
    /// is skipped after a recent timeout.
    pub async fn fetch(&self, pod: &PolicyPod) -> Option<PodLookup> {
        if boot_time_ms() < self.retry_at_ms.load(Ordering::Relaxed) {
            return None;
        }
        let (reason, rest_ms) = match timeout(LOOKUP_TIMEOUT, self.exchange(pod)).await {
            Ok(Ok(answer)) if answer.error.is_empty() => {
                self.retry_at_ms.store(0, Ordering::Relaxed);
                return Some(answer);
            }
            Ok(Ok(answer)) => (answer.error, 0),
            // A missing socket is not an error, because `berth-operator node` is optional if Berth
            // is installed without the Helm chart.
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => return None,
            Ok(Err(error)) => (error.to_string(), 0),
            Err(_) => ("timed out".to_owned(), BACKOFF_MS),
        };
        if self
            .retry_at_ms
            .swap(boot_time_ms() + rest_ms, Ordering::Relaxed)
            == 0
        {
            warn!(
                reason,
                "cannot read pods' labels and NetworkPolicies, so new pods depend on berth-operator; \
                check the containers `node` and `install` of this pod, and the ClusterRole berth-agent"
            );
        }
        None
    }

    async fn exchange(&self, pod: &PolicyPod) -> io::Result<PodLookup> {
        let mut stream = UnixStream::connect(&self.socket).await?;
        stream.write_all(&pod.encode_to_vec()).await?;
        stream.shutdown().await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        // The response has a length prefix, because a truncated response could otherwise be
        // mistaken for "no policies".
        PodLookup::decode_length_delimited(&answer[..]).map_err(io::Error::other)
    }
}
