//! Explains what a static address waits for before another sandbox of its pod may have it.

use crate::sessions::TimeLeft;
use berth_domain::Ledger;
use berth_domain::id::{ClaimName, NodeId};
use berth_domain::row::{Fencing, Session, VSwitch};

/// The current holder of a claim's address.
#[derive(Clone, Copy, Debug)]
pub struct Holder<'a> {
    /// Its node's name.
    pub node: &'a str,
    /// The last session of that node.
    pub session: Option<&'a Session>,
    /// How that session stands; none if nobody here knows.
    pub left: Option<TimeLeft>,
}

/// What proves that the holder is gone, and what an administrator can do; without the final period.
pub fn awaited(claim: &ClaimName, vswitch: &VSwitch, holder: Holder<'_>) -> String {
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

/// The command that makes a Deployment end an old pod before it starts a new one, whatever its strategy was.
pub fn no_surge_command(namespace: &str, deployment: &str) -> String {
    let patch = r#"{"spec":{"strategy":{"type":"RollingUpdate","rollingUpdate":{"maxSurge":0,"maxUnavailable":1}}}}"#;
    format!("kubectl patch deployment {deployment} -n {namespace} -p '{patch}'")
}

/// When the end of the node's session will be a proof if its agent stays silent, ms from now. None if it will be none, if nobody knows,
/// and if the agent was heard of lately: then it will be again.
pub(crate) fn by_itself_ms(vswitch: &VSwitch, holder: Holder<'_>) -> Option<u64> {
    let left = holder.left.filter(|_| is_open_fence(vswitch, holder))?;
    (left.heard_ms_ago > left.expires_in_ms).then_some(left.expires_in_ms)
}

/// The session's end would be a proof, and it has not ended.
fn is_open_fence(vswitch: &VSwitch, holder: Holder<'_>) -> bool {
    let session = holder.session;
    session.is_some_and(|session| is_fenced(vswitch, session))
}

/// Whether this session's agent fences the static addresses of this vSwitch.
pub fn is_fenced(vswitch: &VSwitch, session: &Session) -> bool {
    let fences = session.fences_since.is_some() && session.expired.is_none();
    fences && vswitch.fencing() == Fencing::Lease
}

/// Whether the node has static addresses with fencing `lease`.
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
            left.heard_ms_ago / 1_000,
            left.expires_in_ms.div_ceil(1_000)
        ),
        None => String::new(),
    })
}
