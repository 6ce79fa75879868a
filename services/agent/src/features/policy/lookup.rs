//! Asks the API server about a pod and its namespace's policies, through `berth-operator node`. The agent itself has no token.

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

/// See `PodLookup` in network_policy.proto.
const SOCKET: &str = "pods.sock";
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// After a timeout, so that an API server that hangs does not delay every ADD.
const REST_MS: u64 = 5_000;

pub struct Lookup {
    socket: PathBuf,
    /// 0 = the last lookup has worked.
    retry_at_ms: AtomicU64,
}

impl Lookup {
    pub fn beside(agent_socket: &Path) -> Self {
        Self {
            socket: agent_socket.with_file_name(SOCKET),
            retry_at_ms: AtomicU64::new(0),
        }
    }

    /// None = there is no answer now.
    pub async fn ask(&self, pod: &PolicyPod) -> Option<PodLookup> {
        if boot_time_ms() < self.retry_at_ms.load(Ordering::Relaxed) {
            return None;
        }
        let (reason, rest_ms) = match timeout(ANSWER_WITHIN, self.exchange(pod)).await {
            Ok(Ok(answer)) if answer.error.is_empty() => {
                self.retry_at_ms.store(0, Ordering::Relaxed);
                return Some(answer);
            }
            Ok(Ok(answer)) => (answer.error, 0),
            // Outside the chart a node need not run that program.
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => return None,
            Ok(Err(error)) => (error.to_string(), 0),
            Err(_) => ("timed out".to_owned(), REST_MS),
        };
        if self
            .retry_at_ms
            .swap(boot_time_ms() + rest_ms, Ordering::Relaxed)
            == 0
        {
            warn!(
                reason,
                "cannot read pods' labels and NetworkPolicies from the API server, so new pods depend on berth-operator; \
                check the container `node` of this pod, and the ClusterRole berth-agent"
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
        // Without the length, a broken connection would read as "no policies".
        PodLookup::decode_length_delimited(&answer[..]).map_err(io::Error::other)
    }
}
