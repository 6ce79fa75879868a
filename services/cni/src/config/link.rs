//! The keys of `berth-cni` as the main plugin.

use berth_address::parse;
use berth_proto::v1::LinkOptions;
use ipnet::IpNet;

use super::section::Section;
use super::{Ipam, PLUGIN_TYPE, Route, Server, ipam, spelling};
use crate::error::Error;

const KEYS: [&str; 7] = [
    "ipam",
    "mode",
    "mtu",
    "uplink",
    "node_cidrs",
    "ip_stack",
    "ipMasq",
];
const MODES: [&str; 5] = ["routed", "shared", "ipvlan", "exclusive", "trunk"];
const STACKS: [&str; 3] = ["ipv4", "ipv6", "dual"];
/// What a veth can have.
const MTU: std::ops::RangeInclusive<u64> = 68..=65_535;
const LINK_NAME_BYTES_MAX: usize = 15;

pub fn read(top: &Section<'_>, ipam: &Ipam) -> Result<LinkOptions, Error> {
    spelling::check(top, &KEYS)?;
    check_ipam(top, ipam)?;
    let mtu = top.number("mtu")?.unwrap_or(0);
    if mtu != 0 && !MTU.contains(&mtu) {
        return Err(Error::config(format!(
            "mtu is {mtu}; it must be {} to {}",
            MTU.start(),
            MTU.end()
        )));
    }
    Ok(LinkOptions {
        mode: one_of(top, "mode", &MODES)?,
        mtu: mtu as u32, // checked above
        uplink: ipam::name(top, "uplink", "", LINK_NAME_BYTES_MAX)?,
        node_cidrs: top
            .texts("node_cidrs")?
            .unwrap_or_default()
            .iter()
            .map(|text| cidr(text))
            .collect::<Result<_, _>>()?,
        routes: ipam
            .routes
            .iter()
            .map(Route::to_wire)
            .collect::<Result<_, _>>()?,
        ip_stack: one_of(top, "ip_stack", &STACKS)?,
        masquerade: top.truth("ipMasq")?.unwrap_or(false),
        vlan_only: false,
    })
}

fn check_ipam(top: &Section<'_>, ipam: &Ipam) -> Result<(), Error> {
    if let Some(key) = top
        .keys()
        .find(|key| *key != "type" && ipam::KEYS.contains(key))
    {
        return Err(Error::config(format!(
            "{key} is beside type; move it into ipam"
        )));
    }
    let named = top
        .section("ipam")?
        .map(|ipam| ipam.text("type"))
        .transpose()?;
    if let Some(other) = named.flatten().filter(|named| named != PLUGIN_TYPE) {
        return Err(Error::config(format!(
            "ipam.type is {other:?}, but as the main plugin {PLUGIN_TYPE} assigns the addresses itself; leave it out"
        )));
    }
    match ipam.server {
        Server::Socket(_) => Ok(()),
        Server::Endpoints { .. } => Err(Error::config(
            "ipam.endpoints names the servers, but only the node's agent makes interfaces: run berth-agent, and leave ipam.endpoints out",
        )),
    }
}

fn one_of(top: &Section<'_>, key: &str, known: &[&str]) -> Result<String, Error> {
    let said = top.text(key)?.unwrap_or_default().trim().to_lowercase();
    match said.is_empty() || known.contains(&said.as_str()) {
        true => Ok(said),
        false => Err(Error::config(format!(
            "{key} is {said:?}; it must be one of {}",
            known.join(", ")
        ))),
    }
}

fn cidr(text: &str) -> Result<String, Error> {
    let read = if text.contains('/') {
        parse::network(text)
    } else {
        parse::address(text).map(IpNet::from)
    };
    read.map(|cidr| cidr.to_string())
        .map_err(|error| Error::config(format!("node_cidrs: {error}")))
}
