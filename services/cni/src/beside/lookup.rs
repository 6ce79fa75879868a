//! Fetches a pod's annotations from the `berth-operator node` process on this node. This is needed
//! because Multus and some runtimes do not pass annotations to CNI plugins.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use berth_client::fail_open_limit;
use berth_proto::v1::{PodAnnotations, PodIdentity, PodLookup, PolicyPod};
use prost::Message;
use serde_json::Value;

use crate::config::{Config, Server};

/// The file name of the lookup socket, which is in the same folder as the agent's socket.
/// `PodLookup` in network_policy.proto describes the protocol.
const SOCKET: &str = "annotations.sock";
/// The timeout for looking up a pod's annotations. It is short because the lookup also delays pods
/// that do not use Berth.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the pod's annotations that are relevant to Berth, or the reason why the lookup failed.
pub fn annotations(input: &Value, pod: PodIdentity) -> Result<PodAnnotations, String> {
    let config = Config::read(input).map_err(|error| error.message)?;
    let Server::Socket(agent) = config.ipam.server else {
        return Err("the CNI configuration names no agent".into());
    };
    let socket = Path::new(&agent).with_file_name(SOCKET);
    let request = PolicyPod {
        namespace: pod.namespace,
        name: pod.name,
        uid: pod.uid,
    };
    // Run the request on a separate thread, because socket timeouts do not apply to `connect`.
    let (sender, receiver) = mpsc::channel();
    thread::Builder::new()
        .spawn(move || drop(sender.send(exchange(&socket, &request))))
        .map_err(|error| error.to_string())?;
    let answer = receiver
        .recv_timeout(fail_open_limit(LOOKUP_TIMEOUT))
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|error| format!("{SOCKET}: {error}"))?;
    let fact = answer.pod.ok_or(answer.error)?;
    let own = fact.annotations.into_iter().collect();
    Ok(PodAnnotations { own })
}

fn exchange(socket: &Path, pod: &PolicyPod) -> io::Result<PodLookup> {
    let mut stream = UnixStream::connect(socket)?;
    stream.write_all(&pod.encode_to_vec())?;
    stream.shutdown(Shutdown::Write)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    PodLookup::decode_length_delimited(&answer[..]).map_err(io::Error::other)
}
