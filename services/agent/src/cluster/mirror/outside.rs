//! Converts a subnet's masquerading and announcement settings to and from their protobuf form.

use berth_address::parse;
use berth_datapath::{Announce, Outside};
use berth_proto::v1::{self, PodSubnet};
use ipnet::IpNet;

pub fn decode(subnet: &PodSubnet) -> Option<Outside> {
    let outside = subnet.outside.as_ref()?;
    let exempt = outside
        .masquerade_exempt
        .iter()
        .filter_map(|cidr| Some(parse::network(cidr).ok()?.trunc()));
    let routers = outside.routers.iter().flat_map(|text| parse::address(text));
    Some(Outside {
        vswitch: subnet.vswitch.clone(),
        masquerade: outside.masquerade,
        exempt: exempt.collect(),
        announce: match outside.announce() {
            v1::Announce::Link => Announce::Link,
            v1::Announce::Bgp => Announce::Bgp,
            _ => Announce::None,
        },
        interface: Some(outside.interface.clone()).filter(|name| !name.is_empty()),
        routers: routers.collect(),
    })
}

pub fn encode(outside: &Outside) -> v1::Outside {
    let announce = match outside.announce {
        Announce::None => String::new(),
        Announce::Link => v1::Announce::Link.into(),
        Announce::Bgp => v1::Announce::Bgp.into(),
    };
    v1::Outside {
        masquerade: outside.masquerade,
        masquerade_exempt: outside.exempt.iter().map(IpNet::to_string).collect(),
        announce,
        interface: outside.interface.clone().unwrap_or_default(),
        routers: outside.routers.iter().map(ToString::to_string).collect(),
    }
}
