//! Finds the netfilter chains of other programs that can drop pod packets. It also works out which
//! chain caused a drop, and suggests a command that allows the traffic.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;

use super::drops::{ConnectionAttempt, Direction};
use crate::Host;
use crate::host::networks::LinkKind;
use crate::host::rules::evaluate::{Packets, Seen, findings};
use crate::host::rules::model::{
    BaseChain, ESTABLISHED, Effect, Field, Hook, NEW, Rule, Step, Table, UNICAST, Verdict,
};
use crate::host::rules::values::Values;
use crate::host::rules::{Depth, RuleReader};
use crate::kernel::nftables::Family;
use crate::kernel::{DEVICE, FAR_AWAY};
use crate::model::attachment::MAIN_PREFIX;

/// Name prefixes of chains that are not treated as firewalls. Kubernetes and policy engines drop
/// packets in these chains on purpose.
const NO_FIREWALLS: [&str; 2] = ["KUBE-", "cali-"];
/// A port that IANA has not assigned, so no firewall rule is expected to match it specifically.
pub const UNASSIGNED_PORT: u16 = 4;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
const REFUSAL: Step = Step::Verdict(Verdict::Drop);

/// A netfilter base chain of another program that can drop pod packets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspect {
    pub chain: BaseChain,
    /// The pod subnets that have the same IP family as the chain.
    subnets: Vec<IpNet>,
    /// The pod subnets that appear explicitly in a rule that drops or rejects packets. Such a rule
    /// shows that the administrator has decided what these pods may do, so their dropped packets
    /// are not reported.
    explicitly_refused: Vec<IpNet>,
    /// The pod subnets that appear as the source in any rule. Such a rule shows that the
    /// administrator has decided which outside hosts these pods may connect to.
    named_as_source: Vec<IpNet>,
    is_ufw: bool,
    /// The number of rules that are reachable from the chain. A change in this number shows that
    /// the firewall has changed.
    rule_count: usize,
}

impl Suspect {
    /// Reads a base chain and all chains reachable from it. Returns `None` if none of them can drop
    /// or reject a packet.
    pub fn from_chain(
        reader: &mut RuleReader,
        chain: BaseChain,
        subnets: &[IpNet],
    ) -> io::Result<Option<Self>> {
        if chain.table.id().name == "kube-proxy" {
            return Ok(None);
        }
        let mut due = vec![chain.name.clone()];
        let mut seen = BTreeSet::new();
        let mut rules = Vec::new();
        while let Some(name) = due.pop() {
            if is_firewall(&name) && seen.insert(name.clone()) {
                let listed = reader.chain(&chain.table, &name)?.rules;
                due.extend(
                    listed
                        .iter()
                        .flatten()
                        .filter_map(Step::next_chain)
                        .map(str::to_owned),
                );
                rules.extend_from_slice(&listed);
            }
        }
        let refusals = Vec::from_iter(rules.iter().filter(|rule| rule.contains(&REFUSAL)));
        let is_refused = |subnet: &IpNet| {
            let sides = [Field::Source, Field::Destination];
            refusals
                .iter()
                .any(|rule| sides.iter().any(|side| names_subnet(rule, *side, *subnet)))
        };
        let is_named = |subnet: &IpNet| {
            rules
                .iter()
                .any(|rule| names_subnet(rule, Field::Source, *subnet))
        };
        Ok(
            (chain.has_drop_policy || !refusals.is_empty()).then(|| Self {
                chain,
                subnets: subnets.to_vec(),
                explicitly_refused: subnets.iter().copied().filter(is_refused).collect(),
                named_as_source: subnets.iter().copied().filter(is_named).collect(),
                is_ufw: seen.iter().any(|name| name.starts_with("ufw")),
                rule_count: rules.len(),
            }),
        )
    }

    pub fn place(&self) -> String {
        let BaseChain { table, name, .. } = &self.chain;
        match table {
            Table::Legacy(id) => format!("chain {name} of {}tables-legacy", id.family.name()),
            Table::Nftables(_) => format!("chain {name} of {table}"),
        }
    }

    /// Returns the shell command that makes this firewall accept the subnet's traffic.
    pub fn remedy(&self, subnet: IpNet) -> String {
        let BaseChain { table, name, .. } = &self.chain;
        let id = table.id();
        let ip = Family::for_address(subnet.addr()).name();
        let variant = if matches!(table, Table::Legacy(_)) {
            "-legacy"
        } else {
            ""
        };
        let iptables = |side| format!("{ip}tables{variant} -I {name} {side} {subnet} -j ACCEPT");
        let nft = |side| format!("insert rule {id} {name} {ip} {side} {subnet} accept");
        match self.chain.hook {
            _ if id.name == "firewalld" => firewalld_remedy(subnet),
            Hook::Input if self.is_ufw => format!("ufw prepend allow from {subnet}"),
            Hook::Input if is_iptables(&self.chain) => iptables("-s"),
            Hook::Input => format!("nft {}", nft("saddr")),
            _ if self.is_ufw => format!(
                "ufw route prepend allow from {subnet}; ufw route prepend allow to {subnet}"
            ),
            _ if is_iptables(&self.chain) => format!("{}; {}", iptables("-s"), iptables("-d")),
            _ => format!("nft '{}; {}'", nft("saddr"), nft("daddr")),
        }
    }
}

/// Returns the firewall chains that are responsible for dropping a connection. The result is empty
/// if the drop looks intentional.
///
/// `usual` is the dropped connection with its addresses and port replaced by placeholders, so that
/// no rule for a specific host or port matches it.
pub fn find_culprits<'a>(
    host: &Host,
    suspects: &'a [Suspect],
    usual: &ConnectionAttempt,
    subnet: IpNet,
) -> io::Result<Vec<&'a Suspect>> {
    let mut culprits = Vec::from_iter(suspects.iter().filter(|suspect| {
        suspect.chain.hook == usual.direction.hook()
            && suspect.chain.priority == usual.priority
            && suspect.subnets.contains(&subnet)
    }));
    let is_to_outside = usual.direction == Direction::FromPod && FAR_AWAY.contains(&usual.server);
    let is_intentional = |suspect: &&Suspect| {
        suspect.explicitly_refused.contains(&subnet)
            || is_to_outside && suspect.named_as_source.contains(&subnet)
    };
    if culprits.iter().any(is_intentional) {
        return Ok(Vec::new());
    }
    if usual.direction == Direction::ToNode {
        return Ok(culprits);
    }
    // For a forwarded packet, evaluate each chain's rules to see whether the chain would also drop
    // `usual`. Policy engines drop packets at the same hook on purpose, and so do rules for single
    // pods or ports. They must not be blamed.
    let packets = packets(host, usual)?;
    let mut reader = host.rules(Family::for_address(subnet.addr()), Depth::Sets)?;
    reader.readable_legacy_chains("filter")?;
    let mut rules = |table: &Table, name: &str| {
        if !is_firewall(name) {
            return Ok([].into());
        }
        let listed = reader.chain(table, name)?.rules;
        let is_doubtful = |rule: &&Rule| {
            let mut conditions = rule.iter().take_while(|step| **step != REFUSAL);
            rule.contains(&REFUSAL)
                && conditions.any(|step| matches!(step, Step::PerFlow | Step::PerPacket))
        };
        Ok(listed
            .iter()
            .filter(|rule| !is_doubtful(rule))
            .cloned()
            .collect())
    };
    let mut confirmed = Vec::new();
    for suspect in culprits.drain(..) {
        let found = findings(&suspect.chain, packets.clone(), &mut rules)?;
        confirmed.extend(
            found
                .iter()
                .any(|finding| finding.effect == Effect::Drop)
                .then_some(suspect),
        );
    }
    Ok(confirmed)
}

/// Describes the connection's first packet, or its first reply, for rule evaluation. The packet may
/// enter and leave through any interface that carries pod traffic.
fn packets(host: &Host, call: &ConnectionAttempt) -> io::Result<Packets> {
    let networks = host.networks()?;
    let cards = networks
        .all
        .iter()
        .filter(|network| network.kind != LinkKind::Private);
    let own = [format!("{MAIN_PREFIX}+"), DEVICE.to_owned()];
    let links = Values::of_links(cards.map(|network| &network.link).chain(&own));
    let single = |address: IpAddr| Values::of_networks([address.into()]);
    let all = Packets::all(Seen::None)
        .with(Field::SourceType, Values::of([UNICAST]))
        .with(Field::DestinationType, Values::of([UNICAST]))
        .with(Field::InLink, links.clone())
        .with(Field::OutLink, links)
        .with(Field::Protocol, Values::of([call.protocol]))
        .with(Field::SourcePort, Values::of([call.port]))
        .with(Field::DestinationPort, Values::of([call.port]));
    Ok(if call.direction == Direction::Answer {
        all.with(Field::Source, single(call.server))
            .with(Field::Destination, single(call.client))
            .with(Field::TcpFlags, Values::of([SYN | ACK]))
            .with(Field::State, Values::of([ESTABLISHED]))
    } else {
        all.with(Field::Source, single(call.client))
            .with(Field::Destination, single(call.server))
            .with(Field::TcpFlags, Values::of([SYN]))
            .with(Field::State, Values::of([NEW]))
    })
}

/// Returns the `firewall-cmd` commands that allow a subnet's traffic.
///
/// Adding the subnet to the `trusted` zone allows packets from the pods. Packets to the pods also
/// need a firewalld policy. Nodes connect to pods from their own addresses, and only a policy
/// accepts such connections in every network mode.
fn firewalld_remedy(subnet: IpNet) -> String {
    let family = if subnet.addr().is_ipv6() {
        "ipv6"
    } else {
        "ipv4"
    };
    let changes = [
        &format!("--zone=trusted --add-source={subnet}"),
        "--new-policy=berth",
        "--policy=berth --add-ingress-zone=ANY",
        "--policy=berth --add-egress-zone=ANY",
        &format!(
            "--policy=berth --add-rich-rule='rule family={family} destination address={subnet} accept'"
        ),
    ];
    let commands = changes.map(|change| format!("firewall-cmd --permanent {change}; "));
    commands.concat() + "firewall-cmd --reload"
}

/// Returns true if `chain` is the `INPUT` or `FORWARD` chain in the `filter` table of iptables-nft
/// or iptables-legacy.
pub fn is_iptables(chain: &BaseChain) -> bool {
    let id = chain.table.id();
    id.family != Family::Inet
        && id.name == "filter"
        && ["INPUT", "FORWARD"].contains(&chain.name.as_str())
}

fn names_subnet(rule: &Rule, side: Field, subnet: IpNet) -> bool {
    rule.contains(&Step::Is(side, Values::of_networks([subnet])))
}

fn is_firewall(chain: &str) -> bool {
    !NO_FIREWALLS.iter().any(|prefix| chain.starts_with(prefix))
}
