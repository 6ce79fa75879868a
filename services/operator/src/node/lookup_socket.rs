//! Implements both ends of the Unix sockets on which a node's programs look up pods. `PodLookup` in
//! network_policy.proto describes the protocol.

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use berth_proto::v1::{PodLookup, PolicyPod};
use futures::TryStreamExt;
use futures::stream::poll_fn;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::chain;
use crate::pauses::Backoff;

/// The file mode of the lookup sockets, which lets only their owner connect.
const OWNER_ONLY: u32 = 0o600;
/// The maximum number of bytes to read from a lookup request. A request only identifies one pod, so
/// it is small.
const REQUEST_BYTES_MAX: u64 = 4_096;

/// Runs forever, answering the lookups on the socket at `path`. `look_up` gets only pods whose
/// namespace and name are valid. Its error is returned in the answer.
pub async fn serve(
    path: &Path,
    look_up: impl AsyncFn(PolicyPod) -> Result<PodLookup, String>,
) -> Infallible {
    let mut pauses = Backoff::new();
    loop {
        let began = Instant::now();
        if let Err(error) = listen(path, &look_up).await {
            warn!(
                failure = chain(&error),
                socket = %path.display(),
                "cannot look pods up for berth-agent and berth-cni; check that the folder of --socket is writable. Trying again"
            );
        }
        sleep(pauses.next_delay(began.elapsed())).await;
    }
}

/// Sends one lookup to the socket at `path`, and returns the answer.
pub async fn ask(path: &Path, pod: &PolicyPod) -> io::Result<PodLookup> {
    let mut stream = UnixStream::connect(path).await?;
    stream.write_all(&pod.encode_to_vec()).await?;
    stream.shutdown().await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    PodLookup::decode_length_delimited(&answer[..]).map_err(io::Error::other)
}

async fn listen(
    path: &Path,
    look_up: &impl AsyncFn(PolicyPod) -> Result<PodLookup, String>,
) -> io::Result<()> {
    // Remove the socket of an earlier run. If that fails, the bind below reports the error.
    drop(fs::remove_file(path));
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(OWNER_ONLY))?;
    let connections = poll_fn(|context| listener.poll_accept(context).map(Some));
    connections
        .try_for_each_concurrent(None, |(stream, _)| async move {
            // A client that has timed out closes its connection, and logs that itself.
            drop(answer(stream, look_up).await);
            Ok(())
        })
        .await
}

/// Reads one lookup request from `stream`, and writes the answer.
async fn answer(
    mut stream: UnixStream,
    look_up: &impl AsyncFn(PolicyPod) -> Result<PodLookup, String>,
) -> io::Result<()> {
    let mut request = Vec::new();
    (&mut stream)
        .take(REQUEST_BYTES_MAX)
        .read_to_end(&mut request)
        .await?;
    let pod = PolicyPod::decode(&request[..]).ok();
    let found = match pod.filter(|pod| is_name(&pod.namespace) && is_name(&pod.name)) {
        Some(pod) => look_up(pod).await,
        None => Err("the pod's namespace or name is not valid in Kubernetes".to_owned()),
    };
    let answer = found.unwrap_or_else(|error| PodLookup {
        error,
        ..PodLookup::default()
    });
    stream
        .write_all(&answer.encode_length_delimited_to_vec())
        .await
}

/// Returns true if `text` has only the characters of a Kubernetes object name. The check matters
/// because the name becomes part of a URL, or of a filter for containerd.
fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-.".contains(letter))
}
