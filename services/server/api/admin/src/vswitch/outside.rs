//! Decodes a vSwitch's settings for traffic with hosts outside the cluster: masquerading,
//! announcements and routers. The ledger later checks that they are consistent.

use super::super::mask::Mask;
use berth_domain::address::parse;
use berth_domain::id::InterfaceName;
use berth_domain::row::{Announce, Outside};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, optional_name};
use ipnet::IpNet;

const EXEMPT: &str = "outside.masquerade_exempt";
pub(super) const ROUTERS: &str = "outside.routers";

/// The field paths of these settings that an update mask may name.
pub(super) const FIELDS: [&str; 6] = [
    "outside",
    "outside.masquerade",
    EXEMPT,
    "outside.announce",
    "outside.interface",
    ROUTERS,
];

pub(super) fn decode_settings(message: &v1::Outside) -> Decoded<Outside> {
    merged(message, &Outside::default(), |_| true)
}

/// Applies the settings that the update mask names to `old`, and returns the result. Returns `None`
/// if the mask names none of them.
pub(super) fn masked(
    message: Option<&v1::Outside>,
    mask: &Mask,
    old: &Outside,
) -> Decoded<Option<Outside>> {
    let is_named = |field: &str| mask.contains("outside") || mask.contains(field);
    let new = merged(&message.cloned().unwrap_or_default(), old, is_named)?;
    Ok(FIELDS.into_iter().any(is_named).then_some(new))
}

fn merged(
    message: &v1::Outside,
    old: &Outside,
    is_named: impl Fn(&str) -> bool,
) -> Decoded<Outside> {
    let mut new = old.clone();
    if is_named("outside.masquerade") {
        new.masquerade = message.masquerade;
    }
    if is_named(EXEMPT) {
        new.exempt = decode::items(&message.masquerade_exempt)
            .map(|text| destination(EXEMPT, text))
            .collect::<Decoded<_>>()?;
        new.exempt.sort();
        new.exempt.dedup();
    }
    if is_named("outside.announce") {
        new.announce = announce(&message.announce)?;
    }
    if is_named("outside.interface") {
        new.interface = optional_name(
            "outside.interface",
            message.interface.trim(),
            InterfaceName::new,
        )?;
    } else if new.announce != Announce::Link {
        new.interface = None;
    }
    if is_named(ROUTERS) {
        new.routers = decode::items(&message.routers)
            .map(|text| decode::address(ROUTERS, text))
            .collect::<Decoded<_>>()?;
        new.routers.sort();
    } else if !new.is_announced() {
        new.routers.clear();
    }
    Ok(new)
}

/// Parses an announcement mode. Also accepts the names that MetalLB, Cilium and kube-vip use, such
/// as "l2" and "arp".
pub(super) fn announce(text: &str) -> Decoded<Announce> {
    match text
        .trim()
        .replace(['-', '_', ' '], "")
        .to_lowercase()
        .as_str()
    {
        "l2" | "layer2" | "arp" | "nd" | "ndp" => Ok(Announce::Link),
        "off" | "no" | "false" => Ok(Announce::None),
        _ => text.parse(),
    }
}

/// Parses a destination, which is either a CIDR or a single address.
pub(crate) fn destination(field: &'static str, text: &str) -> Decoded<IpNet> {
    let network = match parse::network(text) {
        Err(parse::Error::NoLength(_)) => decode::address(field, text)?.into(),
        network => network.map_err(|error| invalid(field, error))?,
    };
    let whole = network.trunc();
    let host = network.addr();
    if whole == network {
        Ok(network)
    } else {
        Err(invalid(
            field,
            format_args!(
                "{network} has host bits set; write {whole} for the network, or {host} for one host"
            ),
        ))
    }
}
