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

pub(super) fn decode(message: &v1::NetworkDefinition) -> Decoded<Arc<Definition>> {
    let mut subnets = Vec::<DefinedSubnet>::new();
    let mut ranges = Vec::new();
    for entry in &message.subnets {
        let (subnet, subnet_ranges) = subnet(entry)?;
        let family = subnet.subnet.family();
        if subnets
            .last()
            .is_some_and(|last| last.subnet.family() >= family)
        {
            let reason = "must have at most one IPv4 and one IPv6 subnet, with IPv4 first";
            return Err(decode::invalid(SUBNETS, reason));
        }
        subnets.push(subnet);
        ranges.extend(subnet_ranges);
    }
    let sentences = |all: &[String]| {
        let first = all.iter().take(SENTENCES_MAX);
        first.map(|text| truncate(text)).collect()
    };
    Ok(Arc::new(Definition {
        subnets,
        ranges: merge(ranges).into(),
        refused: sentences(&message.refused_keys),
        unknown: sentences(&message.unknown_keys),
        network_name: truncate(&message.network_name),
        peer_annotations: message.peer_annotations,
        is_minimal: message.is_minimal,
    }))
}

fn subnet(message: &v1::DefinedSubnet) -> Decoded<(DefinedSubnet, Vec<AddressRange>)> {
    let subnet = decode::subnet(&SubnetFields {
        ipv4: !message.cidr.contains(':'),
        cidr_field: "definition.subnets.cidr",
        cidr: &message.cidr,
        gateway_field: "definition.subnets.gateway",
        gateway: &message.gateway,
    })?
    .ok_or_else(|| decode::invalid(SUBNETS, "has an entry without a cidr"))?;
    let ranges = decode::ranges(RANGES, &message.ranges)?;
    let is_inside =
        |range: &AddressRange| subnet.contains(range.first) && subnet.contains(range.last);
    if ranges.is_empty() || !ranges.iter().all(is_inside) {
        let reason = format_args!("must be one or more ranges in {}", subnet.cidr);
        return Err(decode::invalid(RANGES, reason));
    }
    let defined = DefinedSubnet {
        key: truncate(&message.key),
        subnet,
        may_create: message.may_create,
    };
    Ok((defined, ranges))
}

fn truncate(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
