//! Publishes the node address of each server as a hosts file in a ConfigMap.
//!
//! Clients are configured with the addresses of the servers' Services, which never change. But
//! Service addresses do not work without kube-proxy. Also, if a node's address changes, the Service
//! keeps pointing to the old one until the pod's status is updated. The hosts file lets clients
//! connect to the nodes directly.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;
use tracing::info;

use super::apis::{Apis, save, value};
use super::node_of;
use super::nodes::addresses;
use crate::failure::{Failure, with_timeout};

pub const CONFIG_MAP: &str = "berth-hosts";
const KEY: &str = "hosts";
/// The name that ends the trace collector's line in the hosts file.
const COLLECTOR: &str = "berth-trace-collector";
/// An annotation that the operator sets on the servers' pods. It holds the version of the ConfigMap
/// berth-hosts. Updating a pod makes the kubelet refresh its mounted files at once, so the servers
/// see a new hosts file without delay.
const VERSION: &str = "berth.io/hosts-version";

/// Keeps the ConfigMap `berth-hosts`, which maps the servers to their nodes' addresses, up to date.
pub struct Publisher<'a> {
    apis: &'a Apis,
    services: Api<Service>,
    /// The host name of the collector that receives traces. It is set only if it could be the name
    /// of a Kubernetes Service.
    collector: Option<String>,
}

/// The hosts file entry for one server or for the trace collector.
#[derive(Default)]
struct Location {
    /// The host that clients have in their URLs. For a server, this is its Service's cluster IP.
    host: String,
    addresses: Vec<String>,
}

impl<'a> Publisher<'a> {
    /// Creates the publisher. If the `collector` host name has no namespace, its Service is looked
    /// up in the servers' namespace.
    pub fn new(apis: &'a Apis, collector: Option<String>) -> Self {
        Self {
            apis,
            services: apis.namespaced(),
            collector,
        }
    }

    /// Updates the hosts file with the locations of the server `pods`. Each pod has a Service with
    /// the same name.
    pub async fn reconcile(&self, pods: &[Pod]) -> Result<(), Failure> {
        let mut found = BTreeMap::new();
        for pod in pods {
            found.extend(self.locate(pod).await?.map(|place| (pod.name_any(), place)));
        }
        // If the trace collector's Service cannot be read, return that error only at the end. The
        // servers' addresses must be published in any case.
        let mut collector = self.locate_collector().await;
        if let Ok(location) = &mut collector {
            found.insert(COLLECTOR.to_owned(), std::mem::take(location));
        }
        let version = self.publish(&found).await?.resource_version();
        // Annotate each pod with the ConfigMap's version. A kubelet refreshes mounted files only
        // about once a minute, but does so immediately when the pod changes.
        for pod in pods {
            if node_of(pod).is_some() && pod.annotations().get(VERSION) != version.as_ref() {
                let patch = Patch::Merge(json!({"metadata": {"annotations": {VERSION: version}}}));
                with_timeout(self.apis.pods.patch(
                    &pod.name_any(),
                    &PatchParams::default(),
                    &patch,
                ))
                .await?;
            }
        }
        collector.map(drop)
    }

    /// Looks up the trace collector's Service. The result has no address if the Service is missing
    /// or headless.
    async fn locate_collector(&self) -> Result<Location, Failure> {
        let Some(host) = &self.collector else {
            return Ok(Location::default());
        };
        let mut labels = host.split('.');
        let name = labels.next().unwrap_or_default();
        let services = match labels.next() {
            Some(namespace) => Api::namespaced(self.services.clone().into_client(), namespace),
            None => self.services.clone(),
        };
        let service = with_timeout(services.get_opt(name)).await?;
        let address = service.and_then(|service| service.spec?.cluster_ip);
        Ok(Location {
            host: host.clone(),
            addresses: Vec::from_iter(address.filter(|text| text.parse::<IpAddr>().is_ok())),
        })
    }

    async fn locate(&self, pod: &Pod) -> Result<Option<Location>, Failure> {
        let Some(node) = node_of(pod) else {
            return Ok(None);
        };
        let named = ListParams::default().fields(&format!("metadata.name={node}"));
        let node = with_timeout(self.apis.nodes.list(&named))
            .await?
            .items
            .pop();
        let addresses = node.as_ref().map(addresses).filter(|all| !all.is_empty());
        let service = with_timeout(self.services.get_opt(&pod.name_any())).await?;
        let host = service.and_then(|service| service.spec?.cluster_ip);
        Ok(host
            .zip(addresses)
            .map(|(host, addresses)| Location { host, addresses }))
    }

    async fn publish(&self, found: &BTreeMap<String, Location>) -> Result<ConfigMap, Failure> {
        let mut map = with_timeout(self.apis.maps.get_opt(CONFIG_MAP))
            .await?
            .unwrap_or_default();
        let hosts = updated_hosts_file(text(&map), found);
        if hosts == text(&map) {
            return Ok(map);
        }
        info!(hosts, "the servers' addresses have changed");
        map.data
            .get_or_insert_default()
            .insert(KEY.to_owned(), hosts);
        save(&self.apis.maps, CONFIG_MAP, map).await
    }
}

/// Clears the hosts file, which lists the servers' addresses. This keeps clients from connecting to
/// the servers of a lost raft cluster. [`Publisher`] then adds the running servers back.
pub async fn forget_servers(apis: &Apis) -> Result<(), Failure> {
    let mut map = apis.map(CONFIG_MAP).await?;
    map.data.get_or_insert_default().remove(KEY);
    save(&apis.maps, CONFIG_MAP, map).await.map(drop)
}

/// Returns the text of the hosts file in the ConfigMap.
pub fn text(map: &ConfigMap) -> &str {
    value(map, KEY)
}

/// Returns the hosts file `before`, updated with the locations in `found`.
///
/// A server that is missing from `found` keeps its old lines, unless another server now has that
/// address. Most missing servers come back, and every change to the file has to be sent to all
/// nodes.
fn updated_hosts_file(before: &str, found: &BTreeMap<String, Location>) -> String {
    let mut lines: BTreeMap<&str, String> = BTreeMap::new();
    let taken = Vec::from_iter(found.values().flat_map(|location| &location.addresses));
    let is_taken = |line: &&str| {
        taken
            .iter()
            .any(|address| line.split(' ').next() == Some(address))
    };
    for line in before.lines().filter(|line| !is_taken(line)) {
        let name = line.split_whitespace().last();
        if let Some(name) = name.filter(|name| !found.contains_key(*name)) {
            *lines.entry(name).or_default() += &format!("{line}\n");
        }
    }
    for (name, Location { host, addresses }) in found {
        for address in addresses {
            *lines.entry(name).or_default() += &format!("{address} {host} {name}\n");
        }
    }
    lines.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a server that has moved has only its new node's addresses, and one without a pod keeps those that are free.
    #[test]
    fn lines_follow_the_servers() {
        let node = json!({"status": {"addresses": [
            {"type": "Hostname", "address": "n4"},
            {"type": "ExternalIP", "address": "203.0.113.4"},
            {"type": "InternalIP", "address": "192.0.2.4"},
            {"type": "InternalIP", "address": "2001:db8::4"},
        ]}});
        let moved = Location {
            host: "10.96.0.5".into(),
            addresses: addresses(&serde_json::from_value(node).expect("a node")),
        };
        let found = BTreeMap::from([("berth-0".to_owned(), moved)]);
        let after = updated_hosts_file(
            "192.0.2.1 10.96.0.5 berth-0\n192.0.2.2 10.96.0.6 berth-1\n",
            &found,
        );
        assert_eq!(
            after,
            "192.0.2.4 10.96.0.5 berth-0\n2001:db8::4 10.96.0.5 berth-0\n192.0.2.2 10.96.0.6 berth-1\n"
        );
        assert_eq!(updated_hosts_file(&after, &found), after);
        assert!(!updated_hosts_file("192.0.2.4 10.96.0.6 berth-1\n", &found).contains("berth-1"));
    }
}
