//! Displays BGP peers, and the nodes' sessions with them.

use berth_proto::v1;

use super::{Item, moment, yes_or_no};
use crate::output::table;

const NO_PEERS: &str = "no BGP peers; add one with `berthctl bgp set NAME --my-asn ASN --peer-asn ASN --peer-address ADDRESS`";

/// Formats the nodes that connect to `peer`. Only the first few are named, because there may be
/// thousands.
fn nodes(peer: &v1::BgpPeer) -> String {
    /// The maximum number of nodes to list by name.
    const NAMED_MAX: usize = 5;
    match peer.nodes.as_ref().map(|nodes| nodes.names.as_slice()) {
        None => "all".into(),
        Some([]) => "none".into(),
        Some(names) if names.len() <= NAMED_MAX => names.join(","),
        Some(names) => format!(
            "{} and {} more",
            names[..NAMED_MAX].join(","),
            names.len() - NAMED_MAX
        ),
    }
}

fn vswitches(peer: &v1::BgpPeer) -> String {
    if peer.vswitches.is_empty() {
        "all".into()
    } else {
        peer.vswitches.join(",")
    }
}

impl Item for v1::BgpPeer {
    const HEADER: &'static [&'static str] = &[
        "NAME",
        "PEER ADDRESS",
        "PEER ASN",
        "MY ASN",
        "PASSWORD",
        "COMMUNITIES",
        "NODES",
    ];
    const NONE: &'static str = NO_PEERS;

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.name.clone(),
            self.peer_address.clone(),
            self.peer_asn.to_string(),
            self.my_asn.to_string(),
            yes_or_no(self.has_password),
            self.communities.join(","),
            nodes(self),
        ]]
    }

    fn in_full(&self) -> String {
        let keepalive = match self.keepalive_time_s {
            0 => "a third of the hold time".into(),
            seconds => format!("{seconds}s"),
        };
        let local_pref = self.local_pref.map(|number| number.to_string());
        table::fields(&[
            ("name", self.name.clone()),
            ("peer address", self.peer_address.clone()),
            ("peer port", self.peer_port.to_string()),
            ("peer ASN", self.peer_asn.to_string()),
            ("my ASN", self.my_asn.to_string()),
            ("nodes", nodes(self)),
            ("vSwitches", vswitches(self)),
            ("source address", self.source_address.clone()),
            ("router ID", self.router_id.clone()),
            ("hold time", format!("{}s", self.hold_time_s)),
            ("keepalive time", keepalive),
            ("password", yes_or_no(self.has_password)),
            ("eBGP multihop", yes_or_no(self.ebgp_multi_hop)),
            (
                "graceful restart",
                yes_or_no(self.graceful_restart.unwrap_or(true)),
            ),
            ("communities", self.communities.join(", ")),
            ("local preference", local_pref.unwrap_or_default()),
        ])
    }
}

impl Item for v1::BgpSession {
    const HEADER: &'static [&'static str] = &[
        "NODE",
        "PEER",
        "STATE",
        "SINCE",
        "ROUTES",
        "GRACEFUL RESTART",
        "ERROR",
    ];
    const NONE: &'static str = NO_PEERS;

    fn rows(&self) -> Vec<Vec<String>> {
        // The route count and graceful restart are only known for an established session. Leave
        // both columns empty in any other state.
        let [routes, graceful_restart] = match self.state() {
            v1::BgpState::Established => {
                [self.routes.to_string(), yes_or_no(self.graceful_restart)]
            }
            _ => Default::default(),
        };
        vec![vec![
            self.node.clone(),
            self.peer.clone(),
            self.state.clone(),
            moment(self.since_wall_ms),
            routes,
            graceful_restart,
            self.error.clone(),
        ]]
    }
}
