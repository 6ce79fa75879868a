//! Refuses the programs of releases before 0.9.0. They would misread today's replies. For example,
//! such an agent would drop the routes to other nodes' pods.

use berth_domain::id::NodeName;
use berthd_leader::Backend;
use berthd_leader::caller_version::check_supported;
use berthd_replica::failure::Failure;
use http::{HeaderMap, header};
use tonic::Status;

/// The prefixes of the methods that [`check_call`] leaves alone.
const EXEMPT: [&str; 3] = [
    // A CNI shim chooses its own user agent, and these calls are the same in every release.
    "/berth.v1.Allocator/",
    // These two name their node, so they use `check_agent`.
    "/berth.v1.Sessions/Open",
    "/berth.v1.Sessions/Renew",
];

/// Refuses a call of the clients' API if its user agent is too old.
pub(super) fn check_call(method: &str, headers: &HeaderMap) -> Result<(), Status> {
    if !method.starts_with("/berth.v1.") || EXEMPT.iter().any(|prefix| method.starts_with(prefix)) {
        return Ok(());
    }
    let user_agent = headers.get(header::USER_AGENT);
    let user_agent = user_agent.and_then(|value| value.to_str().ok());
    Ok(check_supported(user_agent.unwrap_or_default())?)
}

/// Refuses a node's agent if it is too old, and records the refusal for `berthctl check`. A
/// follower sends the agent to the leader instead, because only the leader's records are shown.
pub(super) fn check_agent(
    backend: &Backend,
    node: &NodeName,
    user_agent: &str,
) -> Result<(), Failure> {
    let Err(refusal) = check_supported(user_agent) else {
        return Ok(());
    };
    let reads = &backend.reads;
    reads.require_leader()?;
    reads.facts().record_node_refusal(node, Some(&refusal));
    Err(refusal)
}
