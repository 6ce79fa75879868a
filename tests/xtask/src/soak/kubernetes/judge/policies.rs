//! No forbidden packet arrives. There are two excuses: the node cannot know a policy's change yet, or it is cut off and
//! the leader has warned that it reuses an address which the node admits.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::history::{History, Seen, Span};
use super::{Rule, Violation};
use crate::soak::kubernetes::schedule::{Fault, Kind};
use crate::soak::kubernetes::workload::{Family, Node, Pod, PodId, Policy, Protocol, Role};

/// How long a policy's change may take to reach a node when nothing is down.
const PROPAGATION_MS: u64 = 15_000;
/// How long a node stays cut off after the fault: the kubelet's longest back-off, and the agent's own.
const RECONNECT_MS: u64 = 45_000;
/// The logs are read a little after they are written.
const LOG_DELAY_MS: u64 = 10_000;

#[derive(Clone, Copy)]
pub struct Packet {
    pub from: Pod,
    pub to: Pod,
    pub family: Family,
    pub protocol: Protocol,
    /// It travelled at some time in this span.
    pub span: Span,
}

pub enum Permission {
    Allowed,
    Forbidden,
    Changing,
}

pub struct Packets {
    pub violations: Vec<Violation>,
    pub excused: usize,
}

/// A policy as it applies to one packet.
struct Filter {
    node: Node,
    peer: Pod,
    /// Each version that the node may have.
    versions: Vec<Option<Role>>,
}

impl Filter {
    fn may_admit(&self, role: Role) -> bool {
        self.versions
            .iter()
            .any(|admits| admits.is_none_or(|admits| admits == role))
    }

    fn may_deny(&self, role: Role) -> bool {
        self.versions.iter().flatten().any(|admits| *admits != role)
    }
}

pub fn permission(history: &History, packet: Packet) -> Permission {
    let mut permission = Permission::Allowed;
    for filter in filters(history, packet) {
        if !filter.may_admit(filter.peer.role) {
            return Permission::Forbidden;
        }
        if filter.may_deny(filter.peer.role) {
            permission = Permission::Changing;
        }
    }
    permission
}

pub fn judge(history: &History) -> Packets {
    let mut forbidden = BTreeMap::<_, Vec<Packet>>::new();
    let mut excused = 0;
    for packet in history
        .reports
        .iter()
        .flat_map(|seen| delivered(history, seen))
    {
        let denying: Vec<_> = filters(history, packet)
            .filter(|filter| !filter.may_admit(filter.peer.role))
            .collect();
        if denying
            .iter()
            .any(|filter| !is_warned_reuse(history, filter, packet))
        {
            forbidden
                .entry((packet.from.id, packet.to.id, packet.family, packet.protocol))
                .or_default()
                .push(packet);
        } else if !denying.is_empty() {
            excused += 1;
        }
    }
    let violations = forbidden.values().map(|packets| {
        let Packet {
            from,
            to,
            family,
            protocol,
            span,
        } = packets[0];
        let span = Span::new(span.from_ms, packets[packets.len() - 1].span.to_ms);
        let [source, destination] = [from, to].map(|pod| {
            address(history, pod, packets[0])
                .map_or(format!("{family:?}"), |address| address.to_string())
        });
        let text = format!(
            "{from} reached {to} {} times {span}, {protocol:?} {source} > {destination}",
            packets.len()
        );
        Rule::ForbiddenPacket.at(span.from_ms, text)
    });
    Packets {
        violations: violations.collect(),
        excused,
    }
}

/// The datagrams that a pod received from others, and its connections that others accepted.
fn delivered(history: &History, seen: &Seen) -> Vec<Packet> {
    let pod = |id: &PodId| history.pods[id].pod;
    let own = pod(&seen.report.pod);
    let datagrams = seen.report.received.iter().map(|datagram| Packet {
        from: pod(&datagram.from),
        to: own,
        family: datagram.family,
        protocol: Protocol::Udp,
        span: Span::new(datagram.sent_ms, seen.at_ms),
    });
    let sweeps = seen
        .report
        .sweep
        .iter()
        .filter(|sweep| sweep.protocol == Protocol::Tcp);
    let connections = sweeps.flat_map(|sweep| {
        sweep
            .hosts
            .values()
            .chain(sweep.services.values())
            .map(|id| Packet {
                from: own,
                to: pod(id),
                family: sweep.family,
                protocol: Protocol::Tcp,
                span: Span::new(sweep.sent_ms, seen.at_ms),
            })
    });
    datagrams
        .chain(connections)
        .filter(|packet| packet.from != packet.to)
        .collect()
}

fn filters(history: &History, packet: Packet) -> impl Iterator<Item = Filter> {
    Policy::ALL.into_iter().filter_map(move |policy| {
        let (own, peer) = if policy.is_ingress() {
            (packet.to, packet.from)
        } else {
            (packet.from, packet.to)
        };
        (own.role == policy.selects()).then(|| Filter {
            node: own.node,
            peer,
            versions: versions(history, policy, own.node, packet.span),
        })
    })
}

/// The newest version that the node must know, and all later ones.
fn versions(history: &History, policy: Policy, node: Node, span: Span) -> Vec<Option<Role>> {
    let mut possible = Vec::new();
    let all = history.policies.get(&policy).into_iter().flatten();
    for version in all.rev().filter(|version| version.asked_ms <= span.to_ms) {
        possible.push(version.value);
        if known_by_ms(history, node, version.stored_ms) <= span.from_ms {
            return possible;
        }
    }
    possible.push(None);
    possible
}

fn known_by_ms(history: &History, node: Node, stored_ms: u64) -> u64 {
    // The cluster's first policies leave no open moment to the pods that follow them.
    if history
        .pods
        .values()
        .all(|wanted| stored_ms <= wanted.span.from_ms)
    {
        return stored_ms;
    }
    let mut known_ms = stored_ms + PROPAGATION_MS;
    for outage in &history.outages {
        if outage.span.from_ms <= known_ms && may_delay_policies(outage.fault, node) {
            known_ms = known_ms.max(outage.span.to_ms + history.heal_ms);
        }
    }
    known_ms
}

/// Any node may have the leader or the operator, so only another node's agent is surely not on the way.
fn may_delay_policies(fault: Fault, node: Node) -> bool {
    !matches!(fault.kind, Kind::KillAgent | Kind::FreezeAgent) || fault.node == Some(node)
}

fn may_cut_off(fault: Fault, node: Node) -> bool {
    let stops_only_facts = matches!(
        fault.kind,
        Kind::KillOperator | Kind::FreezeOperator | Kind::OperatorAway | Kind::ApiServerAway
    );
    !stops_only_facts && may_delay_policies(fault, node)
}

fn is_warned_reuse(history: &History, filter: &Filter, packet: Packet) -> bool {
    let is_cut_off = history.outages.iter().any(|outage| {
        may_cut_off(outage.fault, filter.node)
            && outage.span.extended(RECONNECT_MS).overlaps(packet.span)
    });
    let Some(address) = address(history, filter.peer, packet).filter(|_| is_cut_off) else {
        return false;
    };
    // A pod can be admitted and end before its program has run, so the earlier holder may be unknown here.
    let round_began_ms = history
        .rounds
        .iter()
        .map(|round| round.ended_ms)
        .rfind(|ended_ms| *ended_ms < packet.span.from_ms);
    let window = Span::new(
        round_began_ms.unwrap_or(0),
        packet.span.to_ms + LOG_DELAY_MS,
    );
    history
        .warnings_ms
        .get(&address)
        .into_iter()
        .flatten()
        .any(|at_ms| window.covers(Span::at(*at_ms)))
}

fn address(history: &History, pod: Pod, packet: Packet) -> Option<IpAddr> {
    let sandbox = history
        .sandboxes
        .iter()
        .rfind(|sandbox| sandbox.pod == pod && sandbox.span.from_ms <= packet.span.to_ms)?;
    sandbox
        .addresses
        .iter()
        .copied()
        .find(|address| Family::of(*address) == packet.family)
}
