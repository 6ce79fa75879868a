//! What one node must enforce, as its stream's updates add up. Every back end starts from this.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use berth_proto::v1::peer_rule::Peer;
use berth_proto::v1::{
    HeldPeers, NodePolicySettings, PeerRule, PeerSetChange, PolicyPod, PolicyUpdate,
};
use ipnet::IpNet;

use crate::peer_addresses;
use crate::pod_policy::{self, Groups, PodPolicy, Rules};

/// A clone shares the sets with the original until they change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeState {
    /// The sets have the ledger's addresses up to here.
    pub revision: u64,
    /// For pods that `pods` lacks.
    pub settings: NodePolicySettings,
    /// By namespace and name.
    pub pods: BTreeMap<(String, String), PodPolicy>,
    /// The peer sets, by the ids that rules refer to.
    pub sets: BTreeMap<u64, Arc<PeerSet>>,
    /// The sets from before a partial snapshot. A reset goes back to these.
    inherited: BTreeMap<u64, Arc<PeerSet>>,
    /// The groups of rules that updates may name without sending them.
    groups: Groups,
}

/// The pods that one selector matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerSet {
    /// It is of a named port, whose number differs from pod to pod.
    pub has_ports: bool,
    /// The pods' addresses, IPv4 and IPv6 together.
    pub members: BTreeSet<Member>,
}

/// One address of a pod in a [`PeerSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// The ledger has bound it to the pod.
    pub address: IpAddr,
    /// 0 in a set without ports.
    pub port: u16,
}

impl NodeState {
    /// The state is consistent only after an update that is `synced`.
    pub fn apply(&mut self, update: &PolicyUpdate) {
        if let Some(revoked) = &update.revoked {
            return self.revoke(&Vec::from_iter(peer_addresses::decode(revoked)));
        }
        if update.begins_snapshot {
            let before = std::mem::take(self);
            if update.is_partial {
                self.inherited = before.sets;
            }
        }
        if update.synced {
            self.revision = update.revision;
        }
        if let Some(settings) = &update.settings {
            self.settings = settings.clone();
        }
        let key = |pod: &PolicyPod| (pod.namespace.clone(), pod.name.clone());
        for pod in &update.removed_pods {
            self.pods.remove(&key(pod));
        }
        for rules in pod_policy::decode_with(update, &mut self.groups) {
            self.pods.insert(key(&rules.pod), rules);
        }
        if update.synced {
            let used = self.pods.values().flat_map(PodPolicy::groups);
            self.groups = used.map(|group| (group.id, Arc::clone(group))).collect();
        }
        for id in &update.removed_sets {
            self.sets.remove(id);
        }
        for change in &update.sets {
            let set = self.sets.entry(change.id).or_default();
            if change.reset {
                *set = self.inherited.get(&change.id).cloned().unwrap_or_default();
            }
            Arc::make_mut(set).apply(change);
        }
    }

    /// What a leader needs to say which members have lost their rights.
    pub fn held(&self) -> HeldPeers {
        let members = self.sets.values().flat_map(|set| &set.members);
        HeldPeers {
            revision: self.revision,
            addresses: Some(peer_addresses::encode(members.map(|one| one.address))),
        }
    }

    /// Takes these addresses out of all sets.
    pub fn revoke(&mut self, addresses: &[IpAddr]) {
        for set in self.sets.values_mut() {
            for &address in addresses {
                let [first, last] = [0, u16::MAX].map(|port| Member { address, port });
                while let Some(&member) = set.members.range(first..=last).next() {
                    Arc::make_mut(set).members.remove(&member);
                }
            }
        }
    }

    /// Whether the namespace has a policy, for either direction.
    pub fn restricts(&self, namespace: &str) -> bool {
        let ingress = self.settings.ingress_namespaces.iter();
        ingress
            .chain(&self.settings.egress_namespaces)
            .any(|one| one == namespace)
    }

    /// Whether this state has the pod, and isolates it wherever its [`local_rules`](crate::local_rules) do.
    pub fn supersedes(&self, local: &PodPolicy) -> bool {
        let rules = self.rules_of(&local.pod);
        self.settings.exempt
            || rules.is_some_and(|rules| {
                (rules.ingress.is_some() || local.ingress.is_none())
                    && (rules.egress.is_some() || local.egress.is_none())
            })
    }

    /// One update that gives this state.
    pub fn snapshot(&self) -> PolicyUpdate {
        let sets = self.sets.iter();
        PolicyUpdate {
            begins_snapshot: true,
            synced: true,
            revision: self.revision,
            settings: Some(self.settings.clone()),
            sets: sets.map(|(id, set)| set.snapshot(*id)).collect(),
            ..pod_policy::encode_pods(self.pods.values())
        }
    }

    /// Whether any pod of the cluster may be isolated, and this node is to filter.
    pub fn has_policies(&self) -> bool {
        let settings = &self.settings;
        let is_empty =
            settings.ingress_namespaces.is_empty() && settings.egress_namespaces.is_empty();
        !settings.exempt && !is_empty
    }

    /// Never those of another pod that has or had the same name.
    pub fn rules_of(&self, pod: &PolicyPod) -> Option<&PodPolicy> {
        let rules = self.pods.get(&(pod.namespace.clone(), pod.name.clone()))?;
        let uid = &rules.pod.uid;
        (*uid == pod.uid || uid.is_empty() || pod.uid.is_empty()).then_some(rules)
    }

    /// Whether at most the revisions differ.
    pub fn has_rules_of(&self, other: &Self) -> bool {
        (&self.settings, &self.pods, &self.sets) == (&other.settings, &other.pods, &other.sets)
    }

    /// The verdict that every back end must give. `port` is the destination's.
    pub fn allows(&self, rules: &Rules, peer: IpAddr, protocol: u8, port: u16) -> bool {
        let mut rules = rules.iter();
        rules.any(|rule| self.matches(rule, peer, protocol, port))
    }

    fn matches(&self, rule: &PeerRule, address: IpAddr, protocol: u8, port: u16) -> bool {
        let mut ranges = rule
            .ports
            .iter()
            .filter(|range| range.protocol == i32::from(protocol));
        let mut has_port = || {
            rule.ports.is_empty()
                || ranges.any(|range| (range.first..=range.last).contains(&port.into()))
        };
        match &rule.peer {
            None => has_port(),
            Some(Peer::Blocks(blocks)) => {
                let mut blocks = blocks.cidrs.iter().filter_map(|cidr| cidr.parse().ok());
                blocks.any(|block: IpNet| block.contains(&address)) && has_port()
            }
            Some(Peer::Set(id)) => match self.sets.get(id) {
                Some(set) if set.has_ports => {
                    set.members.contains(&Member { address, port }) && ranges.next().is_some()
                }
                Some(set) => set.members.contains(&Member { address, port: 0 }) && has_port(),
                None => false,
            },
        }
    }
}

impl PeerSet {
    fn apply(&mut self, change: &PeerSetChange) {
        self.has_ports = change.has_ports;
        for member in decode(&change.removed_ipv4, &change.removed_ipv6, self.has_ports) {
            self.members.remove(&member);
        }
        let added = decode(&change.added_ipv4, &change.added_ipv6, self.has_ports);
        self.members.extend(added);
    }

    /// One change that gives this set.
    pub fn snapshot(&self, id: u64) -> PeerSetChange {
        let (mut ipv4, mut ipv6) = (Vec::new(), Vec::new());
        for member in &self.members {
            member.encode(self.has_ports, &mut ipv4, &mut ipv6);
        }
        PeerSetChange {
            id,
            has_ports: self.has_ports,
            reset: true,
            added_ipv4: ipv4.into(),
            added_ipv6: ipv6.into(),
            ..PeerSetChange::default()
        }
    }
}

impl Member {
    /// Appends it to the list of its family, as `PeerSetChange` has them.
    pub fn encode(self, has_port: bool, ipv4: &mut Vec<u8>, ipv6: &mut Vec<u8>) {
        let list = match self.address {
            IpAddr::V4(address) => {
                ipv4.extend(address.octets());
                ipv4
            }
            IpAddr::V6(address) => {
                ipv6.extend(address.octets());
                ipv6
            }
        };
        if has_port {
            list.extend(self.port.to_be_bytes());
        }
    }
}

fn decode<'a>(
    ipv4: &'a [u8],
    ipv6: &'a [u8],
    has_ports: bool,
) -> impl Iterator<Item = Member> + 'a {
    decode_family::<4>(ipv4, has_ports).chain(decode_family::<16>(ipv6, has_ports))
}

fn decode_family<const BYTES: usize>(list: &[u8], has_ports: bool) -> impl Iterator<Item = Member>
where
    IpAddr: From<[u8; BYTES]>,
{
    let members = list.chunks_exact(BYTES + if has_ports { 2 } else { 0 });
    members.filter_map(|member| {
        let (address, port) = member.split_first_chunk::<BYTES>()?;
        Some(Member {
            address: IpAddr::from(*address),
            port: port.try_into().map_or(0, u16::from_be_bytes),
        })
    })
}
