//! Parses the configuration keys that apply when `berth-cni` is the main plugin and creates the
//! pod's interface.

use berth_address::parse;
use berth_proto::v1::{IpStack, LinkMode, LinkOptions, PortMapping, PortProtocol};
use ipnet::IpNet;
use serde_json::Value;

use super::section::Section;
use super::{Ipam, PLUGIN_TYPE, Route, Server, ipam, spelling};
use crate::error::Error;

const KEYS: [&str; 8] = [
    "beside",
    "ipam",
    "mode",
    "mtu",
    "uplink",
    "node_cidrs",
    "ip_stack",
    "ipMasq",
];
const MODES: [&str; 6] = [
    LinkMode::Routed.as_str(),
    LinkMode::Shared.as_str(),
    LinkMode::Ipvlan.as_str(),
    LinkMode::Exclusive.as_str(),
    LinkMode::Trunk.as_str(),
    LinkMode::Overlay.as_str(),
];
const PROTOCOLS: [&str; 3] = [
    PortProtocol::Tcp.as_str(),
    PortProtocol::Udp.as_str(),
    PortProtocol::Sctp.as_str(),
];
const STACKS: [&str; 3] = [
    IpStack::Ipv4.as_str(),
    IpStack::Ipv6.as_str(),
    IpStack::Dual.as_str(),
];
/// The range of MTUs that a veth device supports.
const MTU: std::ops::RangeInclusive<u64> = 68..=65_535;
/// The maximum length of a network interface's name on Linux.
const LINK_NAME_BYTES_MAX: usize = 15;

pub fn read(top: &Section<'_>, ipam: &Ipam) -> Result<LinkOptions, Error> {
    spelling::check(top, &KEYS)?;
    check_ipam(top, ipam)?;
    let mtu = top.number("mtu")?.unwrap_or(0);
    if mtu != 0 && !MTU.contains(&mtu) {
        return Err(Error::config(format!(
            "mtu is {mtu}; it must be between {} and {}",
            MTU.start(),
            MTU.end()
        )));
    }
    Ok(LinkOptions {
        mode: one_of(top, "mode", &MODES)?,
        // The range check above ensures that the MTU fits in a `u32`.
        mtu: mtu as u32,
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
        masquerade: top.boolean("ipMasq")?.unwrap_or(false),
        vlan_only: false,
        port_mappings: port_mappings(top)?,
    })
}

/// Parses the pod's host ports from `runtimeConfig.portMappings`. Runtimes pass them to plugins
/// that declare the capability `portMappings`.
fn port_mappings(top: &Section<'_>) -> Result<Vec<PortMapping>, Error> {
    let runtime = top.section("runtimeConfig")?;
    let Some(listed) = runtime
        .as_ref()
        .and_then(|runtime| runtime.value("portMappings"))
    else {
        return Ok(Vec::new());
    };
    let read = listed
        .as_array()
        .and_then(|all| all.iter().map(port_mapping).collect());
    read.ok_or_else(|| {
        Error::config(format!(
            "runtimeConfig.portMappings is {listed}; it must be a list whose entries have a hostPort and a containerPort from 1 to 65535, and may have a hostIP and a protocol ({})",
            PROTOCOLS.join(", ")
        ))
    })
}

fn port_mapping(entry: &Value) -> Option<PortMapping> {
    // Match keys case-insensitively, as plugins written in Go do. containerd writes "HostPort", and
    // CRI-O writes "hostPort".
    let value = |key: &str| {
        let mut all = entry.as_object()?.iter();
        all.find_map(|(name, value)| {
            (name.eq_ignore_ascii_case(key) && !value.is_null()).then_some(value)
        })
    };
    let text = |key| value(key).map_or(Some(""), Value::as_str).map(str::trim);
    let port = |key| {
        u16::try_from(value(key)?.as_u64()?)
            .ok()
            .filter(|port| *port != 0)
    };
    let protocol = match text("protocol")? {
        "" => PROTOCOLS[0],
        named => PROTOCOLS
            .into_iter()
            .find(|known| known.eq_ignore_ascii_case(named))?,
    };
    Some(PortMapping {
        protocol: protocol.to_owned(),
        host_address: match text("hostIP")? {
            "" => String::new(),
            address => parse::address(address).ok()?.to_string(),
        },
        host_port: port("hostPort")?.into(),
        container_port: port("containerPort")?.into(),
    })
}

fn check_ipam(top: &Section<'_>, ipam: &Ipam) -> Result<(), Error> {
    if let Some(key) = top
        .keys()
        .find(|key| *key != "type" && ipam::KEYS.contains(key))
    {
        return Err(Error::config(format!(
            "{key} is at the top level of the plugin's configuration; move it into ipam"
        )));
    }
    let named = top
        .section("ipam")?
        .map(|ipam| ipam.text("type"))
        .transpose()?;
    if let Some(other) = named.flatten().filter(|named| named != PLUGIN_TYPE) {
        return Err(Error::config(format!(
            "ipam.type is {other:?}, but {PLUGIN_TYPE} assigns the addresses itself when it is the main plugin; remove ipam.type"
        )));
    }
    match ipam.server {
        Server::Socket(_) => Ok(()),
        Server::Endpoints { .. } => Err(Error::config(
            "ipam.endpoints lists servers, but as the main plugin berth-cni needs berth-agent to create interfaces; run berth-agent on this \
             node, and remove ipam.endpoints",
        )),
    }
}

fn one_of(top: &Section<'_>, key: &str, known: &[&str]) -> Result<String, Error> {
    let value = top.text(key)?.unwrap_or_default().trim().to_lowercase();
    if value.is_empty() || known.contains(&value.as_str()) {
        Ok(value)
    } else {
        Err(Error::config(format!(
            "{key} is {value:?}; it must be one of {}",
            known.join(", ")
        )))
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
