//! Chooses the server-side index that answers a history query.
//!
//! The request's `subject` selects the index. It is one exact name, such as an address or a pod.
//! The request's `holders` is set only if the subject and the namespace do not express the query.

use std::mem::take;
use std::net::IpAddr;

use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject;

use crate::commands::allocation::pod::PodName;
use crate::commands::claim;

/// Builds the history request for the events that match `holders` and `eni`. If the request looks
/// up a claim by name, this also changes `holders.claim` to the claim's full name.
pub(super) fn request(
    holders: &mut v1::HolderFilter,
    eni: Option<String>,
) -> v1::ListHistoryRequest {
    let mut rest = holders.clone();
    let mut namespace = String::new();
    if is_literal(&rest.namespace) {
        namespace = take(&mut rest.namespace);
    }
    let mut subject = eni.map(Subject::Eni).or_else(|| take_subject(&mut rest));
    if let Some(Subject::Claim(name)) = &subject {
        holders.claim.clone_from(name);
    }
    // Look the events up by vSwitch only if the user gave no other option. The vSwitch index
    // contains only changes to the vSwitch's settings. Those would never match another option, such
    // as `--pod`.
    let only_vswitch = v1::HolderFilter {
        vswitch: holders.vswitch.clone(),
        ..Default::default()
    };
    if subject.is_none() && *holders == only_vswitch && is_literal(&rest.vswitch) {
        subject = Some(Subject::Vswitch(take(&mut rest.vswitch)));
    }
    v1::ListHistoryRequest {
        subject,
        namespace,
        holders: (rest != v1::HolderFilter::default()).then(|| holders.clone()),
        ..Default::default()
    }
}

/// Chooses the filter that the server should look up in an index, and removes it from `rest`. We
/// prefer the most selective one: an address, then a pod, a claim or a node. Pod and claim names
/// qualify only if they are exact, because their indexes are case-sensitive.
fn take_subject(rest: &mut v1::HolderFilter) -> Option<Subject> {
    if rest.address.parse::<IpAddr>().is_ok() {
        return Some(Subject::Address(take(&mut rest.address)));
    }
    if is_exact(&rest.pod) && rest.pod.parse::<PodName>().is_ok() {
        return Some(Subject::Pod(take(&mut rest.pod)));
    }
    if is_exact(&rest.claim)
        && rest.cluster.is_empty()
        && let Ok(name) = claim::name::parse(&rest.claim)
    {
        rest.claim.clear();
        return Some(Subject::Claim(name));
    }
    is_literal(&rest.node).then(|| Subject::Node(take(&mut rest.node)))
}

fn is_literal(name: &str) -> bool {
    !name.is_empty() && !name.contains(['*', '?'])
}

/// Returns true if `name` can be looked up in a case-sensitive index. It must have no wildcards. It
/// must also be lowercase, as Kubernetes names are. The exception is a claim's key after `=`, which
/// may contain uppercase letters.
fn is_exact(name: &str) -> bool {
    let before_key = name.split('=').next().unwrap_or(name);
    is_literal(name) && !before_key.contains(char::is_uppercase)
}
