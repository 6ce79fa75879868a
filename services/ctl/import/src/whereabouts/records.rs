//! Reads Whereabouts' own custom resources: its IPPools and OverlappingRangeIPReservations.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_address::{Subnet, address, parse};
use serde::Deserialize;

use super::audit::PODS_DECIDE;
use crate::kubernetes_objects::{self, Object};
use crate::report::takeover::{Finding, Kind};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

pub(super) const GROUP: &str = "whereabouts.cni.cncf.io";

/// Whereabouts' pools and reservations from all namespaces.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub pools: Vec<Pool>,
    /// The reservations, keyed by object name. Unlike pool entries, they contain no sandbox ID.
    reservations: BTreeMap<String, Entry>,
}

#[derive(Clone, Debug)]
pub(super) struct Pool {
    pub name: String,
    pub subnet: Subnet,
    pub entries: Vec<(IpAddr, Entry)>,
}

/// The pod and interface to which Whereabouts has allocated an address.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// The container ID of the pod's sandbox.
    pub id: String,
    /// The pod, as "NAMESPACE/NAME".
    pub podref: String,
    /// The interface name. Empty if the entry was written by an old Whereabouts release.
    pub ifname: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PoolSpec {
    range: String,
    /// The pool's allocations, keyed by the address's offset from the network address, in decimal.
    allocations: Option<BTreeMap<String, Entry>>,
}

/// Returns the prefix that Whereabouts puts on the names of its pools and reservations. `space` is
/// the value of its `network_name` setting.
pub(super) fn name_prefix(space: &str) -> String {
    match space {
        "" => String::new(),
        space => format!("{space}-"),
    }
}

/// Returns the name that Whereabouts gives to the pool for `subnet`.
pub(super) fn pool_name(space: &str, subnet: &Subnet) -> String {
    name_prefix(space) + &subnet.cidr.to_string().replace([':', '/'], "-")
}

impl Records {
    pub(super) fn read(kubectl: &Kubectl, findings: &mut Vec<Finding>) -> Result<Self, Error> {
        let path = |plural| format!("/apis/{GROUP}/v1alpha1/{plural}");
        let missing = || {
            let next = "check that kubectl points at the right cluster (kubectl config current-context), or use `berthctl import pods`";
            Error::with_remedy("this cluster has no Whereabouts IPPools", next)
        };
        let pools = kubernetes_objects::list(kubectl, &path("ippools"))?.ok_or_else(missing)?;
        let reservations =
            kubernetes_objects::list(kubectl, &path("overlappingrangeipreservations"))?;
        Ok(Self::from_objects(
            pools,
            reservations.unwrap_or_default(),
            findings,
        ))
    }

    /// Parses Whereabouts' pools and reservations. An invalid pool or entry is skipped and reported
    /// in `findings`. The import still takes over the affected pod's address, because it also reads
    /// the pod's status.
    pub(super) fn from_objects(
        pools: Vec<Object<PoolSpec>>,
        reservations: Vec<Object<Entry>>,
        findings: &mut Vec<Finding>,
    ) -> Self {
        let mut records = Self::default();
        for Object { metadata, spec } in pools {
            let mut note = |why: String| {
                let message = format!(
                    "IPPool {} {why}, which is ignored; {PODS_DECIDE}",
                    metadata.name
                );
                findings.push(Finding {
                    kind: Kind::Mismatch,
                    address: None,
                    message,
                });
            };
            let Ok(cidr) = parse::network(&spec.range) else {
                note(format!("has the invalid range {:?}", spec.range));
                continue;
            };
            let subnet = Subnet {
                cidr: cidr.trunc(),
                gateway: None,
            };
            let mut entries = Vec::new();
            for (key, entry) in spec.allocations.into_iter().flatten() {
                match key
                    .parse::<u128>()
                    .ok()
                    .filter(|offset| *offset < subnet.size())
                {
                    Some(offset) => entries.push((address(subnet.span().0 + offset), entry)),
                    None => note(format!(
                        "has an allocation {key:?} outside the pool's address range"
                    )),
                }
            }
            records.pools.push(Pool {
                name: metadata.name,
                subnet,
                entries,
            });
        }
        records.reservations = reservations
            .into_iter()
            .map(|reservation| (reservation.metadata.name, reservation.spec))
            .collect();
        records
    }

    /// Returns the addresses that Whereabouts has reserved, each with the pod that it is reserved
    /// for. Only reservations whose `network_name` is `space` are included.
    pub(super) fn reservations(&self, space: &str) -> BTreeMap<IpAddr, &Entry> {
        let prefix = name_prefix(space);
        let own = self.reservations.iter().filter_map(|(name, entry)| {
            let address = name.strip_prefix(&prefix)?.replace('-', ":").parse().ok()?;
            Some((address, entry))
        });
        own.collect()
    }
}
