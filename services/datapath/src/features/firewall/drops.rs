//! Detects pod packets that a firewall drops.
//!
//! Berth adds one nftables chain just before the firewall and one just after it. Both chains record
//! new connections and their first replies. If only the first chain recorded a packet, the firewall
//! must have dropped it. This works regardless of how the firewall's rules are written.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use tracing::warn;

use super::Scope;
use super::suspects::Suspect;
use crate::Host;
use crate::host::rules::model;
use crate::kernel::conntrack::{TCP, UDP};
use crate::kernel::nftables::{
    Chain, ChainKind, Family, Field, Hook, Key, ManagedTable, Rule, Set, SetKind, Step, Table,
    TableId,
};
use crate::kernel::tcp_sockets::listeners;
use crate::model::error::{During, Error};
use crate::pods::netfilter::{LOCAL, NEW, POD_LINKS, REPLY};

const ARRIVED: &str = "arrived";
const ADMITTED: &str = "admitted";
/// How many rounds of the firewall check a dropped connection is remembered for. This amounts to
/// six minutes, because a pod in CrashLoopBackOff retries only every five minutes.
const REMEMBERED_ROUNDS: usize = 72;
/// Drop detection is suspended once the firewall has accepted this many different connections. The
/// number is half the capacity of the nftables set that records them.
///
/// Beyond it, the set may have been full at times. An accepted connection that the set failed to
/// record would look as if it had been dropped.
const CALLS_MAX: usize = 256;
/// The conntrack status bit `IPS_ASSURED`, which is set once both ends of a connection have sent
/// packets.
const ASSURED: u32 = 4;
/// The first two bytes of the transport header: the source port for TCP and UDP, or the type and
/// code for ICMP.
const FIRST_WORD: Field = Field::Transport {
    offset: 0,
    bytes: 2,
};

/// Maintains the nftables table `inet berth-firewall`, and remembers which connections a firewall
/// has recently dropped.
#[derive(Debug, Default)]
pub struct Recorder {
    table: ManagedTable,
    suspects: Vec<Suspect>,
    dropped: BTreeMap<ConnectionAttempt, Drops>,
    /// The kinds of traffic that had too many different connections for drop detection to work.
    /// They are stored so that the warning is not logged again until the firewall changes.
    overflowed: BTreeSet<Direction>,
}

/// The kind of traffic in which drops are detected. Each kind has its own nftables sets, so that
/// many connections of one kind cannot hide drops of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// A connection from a pod to this node.
    ToNode,
    FromPod,
    /// A connection to a pod. Clients in the pod's own subnet are left out, unless that subnet also
    /// contains hosts that are not pods.
    ToPod,
    /// The reply to a connection that a pod opened.
    Answer,
}

/// A connection attempt that Berth recorded just before or just after a firewall chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionAttempt {
    pub direction: Direction,
    /// The netfilter priority of the firewall chain at which the connection was recorded.
    pub priority: i32,
    pub port: u16,
    pub protocol: u8,
    pub client: IpAddr,
    pub server: IpAddr,
}

#[derive(Debug, Default)]
struct Drops {
    /// How many of the connection's packets appeared to be dropped, summed over all readings.
    ///
    /// A total of 1 does not prove a drop. When the sets were read, that packet may have been
    /// recorded before the firewall, but not yet after it.
    sightings: u64,
    idle_rounds: usize,
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-firewall")
}

impl Direction {
    const ALL: [Self; 4] = [Self::ToNode, Self::FromPod, Self::ToPod, Self::Answer];

    pub fn hook(self) -> model::Hook {
        if self == Self::ToNode {
            model::Hook::Input
        } else {
            model::Hook::Forward
        }
    }
}

impl ConnectionAttempt {
    /// Returns the address of the end of the connection that is known to be a pod.
    pub fn pod(&self) -> IpAddr {
        if self.direction == Direction::ToPod {
            self.server
        } else {
            self.client
        }
    }
}

impl Recorder {
    /// Returns true if this process may have installed the nftables table that detects firewall
    /// drops.
    pub fn is_in_use(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// Returns the connections that the firewall chains in `suspects` have recently dropped. Also
    /// updates the nftables table that watches those chains. Call this once in each round of the
    /// firewall check.
    pub fn dropped(
        &mut self,
        host: &Host,
        scope: &Scope,
        suspects: &[Suspect],
    ) -> Result<Vec<ConnectionAttempt>, Error> {
        let mut places = BTreeSet::new();
        for Suspect { chain, .. } in suspects {
            let directions = Direction::ALL
                .into_iter()
                .filter(|direction| direction.hook() == chain.hook);
            places.extend(directions.map(|direction| (direction, chain.priority)));
        }
        let table = table(&places, scope, &host.addresses()?);
        self.table.verify();
        // Discard earlier results if the firewall or the recording table has changed, because those
        // drops may no longer happen.
        if self.table.written() != Some(&table) || self.suspects != suspects {
            self.dropped.clear();
            self.overflowed.clear();
            self.table.forget();
            self.suspects = suspects.to_vec();
        }
        self.table.write(table)?;
        self.dropped.retain(|_, drops| {
            drops.idle_rounds += 1;
            drops.idle_rounds < REMEMBERED_ROUNDS
        });
        for (direction, priority) in places {
            self.read(host, direction, priority)?;
        }
        let certain = self.dropped.iter().filter(|(_, drops)| drops.sightings > 1);
        Ok(certain.map(|(call, _)| *call).collect())
    }

    fn read(&mut self, host: &Host, direction: Direction, priority: i32) -> Result<(), Error> {
        // Set elements are added and expire while we read. So read the connections that passed the
        // firewall twice: before and after reading those that arrived at it.
        let mut admitted = self.calls(ADMITTED, direction, priority)?;
        let mut dropped = self.calls(ARRIVED, direction, priority)?;
        admitted.extend(self.calls(ADMITTED, direction, priority)?);
        self.dropped.retain(|call, _| !admitted.contains_key(call));
        dropped.retain(|call, _| !admitted.contains_key(call));
        let is_full = admitted.len() >= CALLS_MAX;
        if is_full && self.overflowed.insert(direction) {
            warn!(
                ?direction,
                "cannot tell whether the node's firewall drops pods' calls while it admits {CALLS_MAX} or more different \
                ones; if calls fail, read the firewall's own log or counters"
            );
        }
        if dropped.is_empty() || is_full {
            return Ok(());
        }
        if direction == Direction::ToNode {
            // Ignore dropped connections to ports on which nothing is listening, because they would
            // have failed anyway.
            let tcp = listeners(TCP);
            let udp = listeners(UDP);
            // Keep connections to Service addresses. With IPVS, they also pass through the input
            // hook.
            let ipvs = host.ipvs_link()?;
            let addresses = host.addresses()?;
            let services = addresses.iter().filter(|(link, _)| Some(*link) == ipvs);
            let services = BTreeSet::from_iter(services.map(|(_, own)| own.addr()));
            dropped.retain(|call, _| {
                let open = if call.protocol == TCP { &tcp } else { &udp };
                open.iter().any(|listener| is_listening_for(listener, call))
                    || services.contains(&call.server)
            });
        }
        for (call, packets) in dropped {
            let drops = self.dropped.entry(call).or_default();
            drops.sightings = drops.sightings.saturating_add(packets);
            drops.idle_rounds = 0;
        }
        Ok(())
    }

    /// Returns the connections that were recorded before or after the firewall, depending on
    /// `stage`, each with its packet count.
    fn calls(
        &mut self,
        stage: &str,
        direction: Direction,
        priority: i32,
    ) -> Result<BTreeMap<ConnectionAttempt, u64>, Error> {
        let mut all = BTreeMap::new();
        for is_ipv6 in [false, true] {
            let set = set_name(&name(stage, direction, priority), is_ipv6);
            let flows = self.table.socket()?.recorded_flows(&id(), &set);
            for (flow, packets) in flows.during("read which connections the firewall drops")? {
                let call = ConnectionAttempt {
                    direction,
                    priority,
                    port: flow.port,
                    protocol: flow.protocol,
                    client: flow.source,
                    server: flow.destination,
                };
                all.insert(call, packets);
            }
        }
        Ok(all)
    }
}

/// Builds the name of a chain that records connections. A negative priority is written with the
/// word "minus". With a minus sign in the name, `nft` could not parse its own output.
fn name(stage: &str, direction: Direction, priority: i32) -> String {
    format!("{stage}_{direction:?}_{priority}").replace('-', "minus")
}

fn set_name(chain: &str, is_ipv6: bool) -> String {
    format!("{chain}_ipv{}", if is_ipv6 { 6 } else { 4 })
}

fn table(places: &BTreeSet<(Direction, i32)>, scope: &Scope, own: &[(u32, IpNet)]) -> Table {
    let mut table = Table::empty(id());
    for &(direction, priority) in places {
        for (stage, offset) in [(ARRIVED, -1), (ADMITTED, 1)] {
            let name = name(stage, direction, priority);
            table.sets.extend([false, true].map(|is_ipv6| Set {
                name: set_name(&name, is_ipv6),
                key: Key::Flow {
                    is_ipv6,
                    has_port: true,
                },
                kind: SetKind::Recent,
                elements: Default::default(),
            }));
            let mut rules = Vec::new();
            for subnet in &scope.subnets {
                // A subnet that contains one of the node's addresses also contains hosts that are
                // not pods.
                let is_shared = scope.shared.contains(subnet)
                    || own.iter().any(|(_, own)| subnet.contains(&own.addr()));
                rules.extend(record(
                    direction,
                    *subnet,
                    is_shared,
                    &set_name(&name, subnet.addr().is_ipv6()),
                ));
            }
            let hook = if direction == Direction::ToNode {
                Hook::Input
            } else {
                Hook::Forward
            };
            let base = Some((
                ChainKind::Filter,
                hook.clone(),
                priority.saturating_add(offset),
            ));
            // All directions that use the same hook and priority share one chain. Its first rule
            // accepts established connections, so most packets skip the other rules.
            match table.chains.iter_mut().find(|chain| chain.base == base) {
                Some(chain) => chain.rules = [&chain.rules[..], &rules].concat().into(),
                None => {
                    rules.insert(
                        0,
                        Rule::from([Field::ConnectionStatus.has_any(ASSURED), Step::Accept]),
                    );
                    table.chains.push(Chain::filter(
                        &name,
                        hook,
                        priority.saturating_add(offset),
                        rules,
                    ));
                }
            }
        }
    }
    table
}

fn record(direction: Direction, subnet: IpNet, is_shared: bool, set: &str) -> Vec<Rule> {
    let is_ipv6 = subnet.addr().is_ipv6();
    let source = Field::Source { is_ipv6 };
    let destination = Field::Destination { is_ipv6 };
    let is_new = Field::ConnectionState.has_any(NEW);
    let mut key = vec![source, destination, Field::Protocol, Field::DestinationPort];
    let mut steps = vec![Step::family(is_ipv6)];
    match direction {
        Direction::ToNode => steps.extend([
            is_new,
            Step::source(subnet),
            Field::DestinationType.is(&LOCAL.to_ne_bytes()),
        ]),
        Direction::FromPod => steps.extend([is_new, Step::source(subnet)]),
        Direction::ToPod if is_shared => steps.extend([is_new, Step::destination(subnet)]),
        Direction::ToPod => {
            steps.extend([is_new, Step::destination(subnet), !Step::source(subnet)])
        }
        Direction::Answer => {
            steps.extend([
                Field::ConnectionDirection.is(&[REPLY]),
                Step::destination(subnet),
            ]);
            key = vec![destination, source, Field::Protocol, FIRST_WORD];
        }
    }
    if is_shared {
        let is_from_pod = matches!(direction, Direction::ToNode | Direction::FromPod);
        let link = if is_from_pod {
            Field::InputName
        } else {
            Field::OutputName
        };
        steps.push(link.is_named(POD_LINKS));
    }
    let rule = |protocol, key| {
        Rule::from(
            [
                steps.clone(),
                vec![protocol, Step::Record(key, set.to_owned())],
            ]
            .concat(),
        )
    };
    let mut rules = vec![rule(
        Step::Between(Field::Protocol, vec![TCP], vec![UDP]),
        key.clone(),
    )];
    if direction != Direction::ToNode {
        // For ICMP, record the type and code instead of the destination port. ICMP has its checksum
        // where TCP has that port. Recording the checksum would add a new element for every ping,
        // and fill the set.
        key[3] = FIRST_WORD;
        rules.push(rule(
            Field::Protocol.is(&[if is_ipv6 { 58 } else { 1 }]),
            key,
        ));
    }
    rules
}

fn is_listening_for(listener: &SocketAddr, call: &ConnectionAttempt) -> bool {
    listener.port() == call.port && (listener.ip().is_unspecified() || listener.ip() == call.server)
}
