//! The table `inet berth-policy`: it sends each packet of an isolated pod to that pod's rules.
//!
//! Replies are judged like the requests that they answer. So a connection that becomes forbidden stops at once in both directions, and
//! nobody has to search the kernel's connection table.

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

/// The chain runs before iptables' filter, or another policy controller would reject a denied call before Berth has recorded it.
/// It also stays clear of the firewall's recorders, which are one step to each side of a chain.
const FORWARD_PRIORITY: i32 = -3;
/// Behind IPVS, which takes packets for Services from the input hook.
const INPUT_PRIORITY: i32 = 110;
/// Before IPVS gives the answers of a backend on the node the Service's address.
const OUTPUT_PRIORITY: i32 = -110;
/// Bits of a connection's state.
const RELATED: u32 = 4;
const ICMP: u8 = 1;
const ICMPV6: u8 = 58;
/// For IPv4 and for IPv6.
const OWN_ADDRESSES: [&str; 2] = ["own4", "own6"];
const SENDERS: [&str; 2] = ["senders4", "senders6"];

/// Whose network namespace has the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The links are the node's ends of veths.
    Node,
    /// The links are the pod's own, whose packets bypass the node.
    Pod,
}

/// A link that leads to one pod. Rules belong to links, so they hold for any source address, and no address passes them on.
pub struct Link<'a> {
    pub name: String,
    pub addresses: Vec<IpAddr>,
    pub isolation: Isolation<'a>,
}

/// The packets of one direction of a pod's connections.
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
    /// Those of the pods' rules, once for each link.
    pod_chains: Vec<Chain>,
    /// The peer sets that those name.
    set_ids: BTreeSet<u64>,
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-policy")
}

/// Whether the kernel's table on the node isolates any pod.
pub fn has_rules(nftables: &mut Nftables) -> bool {
    let rules = nftables.rules(&id(), Some("forward"));
    rules.is_ok_and(|rules| !rules.is_empty())
}

impl Policies {
    /// Without chains if there are no links.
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
            // No packet passes it, but it turns connection tracking on. A policy that comes later must tell replies from requests.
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

    /// Also that of its map from links to chains.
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
            port: match self.is_reply {
                true => Field::SourcePort,
                false => Field::DestinationPort,
            },
        }
    }

    /// The field that names the pod's link.
    fn link(self, place: Place) -> Field {
        match self.goes_to_pod() == (place == Place::Node) {
            true => Field::OutputName,
            false => Field::InputName,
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
        regular.sort_by(|one, other| one.name.cmp(&other.name));
        regular.dedup_by(|one, other| one.name == other.name);
        chains.extend(regular);
        let peers = self
            .set_ids
            .iter()
            .filter_map(|id| self.policies.sets.get(id))
            .flatten();
        let mut sets = Vec::from_iter(peers.filter(|set| !set.elements.is_empty()).cloned());
        sets.extend(self.sets.into_values());
        sets.sort_by(|one, other| one.name.cmp(&other.name));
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
                let Some(list) = link.isolation.of(direction) else {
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

    /// Returns the chain for requests, and then that for replies if they are judged.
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
        // In an audit the requests show all that there is to see.
        let count = 1 + usize::from(self.mode == PolicyMode::Enforce);
        self.pod_chains.extend_from_slice(&compiled.chains[..count]);
        &self.pod_chains[self.pod_chains.len() - count..]
    }

    fn add_set(&mut self, name: &str, key: Key, kind: SetKind, elements: BTreeSet<Element>) {
        let (name, elements) = (name.to_owned(), Arc::new(elements));
        let set = Set {
            name,
            key,
            kind,
            elements,
        };
        self.sets.insert(set.name.clone(), set);
    }

    /// What passes without a rule is checked last, where it costs allowed packets nothing.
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
                // A late packet of a closed connection is no attempt to connect.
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

    /// They run after a Service's translation and before masquerading, so both addresses are the real ones.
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
        // The agent's pings from a pod's address. IPVS carries no pings, so no pod can send these.
        Arc::make_mut(&mut output.rules).extend([false, true].map(|is_ipv6| {
            let own = [Field::ConnectionState.has_any(UNTRACKED), Step::Accept];
            Rule::from([echo::is_request(is_ipv6), own].concat())
        }));
        // IPVS sends a pod's packets on through this hook, where they have no input link.
        Arc::make_mut(&mut output.rules).extend([false, true].map(|is_ipv6| {
            let senders = SENDERS[usize::from(is_ipv6)].to_owned();
            let by_source = Step::Dispatch(Field::Source { is_ipv6 }, senders);
            Rule::from([Step::family(is_ipv6), by_source])
        }));
        vec![forward, input, output]
    }
}

/// A chain is named by its rules, so pods with the same rules share it.
fn compile(policies: &Policies, direction: Direction, list: &Rules) -> Compiled {
    let mut sets = Sets::new();
    let chains = [false, true].map(|is_reply| {
        let flow = Flow::new(direction, is_reply);
        let mut rules = rules::allowing(policies, list, flow.layout(), &mut sets);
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
        let (first, last) = (vec![first], vec![last]);
        let kind = Step::Between(Field::IcmpType, first, last);
        vec![Step::family(true), Field::Protocol.is(&[ICMPV6]), kind]
    };
    let on_link = Field::Destination { is_ipv6: true }.is(&[0xff, 0x02]);
    let mut all = vec![
        vec![Field::Protocol.is(&[ICMP]), is_related.clone()],
        vec![Field::Protocol.is(&[ICMPV6]), is_related],
        // Neighbour discovery and multicast listeners. Neither leaves the link.
        [icmpv6(133, 136), vec![Field::HopLimit.is(&[u8::MAX])]].concat(),
        [icmpv6(130, 143), vec![on_link]].concat(),
    ];
    if place == Place::Node {
        // A pod that a Service has led to itself.
        all.extend([false, true].map(|is_ipv6| {
            let fields = vec![flow.link(place), flow.layout().peer(is_ipv6)];
            let is_own = Step::lookup(fields, OWN_ADDRESSES[usize::from(is_ipv6)]);
            vec![Step::family(is_ipv6), is_own]
        }));
    }
    if place == Place::Node && flow == EGRESS {
        // The same behind IPVS, where it has no input link.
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
        // The node's own connections, such as the kubelet's probes.
        let is_local = Field::SourceType.is(&LOCAL.to_ne_bytes());
        all.push(vec![Field::InputIndex.is(&[0; 4]), is_local]);
    }
    let returning = |steps: Vec<Step>| Rule::from([steps, vec![Step::Return]].concat());
    all.into_iter().map(returning).collect()
}
