//! Chooses the index that answers a question. Released servers know only one exact subject and a namespace.

use std::mem::take;
use std::net::IpAddr;

use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject;

use crate::commands::allocation::pod::PodName;
use crate::commands::claim;

/// Returns a request for these holders' events, and completes the name of a claim that becomes its subject.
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
    // A vSwitch's index has only its settings, which match no other option.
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

/// Removes the most selective field that an index can look up. The indexes of pods and claims compare letter case.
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

/// Kubernetes' names have no capitals, but a claim's key may.
fn is_exact(name: &str) -> bool {
    let before_key = name.split('=').next().unwrap_or(name);
    is_literal(name) && !before_key.contains(char::is_uppercase)
}
