//! Decides whether the agent may give a pod a warm (pre-allocated) address while the leader is
//! unreachable. A pod that might have a static address must wait for the leader, because it must
//! never start with a different address.

use berth_conventions::annotations::{OWN, is_from_other_ipam};
use berth_proto::v1::{AllocateRequest, Lending, ReservedNamespace};

/// The annotation that selects a pod's vSwitch. Unlike Berth's other annotations, it cannot make
/// the address static.
pub const VSWITCH_ANNOTATION: &str = "berth.io/vswitch";

/// Returns the reason why this ADD needs the leader, as a clause for an error message. Returns
/// `None` if the pod can certainly take an ordinary address.
pub fn why_leader_is_needed(terms: &Lending, request: &AllocateRequest) -> Option<String> {
    if !request.requested_addresses.is_empty() {
        return Some("the pod requests a specific address".to_owned());
    }
    let pod = request.pod.clone().unwrap_or_default();
    if pod.name.is_empty() {
        // A pod without a name cannot have a claim or an annotation.
        return None;
    }
    if terms.reserved_everywhere {
        return Some("a PodNetworking that can match any namespace may give the pod a static address or another vSwitch; make it select \
            namespaces by kubernetes.io/metadata.name, so that pods in other namespaces can start without the servers".to_owned());
    }
    let attachment = request.attachment.as_ref();
    let cluster = attachment.map_or("", |key| key.cluster.as_str());
    let is_here = |name: &str| name.is_empty() || name == cluster;
    let mut reserved = terms.reserved.iter();
    if reserved.any(|entry| {
        is_here(&entry.cluster) && entry.namespace == pod.namespace && covers_pod(entry, &pod.name)
    }) {
        return Some(format!(
            "a pod with this name in namespace {} may have a static address, which only the servers can assign",
            pod.namespace
        ));
    }
    let Some(annotations) = &request.annotations else {
        let matters = terms
            .annotated_clusters
            .iter()
            .any(|annotated| annotated == cluster);
        return matters.then(|| "the pod may request a static address, but the runtime did not pass its annotations; add \"capabilities\": \
            {\"io.kubernetes.cri.pod-annotations\": true} to the main plugin in the CNI configuration".to_owned());
    };
    let honours_peers =
        { request.definition.as_ref() }.is_some_and(|definition| definition.peer_annotations);
    let asks = annotations.own.keys().find(|key| {
        key.starts_with(OWN) && *key != VSWITCH_ANNOTATION
            || honours_peers && is_from_other_ipam(key)
    });
    asks.map(|key| {
        format!(
            "the pod's annotation {key} may request a static address, or several addresses at once, which only the servers can assign"
        )
    })
}

/// Returns true if the entry covers a pod with this name. A pattern may end in `*`, and an entry
/// without patterns covers all pods.
fn covers_pod(reserved: &ReservedNamespace, pod: &str) -> bool {
    let mut patterns = reserved.pods.iter();
    reserved.pods.is_empty()
        || patterns.any(|pattern| match pattern.strip_suffix('*') {
            Some(begin) => pod.starts_with(begin),
            None => pod == pattern,
        })
}
