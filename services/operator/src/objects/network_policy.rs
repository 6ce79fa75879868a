//! Converts NetworkPolicies into reports. An invalid peer or port becomes one that matches nothing.
//! Dropping it instead could leave its list empty, and an empty list matches everything.

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{
    NetworkPolicyFact, PolicyPeer, PolicyPort, PolicyRequirement, PolicyRule, PolicyRules,
    PolicySelector,
};
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::Deserialize;

use super::{Metadata, Name, Object, protocol};

/// The fields that Berth uses from a `networking.k8s.io/v1` NetworkPolicy.
#[derive(Clone, Debug, Deserialize)]
pub struct NetworkPolicy {
    metadata: Metadata,
    #[serde(default)]
    spec: NetworkPolicySpec,
}

impl Object for NetworkPolicy {
    const KIND: &str = "networkpolicies";
    const TYPE: (&str, &str) = ("networking.k8s.io/v1", "NetworkPolicy");
    const PATH: &str = "/apis/networking.k8s.io/v1/networkpolicies";
    const IS_OPTIONAL: bool = true;

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn fact(self) -> Report {
        let spec = self.spec;
        let ingress = each(spec.ingress, |ingress| rule(ingress.from, ingress.ports));
        let egress = each(spec.egress, |egress| rule(egress.to, egress.ports));
        let types = spec.policy_types.unwrap_or_default();
        let has = |direction: &str| types.iter().any(|named| named == direction);
        let (has_ingress, has_egress) = if types.is_empty() {
            (true, !egress.is_empty())
        } else {
            (has("Ingress"), has("Egress"))
        };
        Report::NetworkPolicy(NetworkPolicyFact {
            namespace: self.metadata.namespace,
            name: self.metadata.name,
            gone: false,
            pods: spec.pod_selector.map(selector),
            ingress: has_ingress.then_some(PolicyRules { rules: ingress }),
            egress: has_egress.then_some(PolicyRules { rules: egress }),
        })
    }

    fn gone(name: Name, _: String) -> Report {
        Report::NetworkPolicy(NetworkPolicyFact {
            namespace: name.namespace,
            name: name.name,
            gone: true,
            ..NetworkPolicyFact::default()
        })
    }
}

fn each<T, U>(items: Option<Vec<T>>, convert: impl FnMut(T) -> U) -> Vec<U> {
    items.into_iter().flatten().map(convert).collect()
}

fn rule(
    peers: Option<Vec<NetworkPolicyPeer>>,
    ports: Option<Vec<NetworkPolicyPort>>,
) -> PolicyRule {
    PolicyRule {
        peers: each(peers, peer),
        ports: each(ports, |policy_port| port(policy_port).unwrap_or_default()),
    }
}

fn peer(peer: NetworkPolicyPeer) -> PolicyPeer {
    match (peer.ip_block, peer.pod_selector, peer.namespace_selector) {
        (None, pods, namespaces) => PolicyPeer {
            pods: pods.map(selector),
            namespaces: namespaces.map(selector),
            ..PolicyPeer::default()
        },
        (Some(block), None, None) => PolicyPeer {
            cidr: block.cidr,
            except: block.except.unwrap_or_default(),
            ..PolicyPeer::default()
        },
        (Some(_), ..) => PolicyPeer::default(),
    }
}

/// Converts a NetworkPolicy port, or returns `None` if it is invalid. Port 0 and an empty name must
/// be rejected, because in the report they mean "all ports".
fn port(port: NetworkPolicyPort) -> Option<PolicyPort> {
    let valid = |number: i32| {
        u32::try_from(number)
            .ok()
            .filter(|number| (1..=65_535).contains(number))
    };
    let (number, end, name) = match (port.port, port.end_port) {
        (None, None) => (0, 0, String::new()),
        (Some(IntOrString::Int(number)), None) => (valid(number)?, 0, String::new()),
        (Some(IntOrString::Int(number)), Some(end)) if end >= number => {
            (valid(number)?, valid(end)?, String::new())
        }
        (Some(IntOrString::String(name)), None) if !name.is_empty() => (0, 0, name),
        _ => return None,
    };
    Some(PolicyPort {
        protocol: protocol(port.protocol.as_deref()).into(),
        number,
        end,
        name,
    })
}

fn selector(selector: LabelSelector) -> PolicySelector {
    let labels = selector
        .match_labels
        .into_iter()
        .flatten()
        .map(|(key, value)| PolicyRequirement {
            key,
            operator: "In".to_owned(),
            values: vec![value],
        });
    let expressions = each(selector.match_expressions, |expression| PolicyRequirement {
        key: expression.key,
        operator: expression.operator,
        values: expression.values.unwrap_or_default(),
    });
    PolicySelector {
        requirements: labels.chain(expressions).collect(),
    }
}
