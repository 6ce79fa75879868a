//! Reads the parts of a container that Berth needs: its named ports, its resource requests, and
//! whether it is privileged enough to remove a packet filter.

use berth_proto::v1::NamedPort;
use k8s_openapi::api::core::v1::Capabilities;
use serde::Deserialize;

use super::{Quantities, protocol};
use crate::terms::RestartPolicy;

/// The fields that Berth uses from an ordinary, init or ephemeral container.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Container {
    name: String,
    restart_policy: RestartPolicy,
    ports: Vec<Port>,
    resources: Resources,
    security_context: SecurityContext,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Resources {
    requests: Quantities,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Port {
    name: String,
    protocol: Option<String>,
    container_port: u32,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct SecurityContext {
    privileged: bool,
    capabilities: Capabilities,
}

// === impl Container ===

impl Container {
    /// Returns true if this init container is a sidecar, which keeps running next to the main
    /// containers.
    pub fn is_sidecar(&self) -> bool {
        self.restart_policy == RestartPolicy::Always
    }

    pub fn requests(&self) -> &Quantities {
        &self.resources.requests
    }

    pub fn named_ports(&self) -> impl Iterator<Item = NamedPort> {
        let named = self.ports.iter().filter(|port| !port.name.is_empty());
        named.map(|port| NamedPort {
            name: port.name.clone(),
            protocol: protocol(port.protocol.as_deref()).into(),
            number: port.container_port,
        })
    }

    /// Explains why the container can change the firewall rules in its network namespace, or
    /// returns `None` if it cannot.
    pub fn unconfined_reason(&self) -> Option<String> {
        if self.security_context.privileged {
            return Some(format!("container {} is privileged", self.name));
        }
        // Runtimes accept capability names in any letter case, and some also accept the `CAP_`
        // prefix.
        let gives_net_admin = |added: &String| {
            let added = added.to_ascii_uppercase();
            matches!(added.trim_start_matches("CAP_"), "NET_ADMIN" | "ALL")
        };
        let mut added = self.security_context.capabilities.add.iter().flatten();
        { added.any(gives_net_admin) }.then(|| format!("container {} has NET_ADMIN", self.name))
    }
}
