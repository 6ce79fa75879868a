//! Sets and deletes BGP peers.

use super::{Context, Decided, Decision, invalid, outside};
use crate::command::{DeleteBgpPeer, SetBgpPeer};
use crate::id::{BgpPeerName, NodeName, Revision};
use crate::outcome::{Outcome, Refusal};
use crate::row::{BgpPeer, Change};
use crate::stored;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// The reserved AS number that replaces a four-byte AS number where only two bytes fit (RFC 6793).
const AS_TRANS: u32 = 23_456;
/// The shortest non-zero hold time that BGP allows (RFC 4271).
const HOLD_TIME_MIN_S: u16 = 3;
/// The maximum number of communities for one peer. They must leave room for routes in a BGP UPDATE
/// message of 4,096 bytes.
const COMMUNITIES_MAX: usize = 64;
/// The maximum encoded size of one BGP peer, so that its row fits into one chunk of a snapshot.
const ROW_BYTES_MAX: usize = 48 * 1024;
/// The maximum encoded size of all BGP peers together, because the nodes receive them in one
/// message.
const ALL_BYTES_MAX: usize = 512 * 1024;

pub(super) fn set(context: &Context, command: &SetBgpPeer) -> Decided {
    let before = context.ledger.bgp_peer(&command.peer.name);
    let mut row = normalized(&command.peer);
    if command.keep_password && row.password.is_none() {
        row.password = before.and_then(|known| known.password.clone());
    }
    row.password_since = match before {
        _ if row.password.is_none() => Revision(0),
        Some(known) if known.password == row.password => known.password_since,
        _ => context.revision,
    };
    if before.is_some_and(|known| **known == row) {
        return Ok(Decision::nothing(Outcome::Done));
    }
    check_as(&row)?;
    check_addresses(&row)?;
    check_timers(&row)?;
    check_size(context, &row)?;
    check_conflicts(context, &row)?;
    Ok(peer_change_decision(&command.peer.name, before, Some(row)))
}

pub(super) fn delete(context: &Context, command: &DeleteBgpPeer) -> Decided {
    match context.ledger.bgp_peer(&command.name) {
        None => Err(Refusal::NotFound {
            what: "BGP peer",
            name: command.name.to_string(),
        }),
        before => Ok(peer_change_decision(&command.name, before, None)),
    }
}

fn peer_change_decision(
    name: &BgpPeerName,
    before: Option<&Arc<BgpPeer>>,
    after: Option<BgpPeer>,
) -> Decision {
    Decision {
        changes: vec![Change::BgpPeer {
            name: name.clone(),
            before: before.cloned(),
            after: after.map(Arc::new),
        }],
        outcome: Outcome::Done,
    }
}

fn normalized(peer: &BgpPeer) -> BgpPeer {
    let mut row = peer.clone();
    if row.peer_port == 0 {
        row.peer_port = BgpPeer::DEFAULT_PORT;
    }
    if row.hold_time_s == 0 {
        row.hold_time_s = BgpPeer::DEFAULT_HOLD_TIME_S;
    }
    row.peer_address = row.peer_address.to_canonical();
    row.source_address = row.source_address.map(|address| address.to_canonical());
    row.communities.sort();
    row.communities.dedup();
    row.vswitches.sort();
    row.vswitches.dedup();
    if let Some(nodes) = &mut row.nodes {
        nodes.names = nodes.names.iter().map(NodeName::to_lowercase).collect();
        nodes.names.sort();
        nodes.names.dedup();
    }
    row
}

fn check_as(row: &BgpPeer) -> Result<(), Refusal> {
    for (field, asn) in [("my_asn", row.my_asn), ("peer_asn", row.peer_asn)] {
        if [0, AS_TRANS, u32::MAX].contains(&asn) {
            let reason = format!(
                "AS {asn} is reserved; use the number from the router's configuration (private ones are 64512 to 65534)"
            );
            return Err(invalid(field, reason));
        }
    }
    let is_internal = row.is_internal();
    if !is_internal && row.local_pref.is_some() {
        Err(invalid(
            "local_pref",
            "is only for iBGP, but the two AS numbers differ; leave it out, and set the preference on the router",
        ))
    } else if is_internal && row.ebgp_multi_hop {
        Err(invalid(
            "ebgp_multi_hop",
            "is only for eBGP, but the two AS numbers are equal; leave it out, iBGP crosses routers anyway",
        ))
    } else {
        Ok(())
    }
}

fn check_addresses(row: &BgpPeer) -> Result<(), Refusal> {
    let peer = row.peer_address;
    check_unicast("peer_address", peer)?;
    if let Some(source) = row.source_address {
        check_unicast("source_address", source)?;
        if source.is_ipv4() != peer.is_ipv4() {
            let reason = format!(
                "{source} is not of the same IP family as the peer's address {peer}; change it, or leave it out"
            );
            return Err(invalid("source_address", reason));
        }
    }
    match row
        .router_id
        .filter(|id| id.is_ipv6() || id.is_unspecified())
    {
        Some(id) => Err(invalid(
            "router_id",
            format!(
                "{id} cannot be a router id; use an IPv4 address other than 0.0.0.0, or leave it out"
            ),
        )),
        None => Ok(()),
    }
}

fn check_unicast(field: &'static str, address: IpAddr) -> Result<(), Refusal> {
    if address.is_unspecified() || address.is_multicast() || address == Ipv4Addr::BROADCAST {
        return Err(invalid(
            field,
            format!("{address} is not a unicast address; use the address of one host"),
        ));
    }
    if matches!(address, IpAddr::V6(address) if address.is_unicast_link_local()) {
        return Err(invalid(
            field,
            format!(
                "{address} is link-local, which is not supported; use a global or unique local address"
            ),
        ));
    }
    Ok(())
}

fn check_timers(row: &BgpPeer) -> Result<(), Refusal> {
    let hold_s = row.hold_time_s;
    let keepalive_s = row.keepalive_time_s;
    if hold_s < HOLD_TIME_MIN_S {
        return Err(invalid(
            "hold_time_s",
            format!("{hold_s} s is too short for BGP; use at least {HOLD_TIME_MIN_S} s"),
        ));
    }
    if keepalive_s >= hold_s {
        let reason = format!(
            "{keepalive_s} s must be shorter than the hold time of {hold_s} s; leave it out to get a third of that"
        );
        return Err(invalid("keepalive_time_s", reason));
    }
    Ok(())
}

fn check_size(context: &Context, row: &BgpPeer) -> Result<(), Refusal> {
    if row.communities.len() > COMMUNITIES_MAX {
        return Err(invalid(
            "communities",
            format!("a peer can have at most {COMMUNITIES_MAX}; remove some"),
        ));
    }
    let bytes = |row: &BgpPeer| stored::to_bytes(row).len();
    if bytes(row) > ROW_BYTES_MAX {
        let reason = format!(
            "the names exceed {} KiB; select all nodes, or divide them among several peers",
            ROW_BYTES_MAX / 1024
        );
        return Err(invalid("nodes", reason));
    }
    let others = context
        .ledger
        .bgp_peers()
        .filter(|other| other.name != row.name);
    if others.map(|other| bytes(other)).sum::<usize>() + bytes(row) > ALL_BYTES_MAX {
        let reason = format!(
            "all BGP peers together would exceed {} KiB; delete some, or name fewer nodes",
            ALL_BYTES_MAX / 1024
        );
        return Err(invalid("peer", reason));
    }
    Ok(())
}

fn check_conflicts(context: &Context, row: &BgpPeer) -> Result<(), Refusal> {
    let ledger = context.ledger;
    let address = row.peer_address;
    let reason = if let Some(other) = ledger.bgp_peers().find(|other| row.conflicts_with(other)) {
        format!(
            "BGP peer {} already connects some of these nodes to {address} port {}, and a router takes one session from each node; \
             change that peer, or select other nodes",
            other.name, row.peer_port
        )
    } else if let Some(vswitch) = ledger
        .vswitch_containing(address)
        .filter(|vswitch| outside::may_announce(vswitch, address))
    {
        format!(
            "{address} is in the announced vSwitch {}, which could give it to a pod; exclude it there first",
            vswitch.name
        )
    } else {
        return Ok(());
    };
    Err(invalid("peer_address", reason))
}

#[cfg(test)]
mod tests;
