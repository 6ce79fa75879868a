//! Decides whether a server may give up its data and start on another node. Pure.

use std::time::Duration;

use berth_proto::v1::{ListMembersResponse, Member};
use k8s_openapi::api::core::v1::PersistentVolume;

use super::volumes::HOSTNAME;

/// A Node that was deleted by mistake is back in this time if somebody restarts its kubelet.
const GRACE: Duration = Duration::from_secs(30);

/// About a server whose volume is on a node that Kubernetes no longer has.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The node may come back.
    Wait,
    /// Its data may still be needed; why, and what to do.
    Keep(String),
    /// The other members have everything.
    Move,
}

/// The host name of the only node that can use this volume. None = it is not tied to one, as a network's disk.
pub fn pinned_to(volume: &PersistentVolume) -> Option<&str> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let [term] = &affinity.required.as_ref()?.node_selector_terms[..] else {
        return None;
    };
    let mut all = term.match_expressions.iter().flatten();
    let by_host = all.find(|one| one.key == HOSTNAME && one.operator == "In")?;
    match by_host.values.as_deref()? {
        [hostname] => Some(hostname),
        _ => None,
    }
}

/// `members` is the leader's answer after it has asked a quorum; none = no leader answers.
pub fn verdict(
    server: &str,
    node_gone_for: Duration,
    members: Option<&ListMembersResponse>,
) -> Verdict {
    if node_gone_for < GRACE {
        return Verdict::Wait;
    }
    match members.map_or_else(
        || Some(NO_MAJORITY.to_owned()),
        |members| obstacle(server, members),
    ) {
        Some(reason) => Verdict::Keep(reason),
        None => Verdict::Move,
    }
}

const NO_MAJORITY: &str = "the other servers have no majority without this one. Bring a node back with its data, or restore a backup";

fn obstacle(server: &str, list: &ListMembersResponse) -> Option<String> {
    // A first member that never started has no name.
    let is_other = |member: &&Member| member.name != server && !member.name.is_empty();
    let is_joining = |member: &Member| {
        member.role == "learner" && !member.stays_learner && member.recently_active
    };
    let voters = list.members.iter().filter(|member| member.role == "voter");
    // The learner of a sole voter may be waiting for this very server.
    let has_vote = !voters.clone().all(|voter| is_other(&voter));
    if list.changing || has_vote && list.members.iter().any(is_joining) {
        return Some("another server is joining the Berth cluster. This server will move automatically afterwards".to_owned());
    }
    let mut others = voters.clone().filter(is_other);
    if others.clone().count() * 2 <= voters.count() {
        return Some(NO_MAJORITY.to_owned());
    }
    let silent = others.find(|member| !member.recently_active)?;
    Some(format!(
        "server {} is not responding either. Bring it back up first",
        silent.name
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each is (name, role, whether the leader hears it).
    fn list(members: &[(&str, &str, bool)]) -> ListMembersResponse {
        let member = |(name, role, recently_active): &(&str, &str, bool)| Member {
            name: (*name).to_owned(),
            role: (*role).to_owned(),
            recently_active: *recently_active,
            ..Member::default()
        };
        ListMembersResponse {
            members: members.iter().map(member).collect(),
            ..ListMembersResponse::default()
        }
    }

    const LOST: (&str, &str, bool) = ("a", "voter", false);
    const B: (&str, &str, bool) = ("b", "voter", true);
    const C: (&str, &str, bool) = ("c", "voter", true);

    /// Promise: after the grace, a server moves if the others are a healthy majority, also if an earlier move was cut short.
    #[test]
    fn a_server_moves_beside_a_healthy_majority() {
        let healthy = list(&[LOST, B, C]);
        assert_eq!(verdict("a", GRACE / 2, Some(&healthy)), Verdict::Wait);
        let cut_short = list(&[LOST, B, C, ("a", "learner", false)]);
        let never_started = list(&[("", "voter", false), B, C]);
        let awaited = list(&[("a", "learner", false), B, ("c", "learner", true)]);
        for members in [healthy, cut_short, never_started, awaited] {
            assert_eq!(verdict("a", GRACE, Some(&members)), Verdict::Move);
        }
    }

    /// Promise (negative control): no server gives up data that the majority may need, and none moves while another does.
    #[test]
    fn no_server_moves_at_the_cost_of_the_majority() {
        let changing = ListMembersResponse {
            changing: true,
            ..list(&[LOST, B, C])
        };
        for (members, cause) in [
            (None, "no majority"),
            (Some(list(&[LOST])), "no majority"),
            (Some(list(&[LOST, B])), "no majority"),
            (
                Some(list(&[LOST, B, ("c", "voter", false)])),
                "c is not responding",
            ),
            (
                Some(list(&[LOST, B, C, ("c", "learner", true)])),
                "is joining",
            ),
            (Some(changing), "is joining"),
        ] {
            let verdict = verdict("a", GRACE * 100, members.as_ref());
            let is_kept = matches!(&verdict, Verdict::Keep(reason) if reason.contains(cause));
            assert!(is_kept, "{verdict:?} for {members:?}");
        }
    }

    /// Promise: only a volume that is tied to exactly one node is lost with it.
    #[test]
    fn only_a_local_volume_is_lost_with_its_node() {
        let pinned = |key: &str, values: &[&str]| {
            let term =
                json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
            let volume =
                json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
            let volume = serde_json::from_value(volume).expect("a volume");
            pinned_to(&volume).map(str::to_owned)
        };
        assert_eq!(pinned(HOSTNAME, &["n1"]).as_deref(), Some("n1"));
        assert_eq!(pinned(HOSTNAME, &["n1", "n2"]), None);
        assert_eq!(pinned("topology.kubernetes.io/zone", &["a"]), None);
        assert_eq!(pinned_to(&PersistentVolume::default()), None);
    }
}
