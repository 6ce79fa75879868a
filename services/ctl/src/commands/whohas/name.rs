//! `berthctl whohas NAME`, which is the opposite question.

use berth_proto::v1;

use super::WhoHas;
use crate::error::Error;
use crate::session::Session;

const PODS_MAX: usize = 3;

/// Whether it is a name or a pattern. A mistyped address is neither, so that it gets the message about addresses.
pub fn is_name(text: &str) -> bool {
    let first_part = text.split('.').next().unwrap_or_default();
    !text.contains(':')
        && first_part.contains(|letter: char| letter.is_alphabetic() || letter == '*')
}

/// Names the right commands, and the addresses that pods of this name have now.
pub(super) async fn refusal(session: &Session, asked: &WhoHas) -> Error {
    let name = asked.address.trim();
    let request = v1::ListMatchesRequest {
        text: name.to_owned(),
        stale: asked.freshness.stale,
    };
    // The refusal is true without the server's help.
    let found = session
        .client()
        .list_matches(request)
        .await
        .unwrap_or_default()
        .matches;
    let suffix = format!("/{}", name.to_lowercase());
    let is_meant = |one: &&v1::Match| format!("/{}", one.name.to_lowercase()).ends_with(&suffix);
    let meant: Vec<_> = found.iter().filter(is_meant).collect();
    let pods = meant.iter().filter(|one| one.kind == "pod").take(PODS_MAX);
    let mut what = format!("{name:?} is a name, but whohas takes an IP address, a CIDR or a range");
    let mut explained = None;
    for one in pods {
        let pod = one.name.split_once('/').map_or(name, |(_cluster, pod)| pod);
        what += &format!("; pod {pod} now: {}", one.detail);
        explained.get_or_insert(pod);
    }
    let other = meant
        .iter()
        .find(|one| ["node", "vswitch"].contains(&one.kind.as_str()));
    let next = match (explained, other) {
        (None, Some(one)) => format!(
            "`berthctl holdings --{} {}` lists its addresses",
            one.kind, one.name
        ),
        (pod, _) => format!(
            "`berthctl explain {}` shows a pod's addresses, and `berthctl holdings --pod '{name}'` all that it has had",
            pod.unwrap_or("NAMESPACE/POD")
        ),
    };
    Error::with_remedy(what, next)
}
