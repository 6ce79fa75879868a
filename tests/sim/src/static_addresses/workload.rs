//! A Deployment or StatefulSet with static addresses, and the controller that creates its pods.

use super::kubernetes::{Kubernetes, Pod, Replica, uid};
use super::plan::{Declaration, NODES};
use super::resource::Resource;
use crate::make;
use berth_operator::{Deployment, StatefulSet};
use berth_proto::v1;
use berth_testkit_core::random::Random;
use berthd_facts::annotations::{ADDRESS_ANNOTATION, CLAIM_ANNOTATION, STATIC_ANNOTATION};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// The suffix of every ReplicaSet's name.
const TEMPLATE_HASH: &str = "5d8f7c";

/// A vSwitch with a /24.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subnet {
    /// The default vSwitch.
    Pods,
    /// The vSwitch that pods get only through a rule.
    Payments,
}

#[derive(Clone, Debug)]
pub struct Workload {
    pub number: usize,
    pub name: String,
    pub declaration: Declaration,
    pub is_stateful: bool,
    /// The workload's number of static addresses, which is also its largest number of replicas.
    pub size: usize,
    /// True if the user chooses the addresses, and false if Berth does.
    pub names_addresses: bool,
    /// The addresses that the user has chosen.
    pub addresses: Vec<IpAddr>,
    /// True if the workload's claim, template or rule is a custom resource, and false if a command
    /// creates it.
    pub has_custom_object: bool,
    pub replicas: usize,
    /// True if the operator must not see the pod template's annotations, as a negative control.
    pub hides_template: bool,
    /// The id of the object in Kubernetes, while it exists.
    id: Option<u64>,
}

impl Subnet {
    pub fn name(self) -> &'static str {
        match self {
            Self::Pods => "pods",
            Self::Payments => "payments",
        }
    }

    pub fn address(self, host: u8) -> IpAddr {
        Ipv4Addr::new(10, 88, self as u8, host).into()
    }

    pub fn contains(self, address: IpAddr) -> bool {
        (self.address(0)..=self.address(255)).contains(&address)
    }
}

impl Workload {
    pub fn drawn(number: usize, declaration: Declaration, random: &mut Random) -> Self {
        use Declaration::*;
        let is_stateful = match declaration {
            Address | KeyClaim => false,
            Template => random.chance(500),
            List | Keep | PodClaim | FixedRule | PlacingRule => true,
        };
        let size = match declaration {
            Address | PodClaim | KeyClaim => 1,
            List => random.between(2, 3),
            Keep | Template | FixedRule | PlacingRule => random.between(1, 2),
        };
        let names_addresses = match declaration {
            Address | List => true,
            PodClaim | KeyClaim | Template => random.chance(500),
            Keep | FixedRule | PlacingRule => false,
        };
        Self {
            number,
            name: format!("{declaration:?}{number}").to_lowercase(),
            declaration,
            is_stateful,
            size: size as usize,
            names_addresses,
            addresses: Vec::new(),
            has_custom_object: random.chance(600),
            replicas: 0,
            hides_template: false,
            id: None,
        }
    }

    pub fn subnet(&self) -> Subnet {
        match self.declaration {
            Declaration::FixedRule | Declaration::PlacingRule => Subnet::Payments,
            _ => Subnet::Pods,
        }
    }

    fn kind(&self) -> &'static str {
        if self.is_stateful {
            "StatefulSet"
        } else {
            "Deployment"
        }
    }

    fn address_texts(&self) -> Vec<String> {
        self.addresses.iter().map(IpAddr::to_string).collect()
    }

    fn annotations(&self) -> BTreeMap<String, String> {
        use Declaration::*;
        let (name, value) = match self.declaration {
            Address | List => (ADDRESS_ANNOTATION, self.address_texts().join(", ")),
            Keep | PlacingRule => (STATIC_ANNOTATION, "keep".to_owned()),
            KeyClaim => (CLAIM_ANNOTATION, self.name.clone()),
            PodClaim | Template | FixedRule => return BTreeMap::new(),
        };
        BTreeMap::from([(name.to_owned(), value)])
    }

    /// Returns the claim, template or rule that the workload needs, if any.
    pub fn resource(&self) -> Option<Resource> {
        let rule = |allocation_type: &str, release: &str| {
            Resource::Rule(v1::SetPodNetworkingRequest {
                name: self.name.clone(),
                pod_selector: Some(format!("app={}", self.name)),
                vswitches: vec![self.subnet().name().to_owned()],
                allocation_type: allocation_type.to_owned(),
                release: release.to_owned(),
                ..Default::default()
            })
        };
        Some(match self.declaration {
            Declaration::Address | Declaration::List | Declaration::Keep => return None,
            Declaration::PodClaim | Declaration::KeyClaim => self.claim(),
            Declaration::Template => Resource::Template(v1::SetClaimTemplateRequest {
                cluster: make::cluster().to_string(),
                namespace: make::namespace().to_string(),
                name: self.name.clone(),
                workload: format!("{}/{}", self.kind(), self.name),
                vswitch: self.subnet().name().to_owned(),
                slots: self.size as u32,
                policy: "never".to_owned(),
                addresses: self.address_texts(),
                ..Default::default()
            }),
            Declaration::FixedRule => rule("fixed", "never"),
            Declaration::PlacingRule => rule("elastic", ""),
        })
    }

    /// Returns the claim of a StatefulSet's first pod, or that of a Deployment's key.
    pub fn claim(&self) -> Resource {
        let (pod, key) = if self.is_stateful {
            (format!("{}-0", self.name), String::new())
        } else {
            (String::new(), self.name.clone())
        };
        Resource::Claim(v1::CreateClaimRequest {
            cluster: make::cluster().to_string(),
            namespace: make::namespace().to_string(),
            pod,
            key,
            vswitch: self.subnet().name().to_owned(),
            addresses: self.address_texts(),
            policy: "never".to_owned(),
            ..Default::default()
        })
    }

    fn object(&self, id: u64) -> Value {
        let mut annotations = self.annotations();
        annotations.retain(|_, _| !self.hides_template);
        json!({
            "metadata": {"namespace": make::namespace().as_str(), "name": self.name, "uid": uid(id)},
            "spec": {
                "replicas": self.replicas,
                "template": {"metadata": {"labels": {"app": self.name}, "annotations": annotations}},
            },
        })
    }

    /// Sets the number of replicas. Creates the workload's object if it does not exist.
    pub fn apply(&mut self, kubernetes: &mut Kubernetes, replicas: usize) {
        self.replicas = replicas;
        let id = *self.id.get_or_insert_with(|| kubernetes.next_id());
        if self.is_stateful {
            kubernetes.put::<StatefulSet>(&self.object(id));
        } else {
            kubernetes.put::<Deployment>(&self.object(id));
        }
    }

    /// Deletes the workload's object. Its pods end afterwards.
    pub fn delete(&mut self, kubernetes: &mut Kubernetes) {
        match self.id.take() {
            Some(id) if self.is_stateful => kubernetes.delete::<StatefulSet>(&self.object(id)),
            Some(id) => kubernetes.delete::<Deployment>(&self.object(id)),
            None => {}
        }
        self.replicas = 0;
    }

    pub fn owns(&self, pod: &Pod) -> bool {
        pod.replica
            .is_some_and(|replica| replica.workload == self.number)
    }

    /// Creates and terminates pods until the workload has its number of replicas. A StatefulSet
    /// replaces a pod once it is gone, whereas a Deployment does so while it is still terminating.
    pub fn control_pods(&self, kubernetes: &mut Kubernetes, random: &mut Random) {
        let own = kubernetes.pods.iter().filter(|(_, pod)| self.owns(pod));
        let counted = own.filter(|(_, pod)| self.is_stateful || !pod.is_terminating);
        let mut places = Vec::new();
        let mut surplus = Vec::new();
        for (position, (id, pod)) in counted.enumerate() {
            let ordinal = pod.replica.and_then(|replica| replica.ordinal);
            match ordinal.unwrap_or(position) {
                place if place < self.replicas => places.push(place),
                _ => surplus.push(*id),
            }
        }
        if !surplus.is_empty() {
            kubernetes.terminate_pods(|id, _| surplus.contains(&id));
        }
        for place in (0..self.replicas).filter(|place| !places.contains(place)) {
            self.create_pod(kubernetes, place, random.below(NODES as u64) as usize);
        }
    }

    fn create_pod(&self, kubernetes: &mut Kubernetes, place: usize, node: usize) {
        let mut labels = json!({"app": self.name});
        let (kind, owner, suffix) = if self.is_stateful {
            ("StatefulSet", self.name.clone(), place.to_string())
        } else {
            labels["pod-template-hash"] = json!(TEMPLATE_HASH);
            let owner = format!("{}-{TEMPLATE_HASH}", self.name);
            ("ReplicaSet", owner, format!("x{:04}", kubernetes.next_id()))
        };
        let pod = Pod {
            namespace: "shop",
            name: format!("{owner}-{suffix}"),
            node,
            annotations: self.annotations(),
            replica: Some(Replica {
                workload: self.number,
                ordinal: self.is_stateful.then_some(place),
            }),
            is_terminating: false,
        };
        let owner =
            json!({"apiVersion": "apps/v1", "kind": kind, "name": owner, "controller": true});
        kubernetes.create_pod(pod, json!({"labels": labels, "ownerReferences": [owner]}));
    }
}
