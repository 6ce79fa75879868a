//! Deals with firewall rules of other programs that drop pod traffic. An `accept` in Berth's own
//! nftables table cannot override such rules.
//!
//! In overlay mode, Berth adds rules to the iptables `FORWARD` chain that accept pod traffic, as
//! other network plugins do. Any other firewall is only reported, and only after it has actually
//! dropped packets.

mod drops;
mod forward;
mod suspects;

pub(crate) use drops::id;
pub(crate) use forward::close;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use ipnet::IpNet;

use crate::host::rules::model::Hook;
use crate::host::rules::{Depth, FAMILIES};
use crate::kernel::FAR_AWAY;
use crate::kernel::conntrack::{TCP, UDP};
use crate::kernel::nftables::{Family, ManagedTable};
use crate::model::error::{During, Error};
use crate::{Host, Problem};
use drops::{ConnectionAttempt, Direction, Recorder};
use suspects::Suspect;

/// The pod subnets whose traffic the node's firewall must allow.
#[derive(Debug, Default)]
pub struct Scope {
    pub subnets: Vec<IpNet>,
    /// The subnets that contain other hosts as well as pods.
    pub shared: BTreeSet<IpNet>,
    /// True if Berth may add rules to the iptables `FORWARD` chain.
    pub may_open: bool,
}

/// Checks whether the node's firewalls drop pod traffic.
#[derive(Debug, Default)]
pub struct Firewall {
    recorder: Recorder,
}

/// Deletes the nftables table that Berth uses to detect firewall drops. Berth's iptables rules are
/// removed separately, together with the overlay.
pub fn remove() -> Result<(), Error> {
    ManagedTable::remove([id()])
}

impl Firewall {
    /// Adds iptables rules that accept pod traffic, if that is permitted. Then returns a problem
    /// for each subnet whose packets a firewall still drops. This call blocks.
    pub fn check(
        &mut self,
        host: &Host,
        scope: &Scope,
        is_node: impl Fn(IpAddr) -> bool,
    ) -> Result<Vec<Problem>, Error> {
        const STEP: &str = "read the node's firewall";
        if scope.subnets.is_empty() && !self.recorder.is_in_use() {
            return Ok(Vec::new());
        }
        let mut suspects = Vec::new();
        for family in FAMILIES {
            suspects.extend(find_suspects(host, scope, family).during(STEP)?);
        }
        let mut problems = BTreeMap::new();
        let mut judged = BTreeSet::new();
        for call in self.recorder.dropped(host, scope, &suspects)? {
            let Some(subnet) = scope
                .subnet_of(call.pod())
                .filter(|subnet| !problems.contains_key(subnet))
            else {
                continue;
            };
            let usual =
                generalise_call(&call, scope, &is_node).filter(|usual| judged.insert(*usual));
            if let Some(usual) = usual {
                let culprits =
                    suspects::find_culprits(host, &suspects, &usual, subnet).during(STEP)?;
                problems.extend(
                    blocked_problem(&culprits, &call, subnet, scope)
                        .map(|problem| (subnet, problem)),
                );
            }
        }
        Ok(problems.into_values().collect())
    }
}

impl Scope {
    fn subnet_of(&self, address: IpAddr) -> Option<IpNet> {
        self.subnets
            .iter()
            .copied()
            .find(|subnet| subnet.contains(&address))
    }
}

fn find_suspects(host: &Host, scope: &Scope, family: Family) -> io::Result<Vec<Suspect>> {
    let mut subnets = scope.subnets.clone();
    subnets.retain(|subnet| Family::for_address(subnet.addr()) == family);
    let mut suspects = Vec::new();
    if subnets.is_empty() {
        return Ok(suspects);
    }
    let mut reader = host.rules(family, Depth::Chains)?;
    let mut chains = reader.nftables_chains()?;
    chains.extend(reader.readable_legacy_chains("filter")?);
    chains.retain(|chain| matches!(chain.hook, Hook::Input | Hook::Forward) && !chain.is_nat);
    for chain in chains {
        if scope.may_open && chain.hook == Hook::Forward && suspects::is_iptables(&chain) {
            forward::open(
                host,
                &chain,
                &reader.chain(&chain.table, &chain.name)?,
                &subnets,
            )?;
        }
        suspects.extend(Suspect::from_chain(&mut reader, chain, &subnets)?);
    }
    Ok(suspects)
}

/// Turns a dropped connection into a typical example of its kind, by replacing the details that a
/// specific firewall rule might match:
/// - A pod's address becomes the network address of its subnet.
/// - An outside host's address becomes a fixed remote address.
/// - The protocol and port become TCP and an unassigned port.
///
/// Returns `None` for a connection from an outside host to a pod, because the administrator decides
/// whether to allow those.
fn generalise_call(
    call: &ConnectionAttempt,
    scope: &Scope,
    is_node: impl Fn(IpAddr) -> bool,
) -> Option<ConnectionAttempt> {
    let generalise = |address: IpAddr| match scope.subnet_of(address) {
        _ if is_node(address) => address,
        Some(subnet) => subnet.network(),
        None => FAR_AWAY[usize::from(address.is_ipv6())],
    };
    let is_from_pod = scope
        .subnet_of(call.client)
        .is_some_and(|subnet| !scope.shared.contains(&subnet));
    if call.direction == Direction::ToPod && !is_from_pod && !is_node(call.client) {
        return None;
    }
    Some(ConnectionAttempt {
        client: generalise(call.client),
        server: generalise(call.server),
        protocol: TCP,
        port: suspects::UNASSIGNED_PORT,
        ..*call
    })
}

/// Builds the problem report for a connection that a firewall dropped. Returns `None` if `culprits`
/// is empty.
///
/// If several chains have the same priority, we cannot tell which of them dropped the packet. So
/// the message names them all.
fn blocked_problem(
    culprits: &[&Suspect],
    call: &ConnectionAttempt,
    subnet: IpNet,
    scope: &Scope,
) -> Option<Problem> {
    culprits.first()?;
    let places = Vec::from_iter(culprits.iter().map(|culprit| culprit.place())).join(" or ");
    let remedies = Vec::from_iter(culprits.iter().map(|culprit| culprit.remedy(subnet))).join("; ");
    let ConnectionAttempt {
        client,
        server,
        port,
        ..
    } = call;
    let target = match call.protocol {
        TCP => format!("TCP port {port}"),
        UDP => format!("UDP port {port}"),
        _ => "a ping".to_owned(),
    };
    let what = match call.direction {
        Direction::ToNode => format!(
            "incoming connections from pods in {places}, for example from {client} to {target}. Pods call nodes, and so the API server, \
             from their own addresses"
        ),
        Direction::Answer => format!(
            "forwarded packets in {places}, for example the answer to {client} from {server} ({target})"
        ),
        _ => format!(
            "forwarded packets in {places}, for example from {client} to {server} ({target})"
        ),
    };
    let mut message = format!(
        "the node's firewall drops {what}. Run: {remedies}. If such packets must not pass, silence this warning with a rule there that drops \
         or rejects them for the subnet {subnet}"
    );
    if scope.shared.contains(&subnet) {
        message += ". This subnet may hold other hosts too; to keep them out, name only the pods' addresses in the command";
    }
    Some(Problem::new(Reason::Firewall, message))
}
