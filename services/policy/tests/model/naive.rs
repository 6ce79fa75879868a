//! Kubernetes' specification, read word by word. It shares no logic with the model, and takes only valid policies.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_policy::{Binding, Direction, Labels, Pod, PodKey};
use berth_proto::v1::{IpProtocol, NetworkPolicyFact, PolicyPeer, PolicyPort, PolicySelector};
use ipnet::IpNet;

/// A wrong reading, for the negative controls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mistake {
    IgnoresExcept,
    IgnoresUid,
    IgnoresEndPort,
    NamesOwnPort,
}

#[derive(Default)]
pub struct World {
    pub namespaces: BTreeMap<String, Labels>,
    pub pods: BTreeMap<PodKey, Pod>,
    pub policies: BTreeMap<PodKey, NetworkPolicyFact>,
    pub bindings: BTreeMap<IpAddr, Binding>,
    pub mistake: Option<Mistake>,
}

/// Protocol and destination port.
pub type Port = (IpProtocol, u16);

impl World {
    pub fn holder(&self, address: IpAddr) -> Option<&Pod> {
        let binding = self.bindings.get(&address)?;
        let pod = self
            .pods
            .get(&(binding.namespace.clone(), binding.name.clone()))?;
        (pod.uid == binding.uid || self.mistake == Some(Mistake::IgnoresUid)).then_some(pod)
    }

    pub fn allows(&self, pod: &Pod, direction: Direction, peer: IpAddr, port: Port) -> bool {
        let policies = self.policies.values();
        let selecting = policies
            .filter(|fact| fact.namespace == pod.namespace && matches(&fact.pods, &labels_of(pod)));
        let lists = selecting.filter_map(|policy| match direction {
            Direction::Ingress => policy.ingress.as_ref(),
            Direction::Egress => policy.egress.as_ref(),
        });
        let lists: Vec<_> = lists.collect();
        let destination = match direction {
            Direction::Egress if self.mistake != Some(Mistake::NamesOwnPort) => self.holder(peer),
            _ => Some(pod),
        };
        lists.is_empty()
            || lists.iter().flat_map(|list| &list.rules).any(|rule| {
                (rule.peers.is_empty()
                    || rule
                        .peers
                        .iter()
                        .any(|policy_peer| self.is_peer(policy_peer, &pod.namespace, peer)))
                    && (rule.ports.is_empty()
                        || rule
                            .ports
                            .iter()
                            .any(|policy_port| self.is_port(policy_port, destination, port)))
            })
    }

    fn is_peer(&self, peer: &PolicyPeer, own_namespace: &str, address: IpAddr) -> bool {
        if !peer.cidr.is_empty() {
            let has = |cidr: &String| cidr.parse::<IpNet>().expect("a CIDR").contains(&address);
            return has(&peer.cidr)
                && (self.mistake == Some(Mistake::IgnoresExcept) || !peer.except.iter().any(has));
        }
        self.holder(address).is_some_and(|pod| {
            let is_in_namespace = match peer.namespaces {
                None => pod.namespace == own_namespace,
                Some(_) => matches(&peer.namespaces, &self.namespaces[&pod.namespace]),
            };
            is_in_namespace && matches(&peer.pods, &labels_of(pod))
        })
    }

    fn is_port(
        &self,
        listed: &PolicyPort,
        destination: Option<&Pod>,
        (protocol, number): Port,
    ) -> bool {
        let number = u32::from(number);
        if listed.protocol() != protocol {
            false
        } else if !listed.name.is_empty() {
            let mut ports = destination.iter().flat_map(|pod| &pod.ports);
            ports.any(|port| {
                port.name == listed.name && port.protocol() == protocol && port.number == number
            })
        } else if listed.end != 0 && self.mistake != Some(Mistake::IgnoresEndPort) {
            listed.number <= number && number <= listed.end
        } else {
            listed.number == 0 || listed.number == number
        }
    }
}

fn labels_of(pod: &Pod) -> Labels {
    pod.labels.iter().cloned().collect()
}

fn matches(selector: &Option<PolicySelector>, labels: &Labels) -> bool {
    selector
        .iter()
        .flat_map(|selector| &selector.requirements)
        .all(
            |requirement| match (requirement.operator.as_str(), labels.get(&requirement.key)) {
                ("In", Some(value)) => requirement.values.contains(value),
                ("NotIn", Some(value)) => !requirement.values.contains(value),
                ("Exists", Some(_)) | ("NotIn" | "DoesNotExist", None) => true,
                _ => false,
            },
        )
}
