//! Determines whether NetworkPolicies allow a given connection, and explains why.

use std::fmt;
use std::net::IpAddr;

use berth_proto::v1::{IpProtocol, TraceStep};

use crate::pod::{Labels, Pod};
use crate::policy::{Clause, Direction, Peer, Policy, Range};
use crate::rules::Selection;
use crate::selector::DisplayLabels;

/// One end of a connection. It is displayed as "shop/web-0 (10.88.0.5)".
#[derive(Clone, Debug, PartialEq)]
pub struct Endpoint {
    /// The IP address, or `None` if it is unknown, as for a pod that has not started. No `ipBlock`
    /// matches an unknown address.
    pub address: Option<IpAddr>,
    /// The pod, node or outside host that has the address.
    pub owner: Owner,
}

/// The pod, node or outside host that has an address.
#[derive(Clone, Debug, PartialEq)]
pub enum Owner {
    /// A pod, together with its namespace's labels if they are known.
    Pod(Pod, Option<Labels>),
    /// A sandbox whose pod Kubernetes has deleted, or has not reported yet.
    UnknownPod {
        namespace: String,
        /// The name of the pod within its namespace.
        name: String,
    },
    /// A node, or a pod that uses that node's host network.
    Node(String),
    /// A host outside the cluster.
    Outside,
}

/// A connection, described by its first packet after any Service address has been translated.
#[derive(Clone, Copy, Debug)]
pub struct Connection<'a> {
    /// The client, which opens the connection.
    pub from: &'a Endpoint,
    /// The server, which accepts the connection.
    pub to: &'a Endpoint,
    /// The protocol: TCP, UDP or SCTP.
    pub protocol: IpProtocol,
    /// The destination port.
    pub port: u16,
}

impl Connection<'_> {
    /// Checks the connection against the policies for one direction: the source's egress policies,
    /// or the destination's ingress policies. A connection is allowed only if it passes this check
    /// in both directions.
    pub fn trace(&self, policies: &[Policy], direction: Direction) -> TraceStep {
        let (own, peer) = match direction {
            Direction::Ingress => (self.to, self.from),
            Direction::Egress => (self.from, self.to),
        };
        let pod = match &own.owner {
            Owner::Pod(pod, _) => pod,
            Owner::UnknownPod { namespace, .. } => {
                return unknown_pod(policies, own, namespace, direction);
            }
            _ => {
                return step(
                    true,
                    format!("{own} is not on the pod network, so no policy applies to it."),
                );
            }
        };
        let selection = Selection::new(policies, pod, direction);
        let verdict = match &peer.owner {
            Owner::Pod(other, _) if other.key() == pod.key() => {
                step(true, "A pod always reaches itself.".into())
            }
            Owner::Node(node) if direction == Direction::Ingress && *node == pod.node => {
                step(true, "A node always reaches its own pods.".into())
            }
            _ if selection.policies.is_empty() => step(
                true,
                format!(
                    "No policy selects {} for {direction}, so all traffic is allowed.",
                    own.owner
                ),
            ),
            _ => self.check_rules(&selection, pod, peer, direction),
        };
        TraceStep {
            policies: selection.policies.iter().map(ToString::to_string).collect(),
            ..verdict
        }
    }

    /// Returns the protocol and port for use in messages, such as "TCP/5432".
    pub fn port_name(&self) -> String {
        let protocol = self
            .protocol
            .as_str_name()
            .trim_start_matches("IP_PROTOCOL_");
        format!("{protocol}/{}", self.port)
    }

    fn check_rules(
        &self,
        selection: &Selection,
        pod: &Pod,
        peer: &Endpoint,
        direction: Direction,
    ) -> TraceStep {
        let port = self.port_name();
        let towards = match direction {
            Direction::Ingress => "from",
            Direction::Egress => "to",
        };
        let for_peer = || {
            selection
                .clauses()
                .filter(|(_, clause)| peer.matches(&clause.peer))
        };
        if let Some((policy, Clause { rule, .. })) =
            for_peer().find(|(_, clause)| self.has_port(clause, pod, peer))
        {
            let reason =
                format!("{policy} allows {port} {towards} {peer} by its {direction} rule {rule}.");
            return TraceStep {
                policy: policy.to_string(),
                rule: *rule,
                ..step(true, reason)
            };
        }
        let reason = match for_peer().next() {
            Some((policy, Clause { rule, .. })) => {
                format!(
                    "The {direction} rule {rule} of {policy} matches {peer}, but not {port}: add that port to it."
                )
            }
            None => format!(
                "No {direction} rule of the policies that select {}/{} matches {peer}: add one for {port} {towards} {}.",
                pod.namespace,
                pod.name,
                peer.as_peer()
            ),
        };
        step(false, reason)
    }

    fn has_port(&self, clause: &Clause, pod: &Pod, peer: &Endpoint) -> bool {
        if let (Peer::Set(key), Owner::Pod(peer, _)) = (&clause.peer, &peer.owner)
            && let Some((protocol, name)) = &key.definition().port
            && !peer
                .port_numbers(*protocol, name)
                .any(|number| number == self.port)
        {
            return false;
        }
        let covers = |range: &Range| {
            range.protocol == self.protocol && (range.first..=range.last).contains(&self.port)
        };
        clause
            .ports
            .ranges(pod)
            .is_none_or(|ranges| ranges.iter().any(covers))
    }
}

impl Endpoint {
    fn matches(&self, peer: &Peer) -> bool {
        match (peer, &self.owner) {
            (Peer::Any, _) => true,
            (Peer::Blocks(blocks), _) => {
                self.address.is_some_and(|address| blocks.contains(address))
            }
            (Peer::Set(key), Owner::Pod(pod, labels)) => {
                let set = key.definition();
                set.covers(&pod.namespace, labels.as_ref())
                    && set.pods.matches(&pod.labels)
                    && set.within.as_ref().is_none_or(|blocks| {
                        self.address.is_some_and(|address| blocks.contains(address))
                    })
            }
            (Peer::Set(_), _) => false,
        }
    }

    /// Describes how a NetworkPolicy rule could select this endpoint, for use in a suggested fix.
    fn as_peer(&self) -> String {
        match &self.owner {
            Owner::Pod(pod, _) => format!(
                "pods with {} in namespace {}",
                DisplayLabels(&pod.labels),
                pod.namespace
            ),
            _ => "an ipBlock with that address".into(),
        }
    }
}

fn unknown_pod(
    policies: &[Policy],
    own: &Endpoint,
    namespace: &str,
    direction: Direction,
) -> TraceStep {
    if policies
        .iter()
        .any(|policy| policy.namespace == namespace && policy.restricts(direction))
    {
        step(
            false,
            format!(
                "The labels of {own} are not known yet, and an {direction} policy of its namespace may select it, so the traffic is denied. \
                 If the pod exists, try again once berth-operator has reported it."
            ),
        )
    } else {
        step(
            true,
            format!("Namespace {namespace} has no {direction} policy, so all traffic is allowed."),
        )
    }
}

fn step(allowed: bool, reason: String) -> TraceStep {
    TraceStep {
        allowed,
        reason,
        ..TraceStep::default()
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.owner, self.address) {
            (Owner::Outside, Some(address)) => write!(formatter, "{address}"),
            (owner, Some(address)) => write!(formatter, "{owner} ({address})"),
            (owner, None) => write!(formatter, "{owner}"),
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pod(
                Pod {
                    namespace, name, ..
                },
                _,
            )
            | Self::UnknownPod { namespace, name } => {
                write!(formatter, "{namespace}/{name}")
            }
            Self::Node(name) => write!(formatter, "node {name}"),
            Self::Outside => formatter.write_str("an address outside the cluster"),
        }
    }
}
