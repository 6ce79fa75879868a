//! Builds the nftables table `inet berth-policy`, which checks every packet of an isolated pod
//! against that pod's NetworkPolicy rules.
//!
//! A reply is checked against the same rules as the request that it answers. So when a connection
//! becomes forbidden, it stops immediately in both directions, and the agent does not have to
//! search the conntrack table for it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::Arc;

use berth_policy::Rules;

use super::cache::Compiled;
use super::rules::{self, Layout, Sets};
use super::{Direction, Isolation, Policies, PolicyMode, denials};
use crate::features::echo;
use crate::kernel::nftables::{
    Chain, Element, Family, Field, Hook, Key, Nftables, Rule, Set, SetKind, Step, Table, TableId,
    link_key,
};
use crate::kernel::{FAST_MARK, octets};
use crate::pods::netfilter::{INVALID, LOCAL, REPLY, UNTRACKED};

/// The priority of the policy table's forward chain.
///
/// The chain must run before the iptables `filter` table at priority 0. Otherwise another policy
/// controller could reject a denied connection before Berth records it. The priorities -1 and 1 are
/// avoided too, because Berth uses them to record the packets that a firewall drops.
const FORWARD_PRIORITY: i32 = -3;
/// The priority of the policy's input chain. It runs after IPVS, which intercepts packets for
/// Services at the input hook.
const INPUT_PRIORITY: i32 = 110;
/// The priority of the policy table's output chain. The chain runs before IPVS, which replaces the
/// source address of a local backend's replies with the Service's address.
const OUTPUT_PRIORITY: i32 = -110;
/// The conntrack state bit for packets that are related to an existing connection, such as ICMP
/// errors.
const RELATED: u32 = 4;
const ICMP: u8 = 1;
const ICMPV6: u8 = 58;
/// The names of the IPv4 and IPv6 sets that pair each pod interface with the pod's own addresses.
const OWN_ADDRESSES: [&str; 2] = ["own4", "own6"];
const SENDERS: [&str; 2] = ["senders4", "senders6"];

/// The network namespace for which a policy table is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The node's namespace. The filtered interfaces are the host-side ends of the pods' veths.
    Node,
    /// A pod's namespace. The filtered interfaces are the pod's own, whose packets bypass the
    /// node's network stack.
    Pod,
}

/// An interface that leads to one pod, with that pod's policy rules.
///
/// Rules are attached to interfaces instead of addresses. So they apply whichever source address
/// the pod uses, and a pod that later reuses an address does not inherit them.
pub struct Link<'a> {
    pub name: String,
    pub addresses: Vec<IpAddr>,
    pub isolation: Isolation<'a>,
}

/// A class of a pod's packets. There are four classes: the requests and the replies of ingress
/// connections, and the same for egress connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    direction: Direction,
    is_reply: bool,
}

const INGRESS: Flow = Flow::new(Direction::Ingress, false);
const EGRESS: Flow = Flow::new(Direction::Egress, false);
const INGRESS_REPLIES: Flow = Flow::new(Direction::Ingress, true);
const EGRESS_REPLIES: Flow = Flow::new(Direction::Egress, true);
const FLOWS: [Flow; 4] = [INGRESS, EGRESS, INGRESS_REPLIES, EGRESS_REPLIES];

struct Builder<'a> {
    policies: &'a Policies,
    place: Place,
    mode: PolicyMode,
    sets: Sets,
    chains: BTreeMap<String, Vec<Rule>>,
    /// The chains that hold the pods' rules. A chain that several interfaces share appears once for
    /// each of them.
    pod_chains: Vec<Chain>,
    /// The IDs of the peer sets that `pod_chains` refer to.
    set_ids: BTreeSet<u64>,
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-policy")
}

/// Returns true if the policy table in the node's kernel currently isolates any pod.
pub fn has_rules(nftables: &mut Nftables) -> bool {
    let rules = nftables.rules(&id(), Some("forward"));
    rules.is_ok_and(|rules| !rules.is_empty())
}

impl Policies {
    /// Builds the nftables table that enforces the policies on `links`. The table has no chains if
    /// `links` is empty.
    pub fn table(&self, place: Place, mode: PolicyMode, links: &[Link<'_>]) -> Table {
        let mut builder = Builder {
            policies: self,
            place,
            mode,
            sets: Sets::new(),
            chains: BTreeMap::new(),
            pod_chains: Vec::new(),
            set_ids: BTreeSet::new(),
        };
        let mut chains = Vec::new();
        if links.iter().any(|link| !link.isolation.is_open()) {
            builder.add_links(links);
            builder.add_refusals(links);
            chains = builder.hooks();
        } else if !links.is_empty() {
            // No pod is isolated yet, but a policy that is added later will need conntrack to tell
            // replies from requests. So add an unused chain whose rule makes the kernel enable
            // connection tracking now.
            let tracking = Rule::from([is_reply(), Step::Return]);
            chains.push(Chain::regular("tracking", vec![tracking]));
        }
        builder.finish(chains)
    }
}

impl Flow {
    const fn new(direction: Direction, is_reply: bool) -> Self {
        Self {
            direction,
            is_reply,
        }
    }

    /// Returns the name of this packet class. It is also the name of the nftables map from
    /// interfaces to the chains for this class.
    fn name(self) -> String {
        let kind = if self.is_reply { "_replies" } else { "" };
        format!("{}{kind}", self.direction.name())
    }

    fn refusal(self) -> String {
        format!("denied_{}", self.name())
    }

    fn goes_to_pod(self) -> bool {
        (self.direction == Direction::Ingress) != self.is_reply
    }

    fn layout(self) -> Layout {
        Layout {
            peer_is_source: self.goes_to_pod(),
            port: if self.is_reply {
                Field::SourcePort
            } else {
                Field::DestinationPort
            },
        }
    }

    /// Returns the packet field that identifies the pod's interface for this class of packets.
    fn link(self, place: Place) -> Field {
        if self.goes_to_pod() == (place == Place::Node) {
            Field::OutputName
        } else {
            Field::InputName
        }
    }

    fn dispatch(self, place: Place) -> Rule {
        Rule::from([Step::Dispatch(self.link(place), self.name())])
    }
}

impl Builder<'_> {
    fn finish(self, mut chains: Vec<Chain>) -> Table {
        let mut regular = self.pod_chains;
        regular.extend(
            self.chains
                .into_iter()
                .map(|(name, rules)| Chain::regular(&name, rules)),
        );
        regular.sort_by(|left, right| left.name.cmp(&right.name));
        regular.dedup_by(|left, right| left.name == right.name);
        chains.extend(regular);
        let peers = self
            .set_ids
            .iter()
            .filter_map(|id| self.policies.sets.get(id))
            .flatten();
        let mut sets = Vec::from_iter(peers.filter(|set| !set.elements.is_empty()).cloned());
        sets.extend(self.sets.into_values());
        sets.sort_by(|left, right| left.name.cmp(&right.name));
        Table {
            id: id(),
            sets,
            chains,
        }
    }

    fn add_links(&mut self, links: &[Link<'_>]) {
        let mut senders = [BTreeSet::new(), BTreeSet::new()];
        for direction in Direction::BOTH {
            let mut jumps = [BTreeSet::new(), BTreeSet::new()];
            for link in links {
                let Some(list) = link.isolation.rules_for(direction) else {
                    continue;
                };
                let chains = self.add_chains(direction, list);
                for address in link
                    .addresses
                    .iter()
                    .filter(|_| direction == Direction::Egress)
                {
                    let jump = Element::jump(octets(*address), &chains[0].name);
                    senders[usize::from(address.is_ipv6())].insert(jump);
                }
                for (jumps, chain) in jumps.iter_mut().zip(chains) {
                    jumps.insert(Element::jump(link_key(&link.name), &chain.name));
                }
            }
            for (jumps, is_reply) in jumps.into_iter().zip([false, true]) {
                let name = Flow::new(direction, is_reply).name();
                self.add_set(&name, Key::Link, SetKind::Jumps, jumps);
            }
        }
        if self.place == Place::Node {
            for ((name, jumps), is_ipv6) in SENDERS.into_iter().zip(senders).zip([false, true]) {
                self.add_set(name, Key::Address { is_ipv6 }, SetKind::Jumps, jumps);
            }
        }
    }

    /// Adds the chains for one list of policy rules, and returns them. The first chain checks
    /// requests. A second one checks replies, but only if policies are enforced.
    fn add_chains(&mut self, direction: Direction, list: &Rules) -> &[Chain] {
        let policies = self.policies;
        let compiled = policies.compiled(direction, list, || compile(policies, direction, list));
        self.set_ids.extend(list.set_ids());
        self.sets.extend(
            compiled
                .blocks
                .iter()
                .map(|set| (set.name.clone(), set.clone())),
        );
        // In audit mode, skip the chain for replies. The requests already show everything that
        // would be denied.
        let count = 1 + usize::from(self.mode == PolicyMode::Enforce);
        self.pod_chains.extend_from_slice(&compiled.chains[..count]);
        &self.pod_chains[self.pod_chains.len() - count..]
    }

    fn add_set(&mut self, name: &str, key: Key, kind: SetKind, elements: BTreeSet<Element>) {
        let name = name.to_owned();
        let elements = Arc::new(elements);
        let set = Set {
            name,
            key,
            kind,
            elements,
        };
        self.sets.insert(set.name.clone(), set);
    }

    /// Adds the chains that handle a packet after all policy rules have failed to match it. These
    /// chains let through traffic that is always allowed, such as ICMP errors. They record and deny
    /// everything else.
    ///
    /// Because these checks come last, they do not slow down packets that a rule allows.
    fn add_refusals(&mut self, links: &[Link<'_>]) {
        for (name, is_ipv6) in OWN_ADDRESSES.into_iter().zip([false, true]) {
            let pairs = links.iter().flat_map(|link| {
                let own = link
                    .addresses
                    .iter()
                    .filter(move |own| own.is_ipv6() == is_ipv6);
                own.map(|own| [link_key(&link.name), octets(*own)].concat().into())
            });
            self.add_set(
                name,
                Key::LinkAndAddress { is_ipv6 },
                SetKind::Plain,
                pairs.collect(),
            );
        }
        let verdict = match self.mode {
            PolicyMode::Enforce => Step::Drop,
            PolicyMode::Audit => Step::Return,
        };
        for flow in FLOWS {
            let mut rules = exceptions(flow, self.place);
            if self.policies.has_fast_path && self.place == Place::Node {
                let is_untracked = Field::ConnectionState.has_any(UNTRACKED);
                rules.push(Rule::from([
                    Field::Mark.has_any(FAST_MARK),
                    is_untracked,
                    Step::Return,
                ]));
            }
            if !flow.is_reply {
                // Do not record invalid packets as denials. A late packet of a closed connection is
                // not an attempt to connect.
                let is_invalid = Field::ConnectionState.has_any(INVALID);
                rules.push(Rule::from([is_invalid, verdict.clone()]));
                rules.push(Rule::from([Step::Jump(denials::chain(flow.direction))]));
            }
            rules.push(Rule::from([verdict.clone()]));
            self.chains.insert(flow.refusal(), rules);
        }
        for direction in Direction::BOTH {
            let sets = denials::sets(direction).sets().into_iter();
            self.sets.extend(sets.map(|set| (set.name.clone(), set)));
            let rules = denials::rules(direction);
            self.chains.insert(denials::chain(direction), rules);
        }
    }

    /// Builds the base chains that send packets to the pods' rules. They run after a Service
    /// address has been translated and before masquerading, so the rules see the real source and
    /// destination.
    fn hooks(&mut self) -> Vec<Chain> {
        let place = self.place;
        let mut hook = |name: &str, hook, priority, requests: &[Flow], replies: &[Flow]| {
            let for_replies = format!("{name}_replies");
            let mut rules = vec![Rule::from([is_reply(), Step::Goto(for_replies.clone())])];
            rules.extend(requests.iter().map(|flow| flow.dispatch(place)));
            let replies = replies.iter().map(|flow| flow.dispatch(place));
            self.chains.insert(for_replies, replies.collect());
            Chain::filter(name, hook, priority, rules)
        };
        if place == Place::Pod {
            return vec![
                hook("input", Hook::Input, 0, &[INGRESS], &[EGRESS_REPLIES]),
                hook("output", Hook::Output, 0, &[EGRESS], &[INGRESS_REPLIES]),
            ];
        }
        let replies = [INGRESS_REPLIES, EGRESS_REPLIES];
        let forward = hook(
            "forward",
            Hook::Forward,
            FORWARD_PRIORITY,
            &[EGRESS, INGRESS],
            &replies,
        );
        let input = hook("input", Hook::Input, INPUT_PRIORITY, &[EGRESS], &[]);
        let mut output = hook(
            "output",
            Hook::Output,
            OUTPUT_PRIORITY,
            &[INGRESS],
            &[EGRESS_REPLIES],
        );
        // Accept the untracked pings that the agent sends from a pod's address. A pod cannot abuse
        // this rule: its packets reach the output hook only through IPVS, which does not carry
        // pings.
        Arc::make_mut(&mut output.rules).extend([false, true].map(|is_ipv6| {
            let own = [Field::ConnectionState.has_any(UNTRACKED), Step::Accept];
            Rule::from([echo::is_request(is_ipv6), own].concat())
        }));
        // IPVS forwards a pod's packets through the output hook, where they have no input
        // interface. So find the sender's egress rules by its source address.
        Arc::make_mut(&mut output.rules).extend([false, true].map(|is_ipv6| {
            let senders = SENDERS[usize::from(is_ipv6)].to_owned();
            let by_source = Step::Dispatch(Field::Source { is_ipv6 }, senders);
            Rule::from([Step::family(is_ipv6), by_source])
        }));
        vec![forward, input, output]
    }
}

/// Builds the request chain and the reply chain for one list of policy rules. Each chain is named
/// by a hash of its rules, so pods with the same rules share it.
fn compile(policies: &Policies, direction: Direction, list: &Rules) -> Compiled {
    let mut sets = Sets::new();
    let chains = [false, true].map(|is_reply| {
        let flow = Flow::new(direction, is_reply);
        let mut rules = rules::allow_rules(policies, list, flow.layout(), &mut sets);
        rules.push(Rule::from([Step::Goto(flow.refusal())]));
        let hash = policies.hasher.hash_one(&rules);
        Chain::regular(&format!("{}_{hash:016x}", flow.name()), rules)
    });
    let blocks = sets
        .into_values()
        .filter(|set| set.kind == SetKind::Ranges)
        .collect();
    Compiled { chains, blocks }
}

fn is_reply() -> Step {
    Field::ConnectionDirection.is(&[REPLY])
}

fn exceptions(flow: Flow, place: Place) -> Vec<Rule> {
    let is_related = Field::ConnectionState.has_any(RELATED);
    let icmpv6 = |first, last| {
        let first = vec![first];
        let last = vec![last];
        let kind = Step::Between(Field::IcmpType, first, last);
        vec![Step::family(true), Field::Protocol.is(&[ICMPV6]), kind]
    };
    let on_link = Field::Destination { is_ipv6: true }.is(&[0xff, 0x02]);
    let mut all = vec![
        vec![Field::Protocol.is(&[ICMP]), is_related.clone()],
        vec![Field::Protocol.is(&[ICMPV6]), is_related],
        // Allow IPv6 neighbour discovery and multicast listener discovery. Neither can leave the
        // local link.
        [icmpv6(133, 136), vec![Field::HopLimit.is(&[u8::MAX])]].concat(),
        [icmpv6(130, 143), vec![on_link]].concat(),
    ];
    if place == Place::Node {
        // Allow hairpin traffic, where a Service has routed a pod's connection back to the same
        // pod.
        all.extend([false, true].map(|is_ipv6| {
            let fields = vec![flow.link(place), flow.layout().peer(is_ipv6)];
            let is_own = Step::lookup(fields, OWN_ADDRESSES[usize::from(is_ipv6)]);
            vec![Step::family(is_ipv6), is_own]
        }));
    }
    if place == Place::Node && flow == EGRESS {
        // Also allow hairpin traffic that IPVS has forwarded. Such packets have no input interface,
        // so match them by their output interface.
        all.extend([false, true].map(|is_ipv6| {
            let is_own = |end| {
                Step::lookup(
                    vec![Field::OutputName, end],
                    OWN_ADDRESSES[usize::from(is_ipv6)],
                )
            };
            vec![
                Step::family(is_ipv6),
                is_own(Field::Source { is_ipv6 }),
                is_own(Field::Destination { is_ipv6 }),
            ]
        }));
    }
    if place == Place::Node && flow == INGRESS {
        // Allow connections from the node itself, such as the kubelet's probes.
        let is_local = Field::SourceType.is(&LOCAL.to_ne_bytes());
        all.push(vec![Field::InputIndex.is(&[0; 4]), is_local]);
    }
    let returning = |steps: Vec<Step>| Rule::from([steps, vec![Step::Return]].concat());
    all.into_iter().map(returning).collect()
}
