//! Validates a NetworkPolicy, and flattens its rules into a list of clauses. Any part that is
//! invalid allows no traffic.

use std::fmt;
use std::sync::Arc;

use berth_proto::v1::{IpProtocol, NetworkPolicyFact, PolicyPeer, PolicyPort, PolicyRule};

use crate::blocks::Blocks;
use crate::pod::Pod;
use crate::rules::GroupCache;
use crate::selector::Selector;
use crate::sets::{Scope, SetDefinition, SetKey};

/// The maximum number of peers, prefixes and port ranges that one pod can have in each direction.
/// The limit ensures that a pod's rules fit into one message.
pub const ENTRIES_MAX: usize = 20_000;
/// The maximum number of invalid peers and ports that are reported for one policy.
const PROBLEMS_MAX: usize = 5;

/// The direction of a connection, from the point of view of the pod that a policy selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Connections that the pod accepts.
    Ingress,
    /// Connections that the pod opens.
    Egress,
}

/// A validated NetworkPolicy. It is displayed as "NAMESPACE/NAME".
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// The policy's namespace. The policy selects only pods in this namespace.
    pub namespace: String,
    /// The policy's name within its namespace.
    pub name: String,
    /// Messages about the first few parts of the policy that cannot be enforced. Each also explains
    /// what happens instead.
    pub problems: Vec<String>,
    pub(crate) pods: Selector,
    /// The policy's clauses for ingress and for egress. An entry is `None` if the policy does not
    /// restrict that direction.
    clauses: [Option<Vec<Clause>>; 2],
    entries: [usize; 2],
    pub(crate) groups: [GroupCache; 2],
}

/// One part of a flattened NetworkPolicy rule. It combines one of the rule's peers with either all
/// of the rule's numeric ports, or one of its named ports.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Clause {
    /// The number of the rule that this clause comes from, counted from 1.
    pub rule: u32,
    pub peer: Peer,
    pub ports: Ports,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Peer {
    Any,
    Set(SetKey),
    Blocks(Blocks),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ports {
    /// All ports of every protocol.
    All,
    Ranges(Arc<[Range]>),
    /// A named port of the selected pod. This occurs only in ingress rules. For an egress rule, the
    /// port numbers are stored in the peer set instead.
    Named(IpProtocol, String),
}

/// An inclusive range of ports for one protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Range {
    pub protocol: IpProtocol,
    pub first: u16,
    pub last: u16,
}

impl Direction {
    /// Both directions, for code that handles ingress and egress in the same way.
    pub const ALL: [Self; 2] = [Self::Ingress, Self::Egress];
}

impl Policy {
    /// Converts a NetworkPolicy as reported from Kubernetes. This never fails: invalid parts allow
    /// no traffic, and are listed in `problems`.
    pub fn new(fact: &NetworkPolicyFact) -> Self {
        let (pods, unclear) = Selector::new_lenient(fact.pods.as_ref());
        let mut policy = Self {
            namespace: fact.namespace.clone(),
            name: fact.name.clone(),
            problems: Vec::new(),
            pods,
            clauses: [None, None],
            entries: [0; 2],
            groups: Default::default(),
        };
        for (direction, rules) in Direction::ALL
            .into_iter()
            .zip([&fact.ingress, &fact.egress])
        {
            policy.clauses[direction as usize] = rules.as_ref().map(|rules| match unclear {
                Some(_) => Vec::new(),
                None => policy.flatten(direction, &rules.rules),
            });
        }
        policy.problems.extend(unclear.map(|why| {
            format!("podSelector: {why}, so the policy isolates every pod that it might select, and allows no traffic")
        }));
        policy
    }

    /// Returns true if the policy restricts the pods that it selects in this direction.
    pub fn restricts(&self, direction: Direction) -> bool {
        self.clauses[direction as usize].is_some()
    }

    /// Returns true if the policy selects `pod` and restricts it in this direction.
    pub fn selects(&self, pod: &Pod, direction: Direction) -> bool {
        self.restricts(direction)
            && self.pods.matches(&pod.labels)
            && self.namespace == pod.namespace
    }

    /// Returns this policy's size in one direction: its number of peers, prefixes and port ranges.
    /// The size counts towards the [`ENTRIES_MAX`] limit of each pod that the policy selects.
    pub fn entries(&self, direction: Direction) -> usize {
        self.entries[direction as usize]
    }

    pub(crate) fn clauses(&self, direction: Direction) -> &[Clause] {
        self.clauses[direction as usize]
            .as_deref()
            .unwrap_or_default()
    }

    fn flatten(&mut self, direction: Direction, rules: &[PolicyRule]) -> Vec<Clause> {
        let mut clauses = Vec::new();
        for (number, rule) in (1..).zip(rules) {
            let mut problems = Vec::new();
            let peers = peers(&self.namespace, &rule.peers, &mut problems);
            let ports = ports(&rule.ports, &mut problems);
            let problems = problems.iter().map(|why| {
                format!("{direction} rule {number}: {why}, so that peer or port allows no traffic")
            });
            let room = PROBLEMS_MAX.saturating_sub(self.problems.len());
            self.problems.extend(problems.take(room));
            let mut ports_of_blocks = Vec::new();
            for (peer, ports) in peers
                .iter()
                .flat_map(|peer| ports.iter().map(move |port_group| (peer, port_group)))
            {
                let clause = Clause::new(number, direction, peer, ports);
                let entries = self.entries(direction) + clause.entries(&mut ports_of_blocks);
                if entries > ENTRIES_MAX {
                    self.problems.push(format!(
                        "{direction} has more than {ENTRIES_MAX} peers, prefixes and ports, so those over the limit, starting in \
                         rule {number}, are ignored and the policy allows no traffic for them"
                    ));
                    return clauses;
                }
                self.entries[direction as usize] = entries;
                clauses.push(clause);
            }
        }
        clauses
    }
}

impl Clause {
    fn new(rule: u32, direction: Direction, peer: &Peer, ports: &Ports) -> Self {
        let (Direction::Egress, Ports::Named(protocol, name)) = (direction, ports) else {
            let peer = peer.clone();
            let ports = ports.clone();
            return Self { rule, peer, ports };
        };
        let mut definition = match peer {
            Peer::Set(key) => key.definition().clone(),
            Peer::Any => SetDefinition::every_pod(None),
            Peer::Blocks(blocks) => SetDefinition::every_pod(Some(blocks.clone())),
        };
        definition.port = Some((*protocol, name.clone()));
        Self {
            rule,
            peer: Peer::Set(SetKey::new(definition)),
            ports: Ports::Ranges([Range::every_port(*protocol)].into()),
        }
    }

    /// Returns how many entries this clause counts towards the per-pod limit. The IP blocks of one
    /// rule share their ports, so those ports are counted only for the first block.
    fn entries(&self, ports_of_blocks: &mut Vec<Ports>) -> usize {
        let ports = match &self.ports {
            Ports::Ranges(ranges) => ranges.len(),
            _ => 1,
        };
        let Peer::Blocks(blocks) = &self.peer else {
            return 1 + ports;
        };
        if ports_of_blocks.contains(&self.ports) {
            return blocks.prefixes().len();
        }
        ports_of_blocks.push(self.ports.clone());
        blocks.prefixes().len() + ports
    }
}

impl Ports {
    /// Returns the port ranges, with a named port resolved for the selected `pod`. Returns `None`
    /// if all protocols and ports are allowed.
    pub fn ranges(&self, pod: &Pod) -> Option<Vec<Range>> {
        match self {
            Self::All => None,
            Self::Ranges(ranges) => Some(ranges.to_vec()),
            Self::Named(protocol, name) => {
                let numbers = pod.port_numbers(*protocol, name);
                Some(
                    numbers
                        .map(|number| Range::new(*protocol, number, number))
                        .collect(),
                )
            }
        }
    }
}

impl Range {
    fn new(protocol: IpProtocol, first: u16, last: u16) -> Self {
        Self {
            protocol,
            first,
            last,
        }
    }

    fn every_port(protocol: IpProtocol) -> Self {
        Self::new(protocol, 0, u16::MAX)
    }
}

/// Converts a rule's list of peers. An empty list matches every peer. Invalid entries are skipped
/// and added to `problems`, so a list with only invalid entries matches no peer.
fn peers(namespace: &str, listed: &[PolicyPeer], problems: &mut Vec<String>) -> Vec<Peer> {
    if listed.is_empty() {
        return vec![Peer::Any];
    }
    let mut peers = Vec::new();
    let mut prefixes_left = ENTRIES_MAX;
    for entry in listed {
        match peer(namespace, entry, prefixes_left) {
            Ok(Peer::Blocks(blocks)) if blocks.prefixes().is_empty() => {}
            Ok(Peer::Blocks(blocks)) => {
                prefixes_left -= blocks.prefixes().len();
                peers.push(Peer::Blocks(blocks));
            }
            Ok(peer) => peers.push(peer),
            Err(why) => problems.push(why),
        }
    }
    peers
}

fn peer(namespace: &str, peer: &PolicyPeer, prefixes_max: usize) -> Result<Peer, String> {
    let has_selector = peer.pods.is_some() || peer.namespaces.is_some();
    let has_block = !peer.cidr.is_empty() || !peer.except.is_empty();
    if has_selector == has_block {
        return Err(
            "a `from` or `to` entry needs either selectors or an ipBlock, but has both or neither"
                .into(),
        );
    }
    if has_block {
        return Blocks::new(&peer.cidr, &peer.except, prefixes_max).map(Peer::Blocks);
    }
    let scope = match &peer.namespaces {
        Some(selector) => Scope::Selected(Selector::new(Some(selector))?),
        None => Scope::Namespace(namespace.to_owned()),
    };
    Ok(Peer::Set(SetKey::new(SetDefinition {
        scope,
        pods: Selector::new(peer.pods.as_ref())?,
        within: None,
        port: None,
    })))
}

/// Converts a rule's list of ports. An empty list matches every port. Invalid entries are skipped
/// and added to `problems`, so a list with only invalid entries matches no port.
fn ports(listed: &[PolicyPort], problems: &mut Vec<String>) -> Vec<Ports> {
    if listed.is_empty() {
        return vec![Ports::All];
    }
    let mut ports = Vec::new();
    let mut ranges = Vec::new();
    for entry in listed {
        match port(entry) {
            Ok(Ports::Ranges(range)) => ranges.extend_from_slice(&range),
            Ok(named) => ports.push(named),
            Err(why) => problems.push(why),
        }
    }
    if !ranges.is_empty() {
        ports.push(Ports::Ranges(ranges.into()));
    }
    ports
}

fn port(port: &PolicyPort) -> Result<Ports, String> {
    let protocol = port.protocol();
    if protocol == IpProtocol::Unspecified {
        return Err("a port's protocol is not TCP, UDP or SCTP".into());
    }
    let number =
        |number: u32| u16::try_from(number).map_err(|_| format!("port {number} is above 65535"));
    let range = match (number(port.number)?, number(port.end)?, port.name.as_str()) {
        (0, 0, "") => Range::every_port(protocol),
        (0, 0, name) => return Ok(Ports::Named(protocol, name.to_owned())),
        (first, 0, "") => Range::new(protocol, first, first),
        (first @ 1.., last, "") if first <= last => Range::new(protocol, first, last),
        (_, 0, name) => return Err(format!("the port {name:?} has both a name and a number")),
        (_, last, _) => {
            return Err(format!(
                "endPort {last} needs a numeric port that is less than or equal to it"
            ));
        }
    };
    Ok(Ports::Ranges([range].into()))
}

impl fmt::Display for Policy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.namespace, self.name)
    }
}

impl fmt::Display for Direction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        })
    }
}
