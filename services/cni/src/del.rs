//! DEL: the attachment holds nothing any more, however often it is said, with or without a network namespace.

use berth_client::{Client, Error};
use berth_conventions::output::note;
use berth_proto::v1::{RefusalCode, ReleaseRequest};

use crate::config::Server;
use crate::error;
use crate::request::{self, Request};
use crate::{host_local, spool};

/// Needs neither `CNI_NETNS` nor `prevResult`. What Berth never had is a success; a server that is away is not:
/// the runtime asks again. Only an agent that is away finds the DEL when it is back.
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
        // The network was called otherwise at the ADD.
        attachment.network.clear();
    }
    let release = ReleaseRequest {
        attachment: Some(attachment),
        node: config.ipam.node.clone(),
        boot_id: request::boot_id()?,
        machine_id: berth_conventions::machine::lasting_id(),
        invoked_at_ms: request.invoked_at_ms,
        // Key and invoked_at_ms are the shim's generation; the client sets the deadline; the session is the agent's.
        ..ReleaseRequest::default()
    };
    let (container, interface) = (&environment.container_id, &environment.interface);
    match client.release(release.clone()).await {
        Ok(response) if response.released => {}
        Ok(_) => note(&format!(
            "berth-cni: nothing to release: interface {interface} of container {container} has no allocated address; no action is needed"
        )),
        // A runtime repeats a DEL until it succeeds, and no pod of that name ends before.
        Err(Error::Refused(refusal)) if refusal.code() == RefusalCode::Invalid => note(&format!(
            "berth-cni: ignoring a DEL with invalid parameters; no action is needed, because no address can have been allocated with them: {}",
            refusal.message
        )),
        Err(error) => match &config.ipam.server {
            Server::Socket(socket) if is_silence(&error) => leave(socket, &release, error)?,
            _ => return Err(error.into()),
        },
    }
    Ok(())
}

/// Whether nobody has said anything. A refusal is the agent's own word.
fn is_silence(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } => true,
        Error::DeadlineExceeded { refusal, .. } => refusal.is_none(),
        _ => false,
    }
}

fn leave(socket: &str, release: &ReleaseRequest, silence: Error) -> Result<(), error::Error> {
    match spool::leave(socket, release) {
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
            Err(silence.into())
        }
    }
}
