//! Produces a helpful error when `berthctl whohas` is given a name instead of an address.

use berth_proto::v1;

use super::WhoHas;
use berthctl_common::error::Error;
use berthctl_common::session::Session;

/// The maximum number of matching pods that the error message lists.
const PODS_MAX: usize = 3;

/// Returns true if `text` looks like a name or a wildcard pattern. Returns false for a mistyped
/// address such as "10.0.3.x", so that the user gets the error message for an invalid address.
pub fn is_name(text: &str) -> bool {
    let first_part = text.split('.').next().unwrap_or_default();
    !text.contains(':')
        && first_part.contains(|letter: char| letter.is_alphabetic() || letter == '*')
}

/// Builds the error for a user who gave `whohas` a name instead of an address. The error suggests
/// commands that accept names, and lists the current addresses of any pods with this name.
pub(super) async fn refusal(session: &Session, asked: &WhoHas) -> Error {
    let name = asked.address.trim();
    let request = v1::ListMatchesRequest {
        text: name.to_owned(),
        stale: asked.freshness.stale,
    };
    // Ignore errors from the server, because its matches only add detail to the message.
    let found = session
        .client()
        .list_matches(request)
        .await
        .unwrap_or_default()
        .matches;
    let suffix = format!("/{}", name.to_lowercase());
    let has_name =
        |candidate: &&v1::Match| format!("/{}", candidate.name.to_lowercase()).ends_with(&suffix);
    let matching: Vec<_> = found.iter().filter(has_name).collect();
    let pods = matching
        .iter()
        .filter(|candidate| candidate.kind() == v1::MatchKind::Pod)
        .take(PODS_MAX);
    let mut what = format!("{name:?} is a name, but whohas takes an IP address, a CIDR or a range");
    let mut explained = None;
    for matched in pods {
        let pod = matched
            .name
            .split_once('/')
            .map_or(name, |(_cluster, pod)| pod);
        what += &format!("; pod {pod} now: {}", matched.detail);
        explained.get_or_insert(pod);
    }
    let other = matching.iter().find(|candidate| {
        matches!(
            candidate.kind(),
            v1::MatchKind::Node | v1::MatchKind::VSwitch
        )
    });
    let next = match (explained, other) {
        (None, Some(matched)) => format!(
            "`berthctl holdings --{} {}` lists its addresses",
            matched.kind, matched.name
        ),
        (pod, _) => format!(
            "`berthctl explain {}` shows a pod's addresses, and `berthctl holdings --pod '{name}'` all that it has had",
            pod.unwrap_or("NAMESPACE/POD")
        ),
    };
    Error::with_remedy(what, next)
}
