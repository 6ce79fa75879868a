//! Converts domain types to the API messages that several services share.

use berth_domain::id::{AttachmentKey, PodIdentity};
use berth_proto::v1;
use std::net::IpAddr;

/// Converts an attachment key, which identifies an allocation, to its API message.
pub fn attachment(key: &AttachmentKey) -> v1::AttachmentKey {
    v1::AttachmentKey {
        cluster: key.cluster.to_string(),
        network: key.network.to_string(),
        container_id: key.container.to_string(),
        interface: key.interface.to_string(),
    }
}

/// Returns the addresses of an allocation that its pod really has.
///
/// This skips IPv4-mapped IPv6 addresses. Cluster versions 1 to 4 could store one as a pod's second
/// address, but no kernel accepted it.
pub(crate) fn real_addresses(addresses: &[IpAddr]) -> impl Iterator<Item = &IpAddr> {
    let is_canonical = |address: &&IpAddr| address.to_canonical() == **address;
    addresses.iter().filter(is_canonical)
}

/// Formats an allocation's addresses as strings, skipping IPv4-mapped IPv6 addresses as
/// [`real_addresses`] does.
pub fn addresses(addresses: &[IpAddr]) -> Vec<String> {
    real_addresses(addresses).map(ToString::to_string).collect()
}

/// Converts a pod's namespace, name and UID to their API message.
pub fn pod(pod: &PodIdentity) -> v1::PodIdentity {
    v1::PodIdentity {
        namespace: pod.namespace.to_string(),
        name: pod.name.to_string(),
        uid: pod.uid.to_string(),
    }
}
