//! Parses a NetworkAttachmentDefinition in the same way as Whereabouts, and rewrites it to use
//! Berth.

use std::net::IpAddr;

use berth_address::{AddressRange, Subnet, number, parse, without};
use serde::Deserialize;
use serde_json::{Value, json};

use super::keys::{self, OWN_KEYS, RANGES_MAX};
use crate::kubernetes_objects::{self, Object};
use crate::plan::{cidrs, overlap, span};
use crate::report::takeover::{Finding, Kind};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

const PATH: &str = "/apis/k8s.cni.cncf.io/v1/network-attachment-definitions";
const BERTH: &str = "berth-cni";
/// The annotation in which the import saves a NetworkAttachmentDefinition's original configuration,
/// so that a user can switch it back to Whereabouts.
const ORIGINAL: &str = "berth.io/whereabouts-config";

/// A NetworkAttachmentDefinition that gets its addresses from Whereabouts, or did so before it was
/// switched to Berth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Definition {
    /// The definition's name, as "NAMESPACE/NAME".
    pub name: String,
    /// The network name from the CNI configuration.
    pub network: String,
    /// Whereabouts' `network_name` setting, which selects a separate address space.
    pub space: String,
    /// The subnet of each of the definition's ranges, with IPv4 first.
    pub subnets: Vec<Subnet>,
    /// The address ranges that Whereabouts may assign to pods.
    pub usable: Vec<AddressRange>,
    /// The prefix length from `node_slice_size`, if Whereabouts gives each node its own slice of
    /// the range.
    pub slice: Option<u8>,
    /// True if Whereabouts creates an OverlappingRangeIPReservation for each address.
    pub has_reservations: bool,
    /// True if the definition already uses Berth as its IPAM plugin.
    pub is_switched: bool,
    /// The reason why Berth cannot serve this definition, with advice. `None` if it can.
    pub obstacle: Option<String>,
    /// One message for each configuration key whose effect changes with the switch to Berth.
    pub notes: Vec<String>,
    config: Value,
    /// The JSON pointer to the `ipam` object within `config`.
    pointer: String,
    resource_version: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Spec {
    config: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Ipam {
    #[serde(flatten)]
    range: Range,
    #[serde(rename = "ipRanges")]
    ranges: Vec<Range>,
    gateway: String,
    addresses: Vec<Value>,
    network_name: String,
    node_slice_size: String,
    enable_overlapping_ranges: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Range {
    range: String,
    range_start: String,
    range_end: String,
    exclude: Vec<String>,
}

/// Reads all NetworkAttachmentDefinitions that use Whereabouts, or that used it before they were
/// switched to Berth. If a definition cannot be parsed, it is left out and reported in `findings`.
pub(super) fn read_all(
    kubectl: &Kubectl,
    findings: &mut Vec<Finding>,
) -> Result<Vec<Definition>, Error> {
    let objects: Vec<Object<Spec>> = kubernetes_objects::list(kubectl, PATH)?.unwrap_or_default();
    let mut definitions = Vec::new();
    for object in &objects {
        match Definition::read(object) {
            Ok(definition) => definitions.extend(definition),
            Err(why) => findings.push(Finding {
                kind: Kind::Conflict,
                address: None,
                message: format!(
                    "NetworkAttachmentDefinition {} was not imported: {why}; correct or delete it",
                    object.metadata.path()
                ),
            }),
        }
    }
    Ok(definitions)
}

/// Returns the JSON pointer to the first `ipam` object whose type is `kind`. `config` may be a
/// single plugin or a list of plugins.
fn pointer(config: &Value, kind: &str) -> Option<String> {
    let plugins = config["plugins"].as_array().map_or(0, Vec::len);
    let listed = (0..plugins).map(|place| format!("/plugins/{place}/ipam"));
    let mut all = std::iter::once("/ipam".to_owned()).chain(listed);
    all.find(|at| config.pointer(at).is_some_and(|ipam| ipam["type"] == kind))
}

impl Definition {
    /// Parses a NetworkAttachmentDefinition. Returns `None` if it has nothing to do with
    /// Whereabouts.
    pub(super) fn read(object: &Object<Spec>) -> Result<Option<Self>, String> {
        let config = match serde_json::from_str::<Value>(&object.spec.config) {
            Ok(config) => config,
            Err(error) if object.spec.config.contains("whereabouts") => {
                return Err(format!("its config is not valid JSON ({error})"));
            }
            Err(_) => return Ok(None),
        };
        let own = pointer(&config, "whereabouts");
        let is_switched = own.is_none();
        let Some(at) = own.or_else(|| pointer(&config, BERTH)) else {
            return match keys::count_whereabouts_uses(&config) {
                0 => Ok(None),
                _ => Err(
                    "it names Whereabouts elsewhere than in a plugin's ipam.type, spelt exactly so"
                        .into(),
                ),
            };
        };
        let original: Option<Value> = object
            .metadata
            .annotations
            .get(ORIGINAL)
            .filter(|_| is_switched)
            .and_then(|text| serde_json::from_str(text).ok());
        let ipam = original
            .as_ref()
            .and_then(|original| original.pointer(&at))
            .or(config.pointer(&at));
        let mut notes = Vec::new();
        let effective = keys::effective(ipam.unwrap_or(&Value::Null), &mut notes);
        let ranges = Ipam::deserialize(&effective).map_err(|error| error.to_string());
        let (ipam, (subnets, usable)) =
            match ranges.and_then(|ipam| ipam.ranges().map(|ranges| (ipam, ranges))) {
                Err(_) if is_switched => return Ok(None),
                read => read?,
            };
        let network = config["name"]
            .as_str()
            .filter(|name| !name.is_empty())
            .unwrap_or(&object.metadata.name);
        let plugin = config
            .pointer(at.trim_end_matches("/ipam"))
            .unwrap_or(&config);
        notes.extend(keys::changes(plugin, &effective));
        let obstacle = ipam
            .obstacle(&subnets)
            .or_else(|| {
                subnets
                    .iter()
                    .find_map(|subnet| beyond_limits(subnet, &usable))
            })
            .or_else(|| {
                keys::obstacle(&config, plugin, network, &effective).filter(|_| !is_switched)
            });
        Ok(Some(Self {
            name: object.metadata.path(),
            network: network.to_owned(),
            obstacle,
            notes,
            subnets,
            usable,
            slice: ipam.node_slice_size.trim_start_matches('/').parse().ok(),
            has_reservations: ipam.enable_overlapping_ranges.unwrap_or(true),
            space: ipam.network_name,
            is_switched,
            config,
            pointer: at,
            resource_version: object.metadata.resource_version.clone(),
        }))
    }

    /// Returns true if `name` refers to this definition, either as "NAMESPACE/NAME" or by its name
    /// alone.
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.name == name || self.short_name() == name
    }

    pub(super) fn short_name(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or_default()
    }

    pub(super) fn overlaps(&self, subnets: &[Subnet]) -> bool {
        overlap(&self.subnets, subnets)
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.subnets.iter().any(|subnet| subnet.contains(address))
    }

    /// Returns the definition's `ipam` object, rewritten to use Berth. The ranges, routes and DNS
    /// settings are kept, because Berth reads the same keys.
    pub(super) fn ipam_for_berth(&self, vswitch: &str) -> Value {
        let written = self.config.pointer(&self.pointer).unwrap_or(&Value::Null);
        let effective = keys::effective(written, &mut Vec::new());
        let mut ipam = effective.as_object().cloned().unwrap_or_default();
        ipam.retain(|key, _| !OWN_KEYS.contains(&key.as_str()));
        ipam.insert("type".into(), BERTH.into());
        ipam.insert("vswitch".into(), vswitch.into());
        Value::Object(ipam)
    }

    /// Patches the definition to use Berth, and saves its original configuration in an annotation.
    /// Kubernetes rejects the patch if the definition has changed since it was read.
    pub(super) fn switch(&self, kubectl: &Kubectl, vswitch: &str) -> Result<(), Error> {
        let mut config = self.config.clone();
        if let Some(ipam) = config.pointer_mut(&self.pointer) {
            *ipam = self.ipam_for_berth(vswitch);
        }
        let patch = json!({
            "metadata": {"resourceVersion": self.resource_version, "annotations": {ORIGINAL: self.config.to_string()}},
            "spec": {"config": config.to_string()},
        });
        let (namespace, name) = self.name.split_once('/').unwrap_or_default();
        let kind = "network-attachment-definitions.k8s.cni.cncf.io";
        let patch = patch.to_string();
        kubectl.run(&[
            "patch",
            kind,
            name,
            "--namespace",
            namespace,
            "--type=merge",
            "--patch",
            &patch,
        ])?;
        Ok(())
    }
}

impl Ipam {
    /// Returns true if a `range_start`, `range_end` or `exclude` key does not fit any valid range.
    /// For example, `range_start` may lie outside the CIDR. Whereabouts ignores such keys, but
    /// `berth-cni` would reject them after the switch.
    fn has_stray_limit(&self) -> bool {
        let top = &self.range;
        let has_limits =
            !(top.range_start.is_empty() && top.range_end.is_empty() && top.exclude.is_empty());
        top.range.is_empty() && has_limits
            || std::iter::once(top)
                .chain(&self.ranges)
                .any(Range::has_stray_limit)
    }

    fn obstacle(&self, subnets: &[Subnet]) -> Option<String> {
        if let Some(pair) = subnets
            .windows(2)
            .find(|pair| pair[0].family() == pair[1].family())
        {
            let both = cidrs(pair).join(" and of ");
            return Some(format!(
                "gives each pod an address of {both}, but Berth gives only one for each family: create a separate definition for each range"
            ));
        }
        if self.has_stray_limit() {
            return Some(
                "has a range_start, range_end or exclude that belongs to no range, or a range that ends before its start: correct or remove it"
                    .into(),
            );
        }
        if !self.addresses.is_empty() {
            return Some(
                "gives every pod the same `addresses`, which Berth does not support: remove the key"
                    .into(),
            );
        }
        let is_outside =
            !self.gateway.is_empty() && subnets.iter().all(|subnet| subnet.gateway.is_none());
        is_outside.then(|| {
            format!(
                "has the gateway {}, which lies outside its range: move it into `routes`",
                self.gateway
            )
        })
    }

    /// Returns the configured subnets with IPv4 first, and the ranges in them that may be assigned.
    fn ranges(&self) -> Result<(Vec<Subnet>, Vec<AddressRange>), String> {
        let gateway = optional_address("gateway", &self.gateway)?;
        let first = Some(&self.range).filter(|range| !range.range.is_empty());
        let mut subnets = Vec::new();
        let mut usable = Vec::new();
        for range in first.into_iter().chain(&self.ranges) {
            let (subnet, own) = range.read()?;
            subnets.push(Subnet {
                gateway: gateway.filter(|at| subnet.contains(*at)),
                ..subnet
            });
            usable.extend(own);
        }
        if subnets.is_empty() {
            return Err(
                "it has no range (a range in the nodes' whereabouts.conf is not visible to berthctl)"
                    .into(),
            );
        }
        subnets.sort_by_key(Subnet::family);
        Ok((subnets, usable))
    }
}

/// Returns the reason why a vSwitch cannot represent `subnet` with these `usable` ranges, or `None`
/// if it can.
fn beyond_limits(subnet: &Subnet, usable: &[AddressRange]) -> Option<String> {
    let cidr = subnet.cidr;
    let shortest = if cidr.addr().is_ipv4() { 8 } else { 48 };
    let is_end = |at: &IpAddr| *at == cidr.network() || at.is_ipv4() && *at == cidr.broadcast();
    Some(if cidr.prefix_len() < shortest {
        format!("has the range {cidr}, but a vSwitch is at most a /{shortest}: use a longer prefix")
    } else if usable
        .iter()
        .filter(|range| subnet.contains(range.first))
        .count()
        > RANGES_MAX
    {
        format!("splits {cidr} into more than {RANGES_MAX} parts: merge some entries of `exclude`")
    } else {
        format!(
            "has the gateway {}, which is no host address of {cidr}: correct or remove it",
            subnet.gateway.filter(is_end)?
        )
    })
}

impl Range {
    /// Returns the range's start address, end address and CIDR, as unparsed strings.
    fn parts(&self) -> (&str, &str, &str) {
        match self.range.split_once('-') {
            Some((first, last)) => (first, last, last),
            None => (&self.range_start, &self.range_end, &self.range),
        }
    }

    fn has_stray_limit(&self) -> bool {
        let (start, end, cidr) = self.parts();
        let limits: Vec<IpAddr> = [start, end].into_iter().flat_map(parse::address).collect();
        !limits.is_sorted()
            || parse::network(cidr).is_ok_and(|cidr| limits.iter().any(|at| !cidr.contains(at)))
    }

    /// Returns the subnet and its assignable ranges, following Whereabouts' rules. Whereabouts
    /// never assigns a subnet's first or last address, and ignores a start or end outside the
    /// subnet.
    fn read(&self) -> Result<(Subnet, Vec<AddressRange>), String> {
        let wrong = |error: parse::Error| format!("range: {error}");
        let (start, end, cidr) = self.parts();
        let subnet = Subnet {
            cidr: parse::network(cidr).map_err(wrong)?.trunc(),
            gateway: None,
        };
        let (first, last) = subnet.span();
        let first = first.saturating_add(1);
        let last = last.saturating_sub(1);
        let start = optional_address("range_start", start)?.map(number);
        let first = start
            .filter(|at| (first..=last).contains(at))
            .unwrap_or(first);
        let end = optional_address("range_end", end)?.map(number);
        let last = end.filter(|at| (first..=last).contains(at)).unwrap_or(last);
        let excluded: Vec<AddressRange> = self
            .exclude
            .iter()
            .map(|text| excluded(text))
            .collect::<Result<_, _>>()?;
        let whole =
            Vec::from_iter((first <= last).then(|| AddressRange::from_numbers(first, last)));
        Ok((subnet, without(whole, &excluded)))
    }
}

/// Parses an `exclude` entry, which is an address or a CIDR. Host bits in a CIDR are ignored.
fn excluded(text: &str) -> Result<AddressRange, String> {
    let range = if text.contains('/') {
        parse::network(text).map(|cidr| {
            span(&Subnet {
                cidr,
                gateway: None,
            })
        })
    } else {
        parse::address(text).map(|at| AddressRange {
            first: at,
            last: at,
        })
    };
    range.map_err(|error| format!("exclude: {error}"))
}

fn optional_address(key: &str, text: &str) -> Result<Option<IpAddr>, String> {
    let address = (!text.is_empty()).then(|| parse::address(text));
    address
        .transpose()
        .map_err(|error| format!("{key}: {error}"))
}
