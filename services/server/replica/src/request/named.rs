//! Identifies the attachment that a DEL refers to. The runtime sends the current network
//! configuration, which may have been renamed, changed or lost since the ADD. Only the sandbox id
//! is certain to be the same.

use berth_domain::id::{AttachmentKey, ClusterName, ContainerId, InterfaceName, NetworkName};

/// Identifies one attachment of a sandbox, or all of them. A field is `None` if the caller does not
/// know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// The Kubernetes cluster, according to the current network configuration.
    pub cluster: Option<ClusterName>,
    /// The name of the CNI network, according to the current network configuration.
    pub network: Option<NetworkName>,
    /// The container runtime's id of the sandbox.
    pub container: ContainerId,
    /// The name of the interface in the sandbox. `None` means all of the sandbox's interfaces.
    pub interface: Option<InterfaceName>,
}

// === impl Named ===

impl Named {
    /// Returns the attachment's full key, assuming that the configuration has not changed since the
    /// ADD. Returns `None` if any part is unknown.
    pub fn key(&self) -> Option<AttachmentKey> {
        Some(AttachmentKey {
            cluster: self.cluster.clone()?,
            network: self.network.clone()?,
            container: self.container.clone(),
            interface: self.interface.clone()?,
        })
    }

    /// Returns true if `key` has this sandbox id and interface. The network's name is ignored,
    /// because interface names are unique within a sandbox.
    ///
    /// Use this only for attachments on the same node, because a sandbox on another node may have
    /// the same id.
    pub fn matches_sandbox(&self, key: &AttachmentKey) -> bool {
        let interface = self.interface.as_ref();
        key.container == self.container && interface.is_none_or(|name| *name == key.interface)
    }
}

impl From<AttachmentKey> for Named {
    fn from(key: AttachmentKey) -> Self {
        Self {
            cluster: Some(key.cluster),
            network: Some(key.network),
            container: key.container,
            interface: Some(key.interface),
        }
    }
}
