//! Detects another pod network's policies, encryption and node addresses, so that the servers can
//! warn about conflicts with them.

use berth_conventions::beside::Beside;
use berth_proto::v1::BesideFact;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::{ListParams, ObjectMeta};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};

use super::calico;
use crate::failure::{Failure, NOT_FOUND, with_timeout};

/// The resource names of the policy kinds that Calico enforces but Berth does not.
const CALICO_POLICY_KINDS: [&str; 2] = ["networkpolicies", "globalnetworkpolicies"];
/// The remaining policy kinds that Berth does not enforce, each as API group, version and resource.
const POLICY_KINDS: [[&str; 3]; 5] = [
    ["cilium.io", "v2", "ciliumnetworkpolicies"],
    ["cilium.io", "v2", "ciliumclusterwidenetworkpolicies"],
    [ADMIN_GROUP, "v1alpha1", "adminnetworkpolicies"],
    [ADMIN_GROUP, "v1alpha1", "baselineadminnetworkpolicies"],
    [ADMIN_GROUP, "v1alpha2", "clusternetworkpolicies"],
];
const ADMIN_GROUP: &str = "policy.networking.k8s.io";
/// The number of Nodes to inspect. A network has the same settings on most nodes, so a sample is
/// enough and stays cheap in a large cluster.
const NODES_MAX: u32 = 50;

/// Builds the report about the other pod network, from the Helm value `network.beside` and from the
/// cluster's Nodes and policy objects.
///
/// If an API request fails, the report is still built without that information, because the servers
/// always need the Helm value.
pub async fn describe(kubernetes: &kube::Client, beside: Beside) -> BesideFact {
    let nodes = Api::<Node>::all(kubernetes.clone());
    let sample = ListParams::default().limit(NODES_MAX);
    let (nodes, kinds) = tokio::join!(
        with_timeout(nodes.list_metadata(&sample)),
        policy_kinds(kubernetes)
    );
    let mut fact = BesideFact {
        cidrs: beside.cidrs,
        serve: beside.serve.as_str().to_owned(),
        namespaces: beside.namespaces,
        opt_in_namespaces: beside.opt_in_namespaces,
        policy_kinds: kinds.into_iter().flatten().flatten().collect(),
        ..BesideFact::default()
    };
    for node in nodes.into_iter().flat_map(|list| list.items) {
        add_node(&mut fact, node.metadata);
    }
    fact
}

/// Looks for network policies that Berth does not enforce, and returns one result for each kind of
/// policy. If an administrator has written a policy of that kind, the result is the kind's name for
/// kubectl. Otherwise the result is `None`.
pub async fn policy_kinds(kubernetes: &kube::Client) -> Vec<Result<Option<String>, Failure>> {
    let of_calico = CALICO_POLICY_KINDS.map(async |plural| {
        let found = calico::find(kubernetes, plural, calico::is_user_policy, 1).await?;
        Ok((!found.objects.is_empty()).then_some(found.kind))
    });
    let others = POLICY_KINDS.map(async |[group, version, plural]| {
        let kind =
            ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, ""), plural);
        let objects = Api::<DynamicObject>::all_with(kubernetes.clone(), &kind);
        match with_timeout(objects.list_metadata(&ListParams::default().limit(1))).await {
            Err(failure) if failure.has_status(NOT_FOUND) => Ok(None),
            first => Ok((!first?.items.is_empty()).then(|| format!("{plural}.{group}"))),
        }
    });
    let (mut kinds, others) = tokio::join!(join_all(of_calico), join_all(others));
    kinds.extend(others);
    kinds
}

/// Returns true if the Node's annotations show that Flannel or Calico encrypts pod traffic.
pub fn encrypts(node: ObjectMeta) -> bool {
    let mut fact = BesideFact::default();
    add_node(&mut fact, node);
    !fact.encryption.is_empty()
}

fn add_node(fact: &mut BesideFact, node: ObjectMeta) {
    let name = node.name.unwrap_or_default();
    for (key, value) in node.annotations.unwrap_or_default() {
        match (key.as_str(), value.as_str()) {
            (_, "") => {}
            ("flannel.alpha.coreos.com/backend-type", "wireguard" | "ipsec") => {
                fact.encryption = format!("Flannel's backend {value}");
            }
            (
                "projectcalico.org/WireguardPublicKey" | "projectcalico.org/WireguardPublicKeyV6",
                _,
            ) => {
                fact.encryption = "Calico's WireGuard".into();
            }
            ("projectcalico.org/IPv4Address" | "projectcalico.org/IPv6Address", _) => {
                fact.calico_addresses.insert(value, name.clone());
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BesideFact, ObjectMeta, add_node};

    /// Promise: a Node's annotations show encryption, and a plain tunnel is none (the control).
    #[test]
    fn annotations_show_encryption() {
        for (key, value, is_encrypted) in [
            ("flannel.alpha.coreos.com/backend-type", "wireguard", true),
            ("flannel.alpha.coreos.com/backend-type", "vxlan", false),
            ("projectcalico.org/WireguardPublicKeyV6", "a2V5", true),
            ("projectcalico.org/WireguardPublicKey", "", false),
        ] {
            let mut fact = BesideFact::default();
            let node = ObjectMeta {
                annotations: Some([(key.into(), value.into())].into()),
                ..ObjectMeta::default()
            };
            add_node(&mut fact, node);
            assert_eq!(!fact.encryption.is_empty(), is_encrypted, "{key}={value}");
        }
    }
}
