//! The NetworkPolicy state that one node must enforce, built up from its stream of updates. Every
//! packet filter implementation starts from this state.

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

/// The NetworkPolicy rules and peer sets of one node. Cloning is cheap, because a clone shares the
/// sets with the original until one of them changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeState {
    /// How current the peer sets are. They include all address changes up to this ledger revision.
    pub revision: u64,
    /// The settings that decide how to treat a pod that is missing from `pods`.
    pub settings: NodePolicySettings,
    /// The rules of each pod on the node, keyed by namespace and name.
    pub pods: BTreeMap<(String, String), PodPolicy>,
    /// The peer sets, keyed by the IDs that the rules refer to.
    pub sets: BTreeMap<u64, Arc<PeerSet>>,
    /// The peer sets that the node had before a partial snapshot began. If an update in that
    /// snapshot resets a set, the set starts with its old members from here, instead of being
    /// empty.
    inherited: BTreeMap<u64, Arc<PeerSet>>,
    /// The rule groups that the node has already received. Later updates can refer to them by ID
    /// without sending them again.
    groups: Groups,
}

/// A peer set: the addresses of the pods that one NetworkPolicy selector matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerSet {
    /// True if the set is for a named port. The port's number can differ between pods, so each
    /// member of the set then includes its own number.
    pub has_ports: bool,
    /// The addresses of the matching pods, both IPv4 and IPv6.
    pub members: BTreeSet<Member>,
}

/// One pod address in a [`PeerSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// An address that is bound to the pod.
    pub address: IpAddr,
    /// The number that the named port has on this pod, or 0 if the set is not for a named port.
    pub port: u16,
}

impl NodeState {
    /// Applies an update from the leader. The state is consistent only after an update that is
    /// marked `synced`.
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

    /// Returns this state's revision and all addresses in its peer sets. The node sends these to
    /// the leader, which replies with the addresses that the node must stop allowing.
    pub fn held_peers(&self) -> HeldPeers {
        let members = self.sets.values().flat_map(|set| &set.members);
        HeldPeers {
            revision: self.revision,
            addresses: Some(peer_addresses::encode(members.map(|member| member.address))),
        }
    }

    /// Removes the given addresses from all peer sets.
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

    /// Returns true if the namespace has a NetworkPolicy for either direction.
    pub fn restricts(&self, namespace: &str) -> bool {
        let ingress = self.settings.ingress_namespaces.iter();
        ingress
            .chain(&self.settings.egress_namespaces)
            .any(|restricted| restricted == namespace)
    }

    /// Returns true if this state can replace the rules that the node computed itself for a pod
    /// (see [`local_rules`](crate::local_rules)). That is so in two cases:
    /// - The node is exempt from NetworkPolicies.
    /// - This state has rules for the pod, and they isolate it in every direction in which `local`
    ///   does.
    pub fn supersedes(&self, local: &PodPolicy) -> bool {
        let rules = self.rules_of(&local.pod);
        self.settings.exempt
            || rules.is_some_and(|rules| {
                (rules.ingress.is_some() || local.ingress.is_none())
                    && (rules.egress.is_some() || local.egress.is_none())
            })
    }

    /// Returns a single update that recreates this state.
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

    /// Returns true if the cluster has any NetworkPolicy and this node is not exempt from enforcing
    /// policies.
    pub fn has_policies(&self) -> bool {
        let settings = &self.settings;
        let is_empty =
            settings.ingress_namespaces.is_empty() && settings.egress_namespaces.is_empty();
        !settings.exempt && !is_empty
    }

    /// Returns the rules for `pod`. The UID is compared too, so this does not return the rules of
    /// another pod with the same name.
    pub fn rules_of(&self, pod: &PolicyPod) -> Option<&PodPolicy> {
        let rules = self.pods.get(&(pod.namespace.clone(), pod.name.clone()))?;
        let uid = &rules.pod.uid;
        (*uid == pod.uid || uid.is_empty() || pod.uid.is_empty()).then_some(rules)
    }

    /// Returns true if both states are equal apart from their revision.
    pub fn has_same_rules_as(&self, other: &Self) -> bool {
        (&self.settings, &self.pods, &self.sets) == (&other.settings, &other.pods, &other.sets)
    }

    /// Returns true if `rules` allow a connection with `peer`. `port` is the connection's
    /// destination port. Every packet filter implementation must give the same result as this
    /// function.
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

    /// Returns a single change that recreates this set.
    pub fn snapshot(&self, id: u64) -> PeerSetChange {
        let mut ipv4 = Vec::new();
        let mut ipv6 = Vec::new();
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
    /// Appends this member to the byte list of its IP family, in the encoding that `PeerSetChange`
    /// uses.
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
