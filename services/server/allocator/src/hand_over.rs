//! Builds the messages that explain what must happen before a static address can pass from its old
//! sandbox to a new one.

use crate::sessions::TimeLeft;
use berth_domain::Ledger;
use berth_domain::id::{ClaimName, NodeId};
use berth_domain::row::{Fencing, Session, VSwitch};

/// Describes the node of the pod that currently holds a claim's address.
#[derive(Clone, Copy, Debug)]
pub struct Holder<'a> {
    /// The name of the node on which the pod runs.
    pub node: &'a str,
    /// The latest session of that node's agent.
    pub session: Option<&'a Session>,
    /// The time since that session's last renewal and until its expiry, or `None` if this server
    /// does not track it.
    pub left: Option<TimeLeft>,
}

/// Returns text for an error message about a static address that an old pod still holds. It lists
/// the events that would prove that the pod is gone. It also gives the command with which an
/// administrator can confirm this manually. The text has no final period.
pub fn describe_awaited_proofs(claim: &ClaimName, vswitch: &VSwitch, holder: Holder<'_>) -> String {
    let node = holder.node;
    let by_itself = format!(
        "the old pod's CNI DEL, a reboot of node {node}, or {node} being switched off and then deleted or marked out of service in Kubernetes"
    );
    let by_session = match expiry(vswitch, holder) {
        Some(when) => format!(", or the expiry of the agent's session on {node}{when}"),
        None => String::new(),
    };
    format!(
        "{by_itself}{by_session}. Any one of these is enough (the vSwitch's fencing is set to {}). If you are sure that the old pod is \
         gone, run `berthctl claim release {claim} --confirmed-gone`",
        vswitch.fencing().name()
    )
}

/// Returns the `kubectl` command that makes a Deployment stop an old pod before it starts a new
/// one, whatever its current strategy is.
pub fn no_surge_command(namespace: &str, deployment: &str) -> String {
    let patch = r#"{"spec":{"strategy":{"type":"RollingUpdate","rollingUpdate":{"maxSurge":0,"maxUnavailable":1}}}}"#;
    format!("kubectl patch deployment {deployment} -n {namespace} -p '{patch}'")
}

/// Returns how many ms remain until the old node's session expires and so frees the address,
/// assuming that the agent does not renew it.
///
/// Returns `None` in these cases:
/// - An expiry would not free the address.
/// - The remaining time is unknown.
/// - The agent has renewed the session recently, and so will probably renew it again.
pub(crate) fn time_until_expiry_ms(vswitch: &VSwitch, holder: Holder<'_>) -> Option<u64> {
    let left = holder.left.filter(|_| is_open_fence(vswitch, holder))?;
    (left.renewed_ms_ago > left.expires_in_ms).then_some(left.expires_in_ms)
}

/// Returns true if the node's session is still open, and its expiry would prove that the old pod
/// can no longer use the address.
fn is_open_fence(vswitch: &VSwitch, holder: Holder<'_>) -> bool {
    let session = holder.session;
    session.is_some_and(|session| is_fenced(vswitch, session))
}

/// Returns true if the session is open, and its agent will block this vSwitch's static addresses
/// when the session expires. This requires the vSwitch's fencing mode to be `lease`.
pub fn is_fenced(vswitch: &VSwitch, session: &Session) -> bool {
    let fences = session.fences_since.is_some() && session.expired.is_none();
    fences && vswitch.fencing() == Fencing::Lease
}

/// Returns true if any pod on the node has a static address from a vSwitch whose fencing mode is
/// `lease`. In that mode, the node blocks the address when its session expires.
pub fn has_leases(ledger: &Ledger, node: NodeId) -> bool {
    ledger.node_allocations(node).any(|row| {
        let vswitch = ledger.vswitch(row.vswitch);
        row.claim.is_some() && vswitch.is_some_and(|row| row.fencing() == Fencing::Lease)
    })
}

fn expiry(vswitch: &VSwitch, holder: Holder<'_>) -> Option<String> {
    is_open_fence(vswitch, holder).then(|| match holder.left {
        Some(left) => format!(
            " (last renewed {} s ago; it expires in {} s if the agent stays silent)",
            left.renewed_ms_ago / 1_000,
            left.expires_in_ms.div_ceil(1_000)
        ),
        None => String::new(),
    })
}
