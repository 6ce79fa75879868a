//! Converts the BGP peers of Berth's API into the BGP speaker's configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::str::FromStr;

use berth_bgp::{Attributes, Community, Password, Peer};
use berth_conventions::reason::Reason;
use berth_datapath::{Announce, Outside, Problem};
use berth_proto::v1::BgpPeer;
use ipnet::IpNet;

/// The default TCP port of a BGP peer, as documented in network.proto.
const PORT: u16 = 179;
/// The BGP hold time in seconds for a peer that does not configure one.
const HOLD_TIME_S: u16 = 90;
/// The BGP LOCAL_PREF for a peer that does not configure one.
const LOCAL_PREF: u32 = 100;

pub fn selects(peer: &BgpPeer, node: &str) -> bool {
    peer.nodes
        .as_ref()
        .is_none_or(|nodes| nodes.names.iter().any(|name| name == node))
}

/// Converts a peer into the BGP speaker's settings and route attributes. The servers have validated
/// the peer, so this returns `None` only if newer servers send a value that this agent cannot
/// parse.
pub fn read(peer: &BgpPeer, subnets: &BTreeMap<IpNet, Outside>) -> Option<(Peer, Attributes)> {
    let settings = Peer {
        address: SocketAddr::new(
            peer.peer_address.parse().ok()?,
            number(peer.peer_port)?.unwrap_or(PORT),
        ),
        source: optional(&peer.source_address).ok()?,
        my_asn: peer.my_asn,
        peer_asn: peer.peer_asn,
        router_id: optional(&peer.router_id).ok()?,
        hold_time_s: number(peer.hold_time_s)?.unwrap_or(HOLD_TIME_S),
        keepalive_time_s: number(peer.keepalive_time_s)?,
        password: optional(&peer.password).ok()?.map(Password),
        is_multihop: peer.ebgp_multi_hop,
        graceful_restart: peer.graceful_restart.unwrap_or(true),
    };
    let communities = peer.communities.iter().map(|text| Community::parse(text));
    let carried = subnets.iter().filter(|(_, outside)| carries(peer, outside));
    let attributes = Attributes {
        subnets: carried.map(|(subnet, _)| *subnet).collect(),
        communities: communities.collect::<Option<_>>()?,
        local_pref: peer.local_pref.unwrap_or(LOCAL_PREF),
    };
    Some((settings, attributes))
}

fn carries(peer: &BgpPeer, outside: &Outside) -> bool {
    outside.announce == Announce::Bgp
        && (peer.vswitches.is_empty() || peer.vswitches.contains(&outside.vswitch))
}

pub fn unreadable(BgpPeer { name, .. }: &BgpPeer) -> Problem {
    let message = format!(
        "this agent cannot read the settings of the BGP peer {name}; upgrade it to the servers' version"
    );
    Problem::new(Reason::BgpPeer, message)
}

/// Converts an optional 16-bit setting. Returns `Some(None)` for 0, which means unset, and `None`
/// if the value is too large.
fn number(value: u32) -> Option<Option<u16>> {
    Some(Some(u16::try_from(value).ok()?).filter(|value| *value != 0))
}

fn optional<T: FromStr>(text: &str) -> Result<Option<T>, T::Err> {
    (!text.is_empty()).then(|| text.parse()).transpose()
}
