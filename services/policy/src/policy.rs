//! One NetworkPolicy, checked and flattened. A part that cannot be understood allows nothing.

use std::fmt;
use std::sync::Arc;

use berth_proto::v1::{IpProtocol, NetworkPolicyFact, PolicyPeer, PolicyPort, PolicyRule};

use crate::blocks::Blocks;
use crate::pod::Pod;
use crate::rules::GroupCache;
use crate::selector::Selector;
use crate::sets::{Scope, SetDefinition, SetKey};

/// Peers, prefixes and port ranges that one pod may have per direction. Its rules then fit one message.
pub const ENTRIES_MAX: usize = 20_000;
const PROBLEMS_MAX: usize = 5;

/// Seen from the pod that a policy selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Connections to it.
    Ingress,
    /// Connections that it opens.
    Egress,
}

/// A NetworkPolicy. It prints as "NAMESPACE/NAME".
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// It selects only pods there.
    pub namespace: String,
    /// The policy's name within its namespace.
    pub name: String,
    /// The first few parts that cannot be enforced, and what happens instead.
    pub problems: Vec<String>,
    pub(crate) pods: Selector,
    /// By direction. None = it does not restrict that one.
    clauses: [Option<Vec<Clause>>; 2],
    entries: [usize; 2],
    pub(crate) groups: [GroupCache; 2],
}

/// One peer of a rule, with the rule's numeric ports or with one of its named ports.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Clause {
    /// Counted from 1.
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
    /// Of every protocol.
    All,
    Ranges(Arc<[Range]>),
    /// A port of the selected pod. In egress rules, the peer's set has the numbers instead.
    Named(IpProtocol, String),
}

/// Ports of one protocol; both ends belong to the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Range {
    pub protocol: IpProtocol,
    pub first: u16,
    pub last: u16,
}

impl Direction {
    /// Ingress and egress, for code that treats them alike.
    pub const ALL: [Self; 2] = [Self::Ingress, Self::Egress];
}

impl Policy {
    /// Never fails: see `problems`.
    pub fn new(fact: &NetworkPolicyFact) -> Self {
        let (pods, unclear) = Selector::lenient(fact.pods.as_ref());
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

    /// Whether it restricts any pod in this direction.
    pub fn restricts(&self, direction: Direction) -> bool {
        self.clauses[direction as usize].is_some()
    }

    /// Whether it restricts this pod in this direction.
    pub fn selects(&self, pod: &Pod, direction: Direction) -> bool {
        self.restricts(direction)
            && self.pods.matches(&pod.labels)
            && self.namespace == pod.namespace
    }

    /// What it adds to each selected pod's [`ENTRIES_MAX`].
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
                .flat_map(|peer| ports.iter().map(move |one| (peer, one)))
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
            let (peer, ports) = (peer.clone(), ports.clone());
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

    /// The address blocks of a rule share their ports, so those count only with the first block.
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
    /// For the pod that the policy selects. None = every protocol and port.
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

/// An empty list means everybody; a list of which nothing is understood means nobody.
fn peers(namespace: &str, listed: &[PolicyPeer], problems: &mut Vec<String>) -> Vec<Peer> {
    if listed.is_empty() {
        return vec![Peer::Any];
    }
    let mut peers = Vec::new();
    let mut prefixes_left = ENTRIES_MAX;
    for one in listed {
        match peer(namespace, one, prefixes_left) {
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

/// Empty lists mean the same as for [`peers`].
fn ports(listed: &[PolicyPort], problems: &mut Vec<String>) -> Vec<Ports> {
    if listed.is_empty() {
        return vec![Ports::All];
    }
    let (mut ports, mut ranges) = (Vec::new(), Vec::new());
    for one in listed {
        match port(one) {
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
