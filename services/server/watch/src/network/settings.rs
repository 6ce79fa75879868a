//! Converts BGP peers, and a vSwitch's settings for traffic with outside hosts, to API messages.

use berth_domain::row::{BgpPeer, Outside, Password};
use berth_proto::v1;

/// Converts a vSwitch's masquerading and announcement settings to an API message. Returns `None` if
/// none of them is set.
pub fn outside(row: &Outside) -> Option<v1::Outside> {
    row.is_set().then(|| v1::Outside {
        masquerade: row.masquerade,
        masquerade_exempt: texts(&row.exempt),
        announce: row.announce.name().to_owned(),
        interface: text(row.interface.as_ref()),
        routers: texts(&row.routers),
    })
}

/// Converts a BGP peer to an API message, leaving out its password.
pub fn bgp_peer(row: &BgpPeer) -> v1::BgpPeer {
    v1::BgpPeer {
        name: row.name.to_string(),
        my_asn: row.my_asn,
        peer_asn: row.peer_asn,
        peer_address: row.peer_address.to_string(),
        peer_port: row.peer_port.into(),
        source_address: text(row.source_address),
        hold_time_s: row.hold_time_s.into(),
        keepalive_time_s: row.keepalive_time_s.into(),
        password: String::new(),
        has_password: row.has_password(),
        ebgp_multi_hop: row.ebgp_multi_hop,
        nodes: row.nodes.as_ref().map(|nodes| v1::NodeNames {
            names: texts(&nodes.names),
        }),
        communities: texts(&row.communities),
        local_pref: row.local_pref,
        router_id: text(row.router_id),
        graceful_restart: Some(row.graceful_restart),
        vswitches: texts(&row.vswitches),
    }
}

pub(super) fn bgp_peer_with_password(row: &BgpPeer) -> v1::BgpPeer {
    v1::BgpPeer {
        password: text(row.password.as_ref().map(Password::expose)),
        ..bgp_peer(row)
    }
}

fn text(value: Option<impl ToString>) -> String {
    value.as_ref().map(ToString::to_string).unwrap_or_default()
}

fn texts(values: &[impl ToString]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}
