//! Finds a firewall that keeps pods from the node's own programs, as one does that admits only the nodes' addresses.
//!
//! Reading its rules would be guesswork. Two chains around it record pods' new connections, so only real drops are reported. Berth
//! opens nothing here, because only the administrator knows what pods may reach.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::suspects::Suspect;
use crate::kernel::nftables::{
    Chain, Family, Field, Hook, Key, ManagedTable, Nftables, Rule, Set, SetKind, Step, Table,
    TableId,
};
use crate::kernel::{IPVS_LINK, Kernel, listeners};
use crate::model::error::{During, Error};
use crate::pods::netfilter::{LOCAL, NEW, POD_LINKS};
use crate::{Problem, Transport};

const ARRIVED: &str = "arrived";
const ADMITTED: &str = "admitted";
/// Six minutes, because a crashing pod tries only every five.
const REMEMBERED_ROUNDS: usize = 72;
/// Half of what a set holds. A fuller one may have missed a connection.
const CALLS_MAX: usize = 256;
const TCP: u8 = Transport::Tcp as u8;
const UDP: u8 = Transport::Udp as u8;

#[derive(Debug, Default)]
pub struct Input {
    table: ManagedTable,
    suspects: Vec<Suspect>,
    /// By the firewall's priority.
    dropped: BTreeMap<(i32, Call), Drops>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Call {
    port: u16,
    protocol: u8,
    pod: IpAddr,
    node: IpAddr,
}

#[derive(Debug, Default)]
struct Drops {
    /// A single packet that is seen once may just have been between the two chains.
    sightings: u64,
    idle_rounds: usize,
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-firewall")
}

impl Input {
    /// One round.
    pub fn check(
        &mut self,
        nftables: &mut Nftables,
        subnets: &[IpNet],
        shared: &BTreeSet<IpNet>,
        mut suspects: Vec<Suspect>,
    ) -> Result<Vec<Problem>, Error> {
        let priorities = BTreeSet::from_iter(suspects.iter().map(|one| one.chain.priority));
        let own = match suspects.is_empty() {
            true => Vec::new(),
            false => Kernel::open()?.addresses()?,
        };
        self.write(table(&priorities, subnets, shared, &own), &suspects)?;
        self.dropped.retain(|_, drops| {
            drops.idle_rounds += 1;
            drops.idle_rounds < REMEMBERED_ROUNDS
        });
        for priority in priorities {
            self.read(nftables, priority, &own)
                .during("read which connections the firewall drops")?;
        }
        if !self.dropped.is_empty() {
            suspects.retain(Suspect::may_refuse);
        }
        let problem = |subnet: &IpNet| {
            let mut sure = self
                .dropped
                .iter()
                .filter(|((_, call), drops)| drops.sightings > 1 && subnet.contains(&call.pod));
            sure.find_map(|((priority, call), _)| blocked(&suspects, *priority, call, *subnet))
        };
        Ok(subnets.iter().filter_map(problem).collect())
    }

    /// After a change of the firewall, earlier drops say nothing.
    fn write(&mut self, table: Table, suspects: &[Suspect]) -> Result<(), Error> {
        self.table.verify();
        if self.table.written() != Some(&table) || self.suspects != suspects {
            self.dropped.clear();
            self.table.forget();
            self.suspects = suspects.to_vec();
        }
        self.table.write(table)
    }

    fn read(
        &mut self,
        nftables: &mut Nftables,
        priority: i32,
        own: &[(u32, IpNet)],
    ) -> io::Result<()> {
        // Before and after, because elements come and expire meanwhile.
        let mut admitted = calls(nftables, ADMITTED, priority)?;
        let mut dropped = calls(nftables, ARRIVED, priority)?;
        admitted.extend(calls(nftables, ADMITTED, priority)?);
        self.dropped
            .retain(|(at, call), _| *at != priority || !admitted.contains_key(call));
        dropped.retain(|call, _| !admitted.contains_key(call));
        if dropped.is_empty() || admitted.len() >= CALLS_MAX {
            return Ok(());
        }
        // A call that nobody would answer is no loss.
        let (tcp, udp, services) = (listeners::tcp(), listeners::udp(), ipvs_addresses(own));
        dropped.retain(|call, _| {
            let open = if call.protocol == TCP { &tcp } else { &udp };
            open.iter().any(|listener| answers(listener, call)) || services.contains(&call.node)
        });
        for (call, packets) in dropped {
            let drops = self.dropped.entry((priority, call)).or_default();
            (drops.sightings, drops.idle_rounds) = (drops.sightings.saturating_add(packets), 0);
        }
        Ok(())
    }
}

/// Without a minus sign, so that `nft` can read its own listing.
fn name(stage: &str, priority: i32) -> String {
    format!("{stage}_{priority}").replace('-', "minus")
}

fn set_name(stage: &str, priority: i32, is_ipv6: bool) -> String {
    format!(
        "{}_ipv{}",
        name(stage, priority),
        if is_ipv6 { 6 } else { 4 }
    )
}

fn table(
    priorities: &BTreeSet<i32>,
    subnets: &[IpNet],
    shared: &BTreeSet<IpNet>,
    own: &[(u32, IpNet)],
) -> Table {
    let mut table = Table::empty(id());
    for &priority in priorities {
        for (stage, offset) in [(ARRIVED, -1), (ADMITTED, 1)] {
            let set = |is_ipv6| set_name(stage, priority, is_ipv6);
            table.sets.extend([false, true].map(|is_ipv6| Set {
                name: set(is_ipv6),
                key: Key::Flow {
                    is_ipv6,
                    has_port: true,
                },
                kind: SetKind::Recent,
                elements: Default::default(),
            }));
            let mut rules = vec![Rule::from([
                !Field::ConnectionState.has_any(NEW),
                Step::Accept,
            ])];
            rules.extend(subnets.iter().map(|subnet| {
                record(
                    *subnet,
                    shared.contains(subnet),
                    own,
                    set(subnet.addr().is_ipv6()),
                )
            }));
            table.chains.push(Chain::filter(
                &name(stage, priority),
                Hook::Input,
                priority.saturating_add(offset),
                rules,
            ));
        }
    }
    table
}

fn record(subnet: IpNet, is_shared: bool, own: &[(u32, IpNet)], set: String) -> Rule {
    let is_ipv6 = subnet.addr().is_ipv6();
    let mut steps = vec![Step::family(is_ipv6), Step::source(subnet)];
    // The nodes' own network has other hosts too.
    if is_shared || own.iter().any(|(_, own)| subnet.contains(&own.addr())) {
        steps.push(Field::InputName.is_named(POD_LINKS));
    }
    let key = vec![
        Field::Source { is_ipv6 },
        Field::Destination { is_ipv6 },
        Field::Protocol,
        Field::DestinationPort,
    ];
    // ICMP has its checksum in the port's place, so pings would fill the set.
    steps.extend([
        Step::Between(Field::Protocol, vec![TCP], vec![UDP]),
        Field::DestinationType.is(&LOCAL.to_ne_bytes()),
        Step::Record(key, set),
    ]);
    steps.into()
}

/// Each with its packets.
fn calls(nftables: &mut Nftables, stage: &str, priority: i32) -> io::Result<BTreeMap<Call, u64>> {
    let mut all = BTreeMap::new();
    for is_ipv6 in [false, true] {
        for (key, packets) in
            nftables.counted_elements(&id(), &set_name(stage, priority, is_ipv6))?
        {
            let call = if is_ipv6 {
                decode::<16>(&key)
            } else {
                decode::<4>(&key)
            };
            all.extend(call.map(|call| (call, packets)));
        }
    }
    Ok(all)
}

/// Each field of a key is padded to four bytes.
fn decode<const N: usize>(key: &[u8]) -> Option<Call>
where
    IpAddr: From<[u8; N]>,
{
    let (pod, rest) = key.split_first_chunk::<N>()?;
    let (node, rest) = rest.split_first_chunk::<N>()?;
    Some(Call {
        port: u16::from_be_bytes(*rest.get(4..)?.first_chunk()?),
        protocol: *rest.first()?,
        pod: IpAddr::from(*pod),
        node: IpAddr::from(*node),
    })
}

fn answers(listener: &SocketAddr, call: &Call) -> bool {
    listener.port() == call.port && (listener.ip().is_unspecified() || listener.ip() == call.node)
}

/// Under IPVS, calls to Services pass the input hook too.
fn ipvs_addresses(own: &[(u32, IpNet)]) -> BTreeSet<IpAddr> {
    let link = Kernel::open().and_then(|mut kernel| kernel.link(IPVS_LINK));
    let index = link.ok().flatten().map(|link| link.index);
    let on_it = own.iter().filter(|(link, _)| Some(*link) == index);
    on_it.map(|(_, own)| own.addr()).collect()
}

/// Chains of one priority cannot be told apart, so it names them all.
fn blocked(suspects: &[Suspect], priority: i32, call: &Call, subnet: IpNet) -> Option<Problem> {
    let meant = suspects
        .iter()
        .filter(|one| one.chain.priority == priority && one.sees(subnet));
    if meant.clone().any(|one| one.refused.contains(&subnet)) {
        return None;
    }
    let (places, remedies): (Vec<_>, Vec<_>) =
        meant.map(|one| (one.place(), one.remedy(subnet))).unzip();
    let message = format!(
        "the node's firewall drops incoming connections from pods in {}, for example from {} to {} port {}. Pods call nodes, and so the API \
         server, from their own addresses. Run: {}. If pods must not reach this port, silence this warning with a rule there that drops or \
         rejects it for the source {subnet}",
        places.join(" or "),
        call.pod,
        if call.protocol == TCP { "TCP" } else { "UDP" },
        call.port,
        remedies.join("; "),
    );
    (!places.is_empty()).then(|| Problem::new("Firewall", message))
}
