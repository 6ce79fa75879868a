//! A built-in table of instance types and their limits, for use without calling the cloud.
//!
//! The numbers come from Alibaba Cloud's documentation of instance families, and from published
//! DescribeInstanceTypes responses. The documentation does not mention trunks, so trunk limits are
//! included only for types with a published response. No number is guessed from a type's size or
//! family, because no such pattern holds for all families.

use super::{InstanceLimits, near};

/// The limits of one instance type in the built-in table.
struct Row {
    instance_type: &'static str,
    enis: u32,
    addresses: u32,
    ipv6: Option<u32>,
    /// The type's `EniTotalQuantity` and whether it supports trunks, if known.
    trunk: Option<(u32, bool)>,
}

/// Returns the limits of an instance type, or `None` if it is not in the catalogue.
pub fn find(instance_type: &str) -> Option<InstanceLimits> {
    let row = TABLE.iter().find(|row| row.instance_type == instance_type);
    row.map(Row::limits)
}

/// Returns all known instance types with their limits, grouped by family.
pub fn all() -> impl Iterator<Item = (&'static str, InstanceLimits)> {
    TABLE.iter().map(|row| (row.instance_type, row.limits()))
}

/// Returns up to four known instance types whose names are similar to this one, closest first.
pub fn similar_types(instance_type: &str) -> Vec<&'static str> {
    near::closest_names(instance_type, TABLE.iter().map(|row| row.instance_type))
}

/// Builds the error message for an instance type that is not in the catalogue. It suggests similar
/// names if there are any.
pub fn describe_unknown(instance_type: &str) -> String {
    let similar = similar_types(instance_type);
    if similar.is_empty() {
        format!(
            "{instance_type} is not a known instance type; expected a name such as {}",
            TABLE[0].instance_type
        )
    } else {
        format!(
            "{instance_type} is not a known instance type; similar types: {}",
            similar.join(", ")
        )
    }
}

// === impl Row ===

impl Row {
    fn limits(&self) -> InstanceLimits {
        InstanceLimits {
            enis: self.enis,
            total_enis: self.trunk.map(|(total, _)| total),
            addresses_per_eni: self.addresses,
            ipv6_per_eni: self.ipv6,
            can_trunk: self.trunk.map(|(_, can)| can),
            rdma_enis: None,
        }
    }
}

const fn row(instance_type: &'static str, enis: u32, addresses: u32, ipv6: u32) -> Row {
    Row {
        instance_type,
        enis,
        addresses,
        ipv6: Some(ipv6),
        trunk: None,
    }
}

const fn with_trunk(row: Row, total_enis: u32, can_trunk: bool) -> Row {
    Row {
        trunk: Some((total_enis, can_trunk)),
        ..row
    }
}

/// The known instance types. Each row has the name, the number of ENIs including the primary one,
/// and the IPv4 and IPv6 addresses per ENI. `with_trunk` adds the total number of ENIs and the
/// trunk support, where known.
const TABLE: [Row; 59] = [
    row("ecs.g7.large", 3, 6, 6),
    with_trunk(row("ecs.g7.xlarge", 4, 15, 15), 20, true),
    row("ecs.g7.2xlarge", 4, 15, 15),
    row("ecs.g7.3xlarge", 8, 15, 15),
    row("ecs.g7.4xlarge", 8, 30, 30),
    row("ecs.g7.6xlarge", 8, 30, 30),
    row("ecs.g7.8xlarge", 8, 30, 30),
    row("ecs.g7.16xlarge", 8, 30, 30),
    row("ecs.g7.32xlarge", 15, 30, 30),
    row("ecs.c7.2xlarge", 4, 15, 15),
    row("ecs.c7.4xlarge", 8, 30, 30),
    row("ecs.r6.2xlarge", 4, 10, 1),
    with_trunk(row("ecs.g6.large", 2, 6, 1), 2, false),
    row("ecs.g6.xlarge", 3, 10, 1),
    row("ecs.g6.2xlarge", 4, 10, 1),
    row("ecs.g6.3xlarge", 6, 10, 1),
    row("ecs.g6.4xlarge", 8, 20, 1),
    row("ecs.g6.6xlarge", 8, 20, 1),
    with_trunk(row("ecs.g6.8xlarge", 8, 20, 1), 8, false),
    row("ecs.g6.13xlarge", 7, 20, 1),
    with_trunk(row("ecs.g6.16xlarge", 8, 20, 1), 60, true),
    row("ecs.g6.26xlarge", 15, 20, 1),
    row("ecs.g6a.xlarge", 3, 15, 1),
    row("ecs.g6a.2xlarge", 4, 15, 1),
    row("ecs.g6a.8xlarge", 7, 30, 1),
    row("ecs.g6a.32xlarge", 15, 30, 1),
    row("ecs.g6e.large", 3, 6, 1),
    row("ecs.g6e.xlarge", 4, 15, 1),
    row("ecs.g6e.4xlarge", 8, 30, 1),
    row("ecs.g6e.13xlarge", 7, 30, 1),
    row("ecs.g6e.26xlarge", 15, 30, 1),
    row("ecs.g8a.large", 3, 6, 6),
    row("ecs.g8a.xlarge", 4, 15, 15),
    row("ecs.g8a.2xlarge", 4, 15, 15),
    row("ecs.g8ine.large", 3, 10, 10),
    row("ecs.g8ine.xlarge", 4, 15, 15),
    row("ecs.g8ine.2xlarge", 6, 15, 15),
    row("ecs.g8ine.4xlarge", 8, 30, 30),
    row("ecs.g9i.large", 3, 6, 6),
    row("ecs.g9i.xlarge", 4, 15, 15),
    row("ecs.g9i.3xlarge", 8, 15, 15),
    row("ecs.g9i.4xlarge", 8, 30, 30),
    row("ecs.g9i.24xlarge", 15, 30, 30),
    row("ecs.g9i.48xlarge", 15, 50, 50),
    row("ecs.g9ae.large", 3, 6, 6),
    row("ecs.g9ae.xlarge", 4, 15, 15),
    row("ecs.g9ae.4xlarge", 8, 30, 30),
    row("ecs.g9ae.24xlarge", 15, 30, 30),
    row("ecs.g9ae.48xlarge", 15, 50, 50),
    with_trunk(row("ecs.u1-c1m4.xlarge", 3, 10, 1), 6, true),
    row("ecs.t6-c1m1.large", 2, 2, 1),
    row("ecs.t6-c1m4.xlarge", 2, 6, 1),
    with_trunk(row("ecs.s6-c1m2.16xlarge", 2, 6, 1), 2, false),
    with_trunk(row("ecs.ic5.large", 2, 6, 0), 2, false),
    with_trunk(row("ecs.t1.xsmall", 1, 1, 0), 1, false),
    with_trunk(row("ecs.ebmg5.24xlarge", 32, 10, 0), 32, false),
    with_trunk(row("ecs.ebmre7p.32xlarge", 32, 15, 1), 110, true),
    // The trunk limit was observed on a real node (13 members with 2 ENIs). The IPv6 limit is
    // unknown.
    Row {
        instance_type: "ecs.gn6i-c4g1.xlarge",
        enis: 2,
        addresses: 10,
        ipv6: None,
        trunk: Some((15, true)),
    },
    row("ecs.gn8v.4xlarge", 8, 30, 30),
];

#[cfg(test)]
mod tests;
