//! Parses a network's subnets and their usable address ranges, in the syntax of Whereabouts and
//! `host-local`.

use std::net::IpAddr;

use berth_address::{AddressRange, merge, parse, without};
use berth_proto::v1::DefinedSubnet;
use ipnet::IpNet;
use serde_json::Value;

use crate::config::section::Section;
use crate::error::Error;

/// The keys that describe one address range. They can appear directly in `ipam`, or in an entry of
/// `ipRanges` or `ranges`.
pub const KEYS: [&str; 8] = [
    "range",
    "subnet",
    "range_start",
    "rangeStart",
    "range_end",
    "rangeEnd",
    "exclude",
    "gateway",
];
/// The maximum number of address ranges in one subnet. It is limited because the ranges are sent
/// with every ADD.
const RANGES_MAX: usize = 256;

struct Subnet {
    /// The path of the configuration key that defines this subnet, for error messages.
    key: String,
    cidr: IpNet,
    gateway: Option<IpAddr>,
    ranges: Vec<AddressRange>,
    /// Whether the servers may create the subnet automatically. False if the subnet is defined with
    /// the Whereabouts key `range`. Pods started under Whereabouts may already use addresses in
    /// that range, and those must be imported first.
    may_create: bool,
}

/// Returns the subnets that `ipam` defines, IPv4 first. Fails if there is more than one subnet per
/// IP family.
pub fn read(ipam: &Section<'_>) -> Result<Vec<DefinedSubnet>, Error> {
    let mut subnets = Vec::from_iter(parse_subnet(ipam)?);
    let is_named_above = !subnets.is_empty();
    for (path, entry) in items(&ipam.path_of("ipRanges"), ipam.value("ipRanges"))? {
        subnets.push(parse_list_entry(&path, entry)?);
    }
    for (path, set) in items(&ipam.path_of("ranges"), ipam.value("ranges"))? {
        subnets.extend(range_set(&path, set)?);
    }
    if !is_named_above {
        apply_shared_keys(ipam, &mut subnets)?;
    }
    subnets.sort_by_key(|subnet| subnet.cidr.addr().is_ipv6());
    let is_alike =
        |pair: &&[Subnet]| pair[0].cidr.addr().is_ipv4() == pair[1].cidr.addr().is_ipv4();
    match subnets.windows(2).find(is_alike) {
        None => subnets.into_iter().map(Subnet::into_wire).collect(),
        Some(pair) => Err(Error::config(format!(
            "{} and {} are of the same IP family, but Berth assigns an interface only one address per family; remove one, or attach the pod \
             to two networks",
            pair[0].key, pair[1].key
        ))),
    }
}

/// Returns the entries of a JSON list, each with its key path for error messages.
fn items<'a>(path: &str, list: Option<&'a Value>) -> Result<Vec<(String, &'a Value)>, Error> {
    match list {
        None => Ok(Vec::new()),
        Some(Value::Array(items)) => {
            let with_path = |(at, item)| (format!("{path}[{at}]"), item);
            Ok(items.iter().enumerate().map(with_path).collect())
        }
        Some(_) => Err(Error::config(format!("{path} must be a list"))),
    }
}

/// Merges a `host-local` range set (one entry of `ranges`) into a single subnet. `host-local`
/// treats a set as one pool, and gives the pod one address from it. Fails if the ranges have
/// different subnets or gateways.
fn range_set(path: &str, set: &Value) -> Result<Option<Subnet>, Error> {
    let mut whole: Option<Subnet> = None;
    for (path, entry) in items(path, Some(set))? {
        let next = parse_list_entry(&path, entry)?;
        match &mut whole {
            None => whole = Some(next),
            Some(first) if (first.cidr, first.gateway) == (next.cidr, next.gateway) => {
                first.ranges.extend(next.ranges);
            }
            Some(first) => {
                return Err(Error::config(format!(
                    "{} has a different subnet or gateway than {}; keep only one, or list several vSwitches in a PodNetworking (`berthctl \
                     policy set`)",
                    next.key, first.key
                )));
            }
        }
    }
    Ok(whole)
}

fn parse_list_entry(path: &str, entry: &Value) -> Result<Subnet, Error> {
    let section = Section::new(path, entry)?;
    if let Some(key) = section.keys().find(|key| !KEYS.contains(key)) {
        let known = KEYS.join(", ");
        return Err(Error::config(format!(
            "unknown key {path}.{key}; the valid keys of a range are {known}"
        )));
    }
    let missing = || Error::config(format!("{path} has no subnet; add the key range or subnet"));
    parse_subnet(&section)?.ok_or_else(missing)
}

/// Handles range keys that appear directly in `ipam`, when the subnets are defined in a list.
///
/// Whereabouts puts `gateway` next to `ipRanges`, so that gateway is applied to the subnet that
/// contains it. Any other range key would have no effect there, and is an error.
fn apply_shared_keys(ipam: &Section<'_>, subnets: &mut [Subnet]) -> Result<(), Error> {
    let gateway = address(ipam, &["gateway"])?;
    let is_left =
        |key: &&&str| ipam.value(key).is_some() && (**key != "gateway" || subnets.is_empty());
    if let Some(key) = KEYS.iter().find(is_left) {
        return Err(Error::config(format!(
            "{} requires ipam.subnet or ipam.range; add one of them, or remove the key",
            ipam.path_of(key)
        )));
    }
    if let Some((path, gateway)) = gateway {
        let own = subnets
            .iter_mut()
            .find(|subnet| subnet.cidr.contains(&gateway));
        let outside = format!(
            "{path} is {gateway}, which is outside all configured ranges; use an address in the subnet of one of them"
        );
        own.ok_or_else(|| Error::config(outside))?.gateway = Some(gateway);
    }
    Ok(())
}

/// Parses the subnet and range keys of one JSON object. Returns `None` if the object has neither
/// `range` nor `subnet`.
fn parse_subnet(section: &Section<'_>) -> Result<Option<Subnet>, Error> {
    let Some((key, text)) = text(section, &["range", "subnet"])? else {
        return Ok(None);
    };
    let wrong = |error| Error::config(format!("{key}: {error}"));
    // Whereabouts also accepts the form FIRST-LAST/PREFIX.
    let (first, network) = match text.split_once('-') {
        Some((first, last)) => (Some(parse::address(first).map_err(wrong)?), last),
        None => (None, text.as_str()),
    };
    let network = parse::network(network).map_err(wrong)?;
    let cidr = network.trunc();
    let last = first.map(|_| network.addr());
    let inside = |found: Option<(String, IpAddr)>| match found {
        Some((path, at)) if !cidr.contains(&at) => Err(Error::config(format!(
            "{path} contains the address {at}, which is outside the subnet {cidr}; correct the address or the subnet"
        ))),
        found => Ok(found.map(|(_, at)| at)),
    };
    let first = first.map(|first| (key.clone(), first));
    let first = inside(first.or(address(section, &["range_start", "rangeStart"])?))?;
    let last = last.or(inside(address(section, &["range_end", "rangeEnd"])?)?);
    let span = AddressRange {
        first: first.unwrap_or(cidr.network()),
        last: last.unwrap_or(cidr.broadcast()),
    };
    let span = Vec::from_iter((span.first <= span.last).then_some(span));
    Ok(Some(Subnet {
        cidr,
        gateway: inside(address(section, &["gateway"])?)?,
        ranges: without(span, &excluded(section)?),
        may_create: section.value("subnet").is_some(),
        key,
    }))
}

fn excluded(section: &Section<'_>) -> Result<Vec<AddressRange>, Error> {
    let mut all = Vec::new();
    for text in section.texts("exclude")?.unwrap_or_default() {
        match parse::network(&text) {
            // Exclude the CIDR's whole network even if it has host bits set, as Whereabouts does.
            Ok(cidr) => all.push(AddressRange {
                first: cidr.network(),
                last: cidr.broadcast(),
            }),
            Err(_) => all.extend(parse::ranges(&text).map_err(|error| {
                Error::config(format!("{}: {error}", section.path_of("exclude")))
            })?),
        }
    }
    Ok(merge(all))
}

/// Returns the path and the value of whichever of the alternative `keys` is set. Fails if more than
/// one is set.
fn text(section: &Section<'_>, keys: &[&str]) -> Result<Option<(String, String)>, Error> {
    let mut found: Option<(String, String)> = None;
    for key in keys {
        let Some(text) = section.text(key)?.filter(|text| !text.is_empty()) else {
            continue;
        };
        let path = section.path_of(key);
        if let Some((other, _)) = &found {
            return Err(Error::config(format!(
                "{other} and {path} are both set; remove one"
            )));
        }
        found = Some((path, text));
    }
    Ok(found)
}

fn address(section: &Section<'_>, keys: &[&str]) -> Result<Option<(String, IpAddr)>, Error> {
    let read = |(path, text): (String, String)| match parse::address(&text) {
        Ok(address) => Ok((path, address)),
        Err(error) => Err(Error::config(format!("{path}: {error}"))),
    };
    text(section, keys)?.map(read).transpose()
}

// === impl Subnet ===

impl Subnet {
    fn into_wire(self) -> Result<DefinedSubnet, Error> {
        let key = self.key;
        let ranges = merge(self.ranges);
        match ranges.len() {
            0 => Err(Error::config(format!(
                "{key} has no usable address: the range's start is after its end, or all of it is excluded; correct the range or its exclusions"
            ))),
            count if count > RANGES_MAX => Err(Error::config(format!(
                "the exclusions split {key} into {count} ranges (at most {RANGES_MAX}); use fewer exclusions, or set them on the vSwitch"
            ))),
            _ => Ok(DefinedSubnet {
                key,
                cidr: self.cidr.to_string(),
                gateway: self.gateway.map(|at| at.to_string()).unwrap_or_default(),
                ranges: ranges.iter().map(ToString::to_string).collect(),
                may_create: self.may_create,
            }),
        }
    }
}
