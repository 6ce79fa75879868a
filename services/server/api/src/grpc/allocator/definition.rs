//! Decodes the IPAM settings (subnets and ranges) from a network's CNI configuration, which are
//! sent with an ADD.

use crate::grpc::decode::{self, Decoded, SubnetFields};
use berth_domain::address::{AddressRange, merge};
use berth_proto::v1;
use berthd_replica::definition::{DefinedSubnet, Definition};
use std::sync::Arc;

const SUBNETS: &str = "definition.subnets";
const RANGES: &str = "definition.subnets.ranges";
/// Limits how many messages about refused or unknown configuration keys are kept for a network. The
/// leader caches each network's settings, so their size must be limited.
const SENTENCES_MAX: usize = 8;
/// The number of characters at which each text in a network's settings is truncated, to limit the
/// size of the leader's cache.
const TEXT_CHARS_MAX: usize = 400;

pub(super) fn decode(said: &v1::NetworkDefinition) -> Decoded<Arc<Definition>> {
    let (mut subnets, mut ranges) = (Vec::<DefinedSubnet>::new(), Vec::new());
    for one in &said.subnets {
        let (subnet, own) = subnet(one)?;
        let family = subnet.subnet.family();
        if subnets
            .last()
            .is_some_and(|last| last.subnet.family() >= family)
        {
            let reason = "must have at most one IPv4 and one IPv6 subnet, with IPv4 first";
            return Err(decode::invalid(SUBNETS, reason));
        }
        subnets.push(subnet);
        ranges.extend(own);
    }
    let sentences = |all: &[String]| {
        let first = all.iter().take(SENTENCES_MAX);
        first.map(|text| short(text)).collect()
    };
    Ok(Arc::new(Definition {
        subnets,
        ranges: merge(ranges).into(),
        refused: sentences(&said.refused_keys),
        unknown: sentences(&said.unknown_keys),
        network_name: short(&said.network_name),
        peer_annotations: said.peer_annotations,
        is_minimal: said.is_minimal,
    }))
}

fn subnet(said: &v1::DefinedSubnet) -> Decoded<(DefinedSubnet, Vec<AddressRange>)> {
    let subnet = decode::subnet(&SubnetFields {
        ipv4: !said.cidr.contains(':'),
        cidr_field: "definition.subnets.cidr",
        cidr: &said.cidr,
        gateway_field: "definition.subnets.gateway",
        gateway: &said.gateway,
    })?;
    let subnet = subnet.ok_or_else(|| decode::invalid(SUBNETS, "has an entry without a cidr"))?;
    let ranges = decode::ranges(RANGES, &said.ranges)?;
    let is_inside = |one: &AddressRange| subnet.contains(one.first) && subnet.contains(one.last);
    if ranges.is_empty() || !ranges.iter().all(is_inside) {
        let reason = format_args!("must be one or more ranges in {}", subnet.cidr);
        return Err(decode::invalid(RANGES, reason));
    }
    let defined = DefinedSubnet {
        key: short(&said.key),
        subnet,
        may_create: said.may_create,
    };
    Ok((defined, ranges))
}

fn short(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
