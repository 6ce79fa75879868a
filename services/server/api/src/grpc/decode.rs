//! Converts API messages to domain types, and validates every field. An error names the field and
//! the limit that it violates.

use super::limits;
use super::principal::Caller;
use berth_domain::address::{AddressRange, NetworkKind, Subnet, parse};
use berth_domain::command::{Command, Proposal};
use berth_domain::id::{self, *};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Fencing, Policy};
use berth_proto::v1;
use berthd_replica::request::{Named, Stranger};
use ipnet::IpNet;
use std::fmt::Display;
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// The result of decoding a field: its value, or a refusal that names the field.
pub type Decoded<T> = Result<T, Refusal>;

pub fn invalid(field: &'static str, reason: impl Display) -> Refusal {
    let reason = reason.to_string();
    Refusal::Invalid { field, reason }
}

/// Parses an identifier with the constructor `new`, which checks its length and characters. An
/// error names `field`.
pub fn name<T>(
    field: &'static str,
    text: &str,
    new: fn(&str) -> Result<T, id::Error>,
) -> Decoded<T> {
    new(text).map_err(|error| invalid(field, error))
}

/// Parses an optional identifier with the constructor `new`. Returns `None` if the text is empty.
pub fn optional_name<T>(
    field: &'static str,
    text: &str,
    new: fn(&str) -> Result<T, id::Error>,
) -> Decoded<Option<T>> {
    match text {
        "" => Ok(None),
        text => name(field, text, new).map(Some),
    }
}

/// The name of the Kubernetes cluster that Berth's programs use unless they are configured
/// otherwise.
pub(crate) const DEFAULT_CLUSTER: &str = "default";

/// Returns the cluster name from a request, or `DEFAULT_CLUSTER` if it is empty.
pub fn cluster_or_default(name: &str) -> &str {
    match name {
        "" => DEFAULT_CLUSTER,
        name => name,
    }
}

/// Decodes an attachment key from a CNI plugin or an administrator, using the default cluster if it
/// names none. Do not use this for agents' reports, where an empty cluster means that it is
/// unknown.
pub fn attachment_or_default(mut key: Option<v1::AttachmentKey>) -> Decoded<AttachmentKey> {
    if let Some(key) = key.as_mut().filter(|key| key.cluster.is_empty()) {
        key.cluster = DEFAULT_CLUSTER.into();
    }
    attachment(key)
}

/// Decodes an attachment key, which identifies an allocation by its cluster, network, container and
/// interface.
pub fn attachment(key: Option<v1::AttachmentKey>) -> Decoded<AttachmentKey> {
    let key = key.ok_or_else(|| invalid("attachment", "is missing"))?;
    Ok(AttachmentKey {
        cluster: name("attachment.cluster", &key.cluster, ClusterName::new)?,
        network: name("attachment.network", &key.network, NetworkName::new)?,
        container: name(
            "attachment.container_id",
            &key.container_id,
            ContainerId::new,
        )?,
        interface: name("attachment.interface", &key.interface, InterfaceName::new)?,
    })
}

/// Decodes the attachment key of a DEL. Only the container ID is required, and the caller may leave
/// the other parts empty if it does not know them.
pub(crate) fn partial_attachment(key: Option<v1::AttachmentKey>) -> Decoded<Named> {
    let key = key.ok_or_else(|| invalid("attachment", "is missing"))?;
    Ok(Named {
        cluster: optional_name("attachment.cluster", &key.cluster, ClusterName::new)?,
        network: optional_name("attachment.network", &key.network, NetworkName::new)?,
        container: name(
            "attachment.container_id",
            &key.container_id,
            ContainerId::new,
        )?,
        interface: optional_name("attachment.interface", &key.interface, InterfaceName::new)?,
    })
}

/// Decodes the namespace, name and UID of a sandbox's pod. All of them may be empty.
pub fn pod(pod: Option<v1::PodIdentity>) -> Decoded<PodIdentity> {
    let pod = pod.unwrap_or_default();
    Ok(PodIdentity {
        namespace: name("pod.namespace", &pod.namespace, Namespace::new)?,
        name: name("pod.name", &pod.name, PodName::new)?,
        uid: name("pod.uid", &pod.uid, PodUid::new)?,
    })
}

/// Parses a single IP address in any of its accepted notations.
pub fn address(field: &'static str, text: &str) -> Decoded<IpAddr> {
    parse::address(text).map_err(|error| invalid(field, error))
}

/// Decodes a report that a host unknown to Berth uses an address. The report contains that IP
/// address and the host's MAC address.
pub(crate) fn stranger(message: v1::Stranger) -> Decoded<Stranger> {
    let host = message.host.parse();
    Ok(Stranger {
        address: address("stranger.address", &message.address)?,
        host: host.map_err(|error| invalid("stranger.host", error))?,
    })
}

/// Parses a list with at most one address per IP family, and returns it with IPv4 first.
pub fn addresses(field: &'static str, texts: &[String]) -> Decoded<Vec<IpAddr>> {
    if texts.len() > limits::ADDRESSES_MAX {
        let count = texts.len();
        let limit = limits::ADDRESSES_MAX;
        return Err(invalid(
            field,
            format_args!("has {count} addresses (at most {limit}, one per family)"),
        ));
    }
    let texts = texts.iter().map(String::as_str);
    parse::addresses(texts).map_err(|error| invalid(field, error))
}

/// Parses a list of addresses, ranges and CIDRs, such as a vSwitch's exclusions or the ranges to
/// choose a claim's address from.
pub fn ranges(field: &'static str, texts: &[String]) -> Decoded<Vec<AddressRange>> {
    let mut ranges = Vec::new();
    for text in texts {
        ranges.extend(parse::ranges(text).map_err(|error| invalid(field, error))?);
        if ranges.len() > limits::EXCLUSIONS_MAX {
            let limit = limits::EXCLUSIONS_MAX;
            let reason = format_args!("has too many ranges (at most {limit})");
            return Err(invalid(field, reason));
        }
    }
    Ok(ranges)
}

/// Returns the items of a repeated string field. An entry may itself hold several items, separated
/// by commas, semicolons or newlines.
pub fn items(texts: &[String]) -> impl Iterator<Item = &str> {
    let all = texts.iter().flat_map(|text| text.split([',', ';', '\n']));
    all.map(str::trim).filter(|item| !item.is_empty())
}

/// The request fields that describe a vSwitch's subnet for one IP family, with their names for
/// error messages.
pub struct SubnetFields<'a> {
    /// True if these are the IPv4 fields, and false for IPv6.
    pub ipv4: bool,
    /// The name of the CIDR field, such as "ipv4_cidr".
    pub cidr_field: &'static str,
    /// The subnet's CIDR, such as "10.0.3.0/24". Empty if there is no subnet of this family.
    pub cidr: &'a str,
    /// The name of the gateway field, such as "ipv4_gateway".
    pub gateway_field: &'static str,
    /// The gateway's address, such as "10.0.3.1". Empty if none is given.
    pub gateway: &'a str,
}

/// Decodes the subnet of one IP family, or returns `None` if no CIDR is given. Refuses host bits in
/// the CIDR, the wrong IP family, special-purpose ranges, and a gateway outside the subnet. The
/// ledger checks everything else.
pub fn subnet(fields: &SubnetFields<'_>) -> Decoded<Option<Subnet>> {
    let SubnetFields {
        cidr_field,
        cidr,
        gateway_field,
        gateway,
        ipv4,
    } = *fields;
    let other = if ipv4 { "ipv6" } else { "ipv4" };
    // The error messages below suggest using the field of the other IP family, so check that there
    // is one. The settings of a CNI network have a single list for both families.
    let has_other = cidr_field.starts_with("ipv");
    if has_other && address(gateway_field, gateway).is_ok_and(|parsed| parsed.is_ipv4() != ipv4) {
        let reason = format!("{gateway} is of the wrong IP family; use {other}_gateway for it");
        return Err(invalid(gateway_field, reason));
    }
    if has_other && cidr.split(',').filter(|part| part.contains('/')).count() > 1 {
        let reason =
            format!("takes only one CIDR; for dual stack, put the other into {other}_cidr");
        return Err(invalid(cidr_field, reason));
    }
    if cidr.is_empty() {
        return match gateway {
            "" => Ok(None),
            _ => Err(invalid(
                gateway_field,
                format_args!("is set, but {cidr_field} is not"),
            )),
        };
    }
    let example = if ipv4 { "10.0.3.0/24" } else { "fd00:3::/64" };
    let network = network(cidr_field, cidr)?;
    if network.addr().is_ipv4() != ipv4 {
        return Err(invalid(
            cidr_field,
            format_args!(
                "{cidr} is of the wrong IP family; use {other}_cidr for it, or write a CIDR like {example}"
            ),
        ));
    }
    let trunc = network.trunc();
    if trunc != network {
        return Err(invalid(
            cidr_field,
            format_args!("{cidr} has host bits set; did you mean {trunc}?"),
        ));
    }
    if let Some((never, what)) = special_purpose_overlap(network) {
        return Err(invalid(
            cidr_field,
            format_args!("{cidr} overlaps {never}, {what}; choose a subnet like {example}"),
        ));
    }
    let gateway = match gateway {
        "" => None,
        text => Some(address(gateway_field, text)?),
    };
    if let Some(gateway) = gateway.filter(|gateway| !network.contains(gateway)) {
        return Err(invalid(
            gateway_field,
            format_args!("{gateway} is not in the subnet {network}"),
        ));
    }
    Ok(Some(Subnet {
        cidr: network,
        gateway,
    }))
}

/// Parses the search words of a query. Returns `None` if the text contains no words.
pub fn words(field: &'static str, text: &str) -> Decoded<Option<berthd_replica::history::Words>> {
    match text.len() {
        0..=512 => Ok(berthd_replica::history::Words::parse(text)),
        _ => Err(invalid(
            field,
            "has more than 512 bytes; search for fewer words",
        )),
    }
}

/// Parses a network with a prefix length or a netmask. Host bits are kept, so the caller decides
/// whether they are allowed.
pub fn network(field: &'static str, text: &str) -> Decoded<IpNet> {
    parse::network(text).map_err(|error| invalid(field, error))
}

/// The special-purpose ranges that cannot be assigned to a pod's interface (RFC 6890, RFC 4291),
/// each with a description for error messages.
const SPECIAL_PURPOSE_RANGES: [(&str, &str); 7] = [
    ("0.0.0.0/8", "\"this network\""),
    ("127.0.0.0/8", "loopback addresses"),
    ("169.254.0.0/16", "link-local addresses"),
    ("224.0.0.0/4", "multicast addresses"),
    ("255.255.255.255/32", "the limited broadcast address"),
    ("fe80::/10", "link-local addresses"),
    ("ff00::/8", "multicast addresses"),
];

fn special_purpose_overlap(network: IpNet) -> Option<(&'static str, &'static str)> {
    let overlaps = |(range, _): &(&'static str, _)| {
        let range: Option<IpNet> = range.parse().ok();
        range.is_some_and(|range| range.contains(&network) || network.contains(&range))
    };
    SPECIAL_PURPOSE_RANGES.into_iter().find(overlaps)
}

/// Parses a vSwitch's network kind, which is "routed" (the default) or "vpc".
pub fn network_kind(text: &str) -> Decoded<NetworkKind> {
    match text {
        "" | "routed" => Ok(NetworkKind::Routed),
        "vpc" => Ok(NetworkKind::Vpc),
        other => Err(invalid(
            "network_kind",
            format_args!("{other:?} is neither \"routed\" nor \"vpc\""),
        )),
    }
}

/// Parses a vSwitch's fencing mode, which says how an old pod is cut off before its address is
/// reused.
///
/// The empty string and "cloud" both give `Manual`. A vSwitch in a VPC treats `Manual` as fencing
/// by the cloud.
pub fn fencing(text: &str) -> Decoded<Fencing> {
    match text.trim().to_ascii_lowercase().as_str() {
        "" | "manual" | "cloud" => Ok(Fencing::Manual),
        "lease" => Ok(Fencing::Lease),
        "overlay" => Ok(Fencing::Overlay),
        _ => Err(invalid(
            "fencing",
            format_args!("{text:?} is not \"manual\", \"lease\" or \"overlay\""),
        )),
    }
}

/// Parses a claim's release policy: "never", "delete" or a duration such as "ttl=10m". The default
/// is "never", because that cannot lose an address.
pub fn policy(text: &str) -> Decoded<Policy> {
    if text.is_empty() {
        return Ok(Policy::Never);
    }
    berthd_allocator::release_policy::parse(text).map_err(|reason| invalid("policy", reason))
}

/// Returns `number` if it lies within `bounds`, and otherwise an error that names the field and the
/// bounds.
pub fn number<N: PartialOrd + Display>(
    field: &'static str,
    number: N,
    bounds: RangeInclusive<N>,
) -> Decoded<N> {
    if bounds.contains(&number) {
        return Ok(number);
    }
    let least = bounds.start();
    let most = bounds.end();
    Err(invalid(
        field,
        format_args!("{number} is out of range; it must be from {least} to {most}"),
    ))
}

/// The request ID and the reason that a caller sends with a change.
#[derive(Clone, Debug)]
pub struct Change {
    /// The ID that the caller chose for this request, so that retries can be recognised. Empty if
    /// there is none.
    pub request_id: RequestId,
    /// The caller's explanation for the change, which is stored in the history.
    pub reason: Reason,
}

impl Change {
    /// Returns a copy without the request ID, for a command that only prepares the request's main
    /// command. The ID identifies retries, so only the main command may carry it.
    pub fn for_earlier_step(&self) -> Self {
        Self {
            request_id: RequestId::new("").expect("the empty id is valid"),
            reason: self.reason.clone(),
        }
    }

    /// Wraps `command` in a proposal that carries the caller's identity and this change's request
    /// ID and reason.
    pub fn proposal(self, caller: &Caller, command: Command) -> Proposal {
        Proposal {
            principal: caller.principal.clone(),
            request_id: self.request_id,
            trace_id: caller.trace_id,
            reason: self.reason,
            facts: None,
            command,
        }
    }
}

/// Decodes a request's optional ID and reason. Both are empty if the message is missing.
pub fn change(change: Option<v1::Change>) -> Decoded<Change> {
    let change = change.unwrap_or_default();
    Ok(Change {
        request_id: name("change.request_id", &change.request_id, RequestId::new)?,
        reason: name("change.reason", &change.reason, Reason::new)?,
    })
}

/// Parses a claim name of the form "cluster/namespace/pod". Instead of a pod, the last part can
/// name a template's slot ("web#2") or a key ("key=vip").
pub fn claim_name(field: &'static str, text: &str) -> Decoded<ClaimName> {
    let parts: Vec<&str> = text.split('/').collect();
    let [cluster, namespace, identity] = parts[..] else {
        return Err(invalid(
            field,
            format_args!("{text:?} is not of the form cluster/namespace/pod"),
        ));
    };
    if identity.is_empty() || namespace.is_empty() {
        return Err(invalid(field, "a claim needs a namespace and a pod name"));
    }
    Ok(ClaimName {
        cluster: name(field, cluster, ClusterName::new)?,
        namespace: name(field, namespace, Namespace::new)?,
        identity: name(field, identity, ClaimIdentity::parse)?,
    })
}

/// Builds the name of a pod's claim from its cluster, namespace and pod name. Only the cluster may
/// be empty, which means the default cluster.
pub fn claim_name_of(field: &'static str, parts: [&str; 3]) -> Decoded<ClaimName> {
    let [cluster, namespace, pod] = parts;
    if pod.is_empty() || namespace.is_empty() {
        return Err(invalid(field, "a claim needs a namespace and a pod name"));
    }
    Ok(ClaimName::of_pod(
        name(field, cluster_or_default(cluster), ClusterName::new)?,
        name(field, namespace, Namespace::new)?,
        name(field, pod, PodName::new)?,
    ))
}

/// Parses a claim template's name of the form "cluster/namespace/name".
pub fn claim_template_name(field: &'static str, text: &str) -> Decoded<ClaimTemplateName> {
    let parts: Vec<&str> = text.split('/').collect();
    let [cluster, namespace, template] = parts[..] else {
        return Err(invalid(
            field,
            format_args!("{text:?} is not of the form cluster/namespace/name"),
        ));
    };
    if namespace.is_empty() {
        return Err(invalid(field, "a claim template needs a namespace"));
    }
    Ok(ClaimTemplateName {
        cluster: name(field, cluster, ClusterName::new)?,
        namespace: name(field, namespace, Namespace::new)?,
        name: name(field, template, TemplateName::new)?,
    })
}

/// Validates a requested page size. The value 0 selects the default size.
pub fn page_size(requested: u32) -> Decoded<usize> {
    match requested {
        0 => Ok(limits::PAGE_SIZE),
        requested => number("page_size", requested as usize, 1..=limits::PAGE_SIZE_MAX),
    }
}

/// Parses the page token of a list that is sorted by number. The token is the last number of the
/// previous page. An empty token gives 0, which starts at the beginning.
pub fn page_number(token: &str) -> Decoded<u64> {
    match token {
        "" => Ok(0),
        _ => token.parse().map_err(|_| {
            invalid(
                "page_token",
                "is not a valid page token; restart the listing without it",
            )
        }),
    }
}

/// Validates a time in milliseconds since the Unix epoch. Returns `None` for 0, which means that it
/// is not set.
pub fn optional_time(field: &'static str, wall_ms: u64) -> Decoded<Option<u64>> {
    match wall_ms {
        0 => Ok(None),
        _ if wall_ms > limits::WALL_MS_MAX => Err(invalid(
            field,
            format_args!(
                "{wall_ms} is beyond the year 2100; the value must be in milliseconds since 1970"
            ),
        )),
        _ => Ok(Some(wall_ms)),
    }
}

#[cfg(test)]
mod tests;
