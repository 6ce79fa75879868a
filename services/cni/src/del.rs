//! Handles the CNI command DEL, which releases an interface's addresses. A DEL may be repeated, and
//! works even if the network namespace is gone.

use berth_client::{Client, Error};
use berth_conventions::output::note;
use berth_proto::v1::{RefusalCode, ReleaseRequest};

use crate::config::Server;
use crate::error;
use crate::request::{self, Request};
use crate::{host_local, spool};

/// Releases the interface's addresses, without needing `CNI_NETNS` or `prevResult`. Succeeds if
/// nothing was allocated.
///
/// If the agent is unreachable, the DEL is queued on disk until the agent is back. If the plugin
/// calls the servers directly and they are unreachable, the DEL fails, and the runtime retries it.
pub async fn run(request: &Request, client: &Client) -> Result<(), error::Error> {
    let Request {
        config,
        environment,
        ..
    } = request;
    if let Some(reason) = &environment.beyond_limits {
        note(&format!(
            "berth-cni: ignoring a DEL with invalid parameters; no action is needed, because no address can have been allocated with them: {reason}"
        ));
        return Ok(());
    }
    host_local::release(request);
    let mut attachment = request.attachment();
    if config.beyond_limits.is_some() {
        // No ADD can have succeeded with such a long network name, so any earlier ADD must have
        // used another name. Leave the name out, so that the servers find the sandbox by its ID.
        attachment.network.clear();
    }
    let release = ReleaseRequest {
        attachment: Some(attachment),
        node: config.ipam.node.clone(),
        boot_id: request::boot_id()?,
        machine_id: berth_conventions::machine::persistent_id(),
        invoked_at_ms: request.invoked_at_ms,
        // The other fields keep their defaults: the client fills in the deadline, and the agent
        // adds its session. The attachment and `invoked_at_ms` are enough to tell whether this DEL
        // came before or after an ADD.
        ..ReleaseRequest::default()
    };
    let container = &environment.container_id;
    let interface = &environment.interface;
    match client.release(release.clone()).await {
        Ok(response) if response.released => {}
        Ok(_) => note(&format!(
            "berth-cni: nothing to release: interface {interface} of container {container} has no allocated address; no action is needed"
        )),
        // Treat an invalid request as a success. Otherwise the runtime would repeat the DEL
        // forever, and the pod could never terminate.
        Err(Error::Refused(refusal)) if refusal.code() == RefusalCode::Invalid => note(&format!(
            "berth-cni: ignoring a DEL with invalid parameters; no action is needed, because no address can have been allocated with them: {}",
            refusal.message
        )),
        Err(error) => match &config.ipam.server {
            Server::Socket(socket) if is_unanswered(&error) => {
                queue_for_agent(socket, &release, error)?
            }
            _ => return Err(error.into()),
        },
    }
    Ok(())
}

/// Returns true if the call got no response at all. If the agent rejected the request, that counts
/// as a response, because it shows that the agent is running.
fn is_unanswered(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } => true,
        Error::DeadlineExceeded { refusal, .. } => refusal.is_none(),
        _ => false,
    }
}

/// Queues the DEL on disk for the unreachable agent. If that fails too, returns the original error.
fn queue_for_agent(
    socket: &str,
    release: &ReleaseRequest,
    original_error: Error,
) -> Result<(), error::Error> {
    match spool::enqueue(socket, release) {
        Ok(()) => {
            note(
                "berth-cni: cannot reach berth-agent; the DEL is queued, and the addresses are released when the agent is back",
            );
            Ok(())
        }
        Err(reason) => {
            note(&format!(
                "berth-cni: cannot reach berth-agent, and cannot queue the DEL for it: {reason}; the container runtime retries the DEL, so check that berth-agent is running on this node"
            ));
            Err(original_error.into())
        }
    }
}
