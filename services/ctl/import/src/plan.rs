//! Plans the import of one subnet. The plan says which of the pods' addresses Berth should take
//! over ("adopt"), and which conflicts prevent that. This module does no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_address::{AddressRange, Family, NetworkKind, Subnet, merge, parse, without};
use berth_proto::v1;

use crate::kubernetes_objects::Pod;
use crate::report::takeover::{Finding, Kind, SubnetReport, Takeover};

/// The CNI network name under which we import a pod interface whose container ID is unknown. No
/// container runtime has a network with this name, so CNI garbage collection never frees these
/// addresses.
pub(super) const IMPORTED: &str = "imported";

/// The vSwitches and assigned addresses that Berth already has. Empty if Berth is not installed.
#[derive(Debug, Default)]
pub(super) struct BerthState {
    pub vswitches: Vec<v1::VSwitch>,
    pub holders: BTreeMap<IpAddr, Holder>,
}

/// The pod or claim to which Berth has assigned an address.
#[derive(Clone, Debug)]
pub(super) struct Holder {
    /// A description for messages, such as "pod shop/web-0" or "claim default/shop/db-0".
    pub name: String,
    /// The pod's UID, or an empty string for a claim.
    pub uid: String,
}

/// One interface of a running pod, with the addresses to import for it.
#[derive(Clone, Debug)]
pub(super) struct Attachment {
    pub network: String,
    pub container_id: String,
    pub interface: String,
    pub pod: v1::PodIdentity,
    pub node: String,
    /// The interface's addresses, with IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The address space that the addresses belong to, which Whereabouts calls `network_name`. Two
    /// pods with the same address only conflict if they are in the same space.
    pub space: String,
    /// True if the pod is terminating. It may then still show an address that it has already
    /// released.
    pub is_terminating: bool,
}

/// The plan for importing one vSwitch and the addresses that pods have in it.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub vswitch: String,
    /// The vSwitch's subnets, one per address family, with IPv4 first.
    pub subnets: Vec<Subnet>,
    pub exclusions: Vec<AddressRange>,
    /// The parts of the subnets that lie outside the ranges of the NetworkAttachmentDefinitions. We
    /// do not add them to the vSwitch's exclusions, so that a user can later make them available by
    /// editing a definition.
    pub outside_ranges: Vec<AddressRange>,
    /// The name and the address ranges of each CNI network that still uses Whereabouts.
    pub network_ranges: Vec<(String, Vec<AddressRange>)>,
    /// True if a newly created vSwitch should grow when the ranges of its
    /// NetworkAttachmentDefinitions grow.
    pub follows_definitions: bool,
    /// The NetworkAttachmentDefinitions that use this vSwitch, as "NAMESPACE/NAME".
    pub networks: Vec<String>,
    /// The pod interfaces to import. [`Plan::check`] removes those that cannot be imported, and
    /// those that Berth already has.
    pub attachments: Vec<Attachment>,
    /// The number of addresses that Berth has already assigned to their pods.
    pub adopted: usize,
    pub findings: Vec<Finding>,
    /// True if no vSwitch can represent this subnet, so that nothing can be imported.
    pub is_impossible: bool,
}

/// Returns a vSwitch's subnets, with IPv4 first.
pub(super) fn subnets_of(row: &v1::VSwitch) -> Vec<Subnet> {
    let subnet = |(cidr, gateway): (&String, &String)| {
        let cidr = parse::network(cidr).ok()?;
        let gateway = parse::address(gateway).ok();
        Some(Subnet { cidr, gateway })
    };
    let families = [
        (&row.ipv4_cidr, &row.ipv4_gateway),
        (&row.ipv6_cidr, &row.ipv6_gateway),
    ];
    families.into_iter().filter_map(subnet).collect()
}

/// Returns the ranges of a vSwitch that pods cannot get: its exclusions and its reservations.
pub(super) fn exclusions_of(row: &v1::VSwitch) -> Vec<AddressRange> {
    let texts = row.exclusions.iter().chain(
        row.reservations
            .iter()
            .map(|reservation| &reservation.range),
    );
    merge(
        texts
            .flat_map(|text| parse::ranges(text))
            .flatten()
            .collect(),
    )
}

pub(super) fn span(subnet: &Subnet) -> AddressRange {
    let (first, last) = subnet.span();
    AddressRange::from_numbers(first, last)
}

pub(super) fn overlap(some: &[Subnet], others: &[Subnet]) -> bool {
    some.iter().any(|subnet| {
        others
            .iter()
            .any(|other| span(subnet).overlaps(&span(other)))
    })
}

/// Compares two lists of subnets pairwise. Returns both gateways if a subnet has a different
/// gateway in each list.
pub(super) fn other_gateway(some: &[Subnet], others: &[Subnet]) -> Option<(IpAddr, IpAddr)> {
    let same = some
        .iter()
        .zip(others)
        .filter(|(subnet, other)| subnet.cidr == other.cidr);
    let mut gateways = same.filter_map(|(subnet, other)| subnet.gateway.zip(other.gateway));
    gateways.find(|(gateway, other)| gateway != other)
}

pub(super) fn cidrs(subnets: &[Subnet]) -> Vec<String> {
    subnets
        .iter()
        .map(|subnet| subnet.cidr.to_string())
        .collect()
}

impl BerthState {
    /// Returns true if Berth has assigned `address` to the pod with exactly this UID.
    pub(super) fn has(&self, pod: &v1::PodIdentity, address: IpAddr) -> bool {
        self.holders
            .get(&address)
            .is_some_and(|holder| holder.uid == pod.uid)
    }
}

impl Attachment {
    /// Describes a pod's interface for the import if its container ID is unknown, because
    /// Kubernetes does not expose that ID.
    ///
    /// We make up an ID from the pod's UID and the first address. The address is included because
    /// one interface may have addresses from several vSwitches, and each of these is imported
    /// separately.
    pub(super) fn without_container(pod: &Pod, interface: &str, addresses: Vec<IpAddr>) -> Self {
        let identity = pod.identity();
        Self {
            network: IMPORTED.to_owned(),
            container_id: format!("{}-{}", identity.uid, addresses[0]).replace(':', "."),
            interface: interface.to_owned(),
            pod: identity,
            node: pod.node().to_owned(),
            addresses,
            space: String::new(),
            is_terminating: pod.is_terminating(),
        }
    }

    /// Returns a description for messages, such as "pod shop/web-0 (net1)".
    pub(super) fn name(&self) -> String {
        format!(
            "pod {}/{} ({})",
            self.pod.namespace, self.pod.name, self.interface
        )
    }
}

impl Plan {
    pub(super) fn add_finding(&mut self, kind: Kind, address: Option<IpAddr>, message: String) {
        self.findings.push(Finding {
            kind,
            address,
            message,
        });
    }

    /// Marks the plan as impossible to import, and records `message` as the conflict that prevents
    /// it.
    pub(super) fn refuse(&mut self, message: String) {
        self.is_impossible = true;
        self.add_finding(Kind::Conflict, None, message);
    }

    /// Returns the addresses that a vSwitch would assign to pods, but that lie outside the ranges
    /// of the NetworkAttachmentDefinitions.
    pub(super) fn withheld(&self) -> Vec<AddressRange> {
        let subnets = self.subnets.iter();
        let special = subnets.flat_map(|subnet| subnet.excluded_by_rule(NetworkKind::Routed));
        without(self.outside_ranges.clone(), &merge(special.collect()))
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.findings.iter().any(Finding::is_blocking)
    }

    /// Checks the planned subnet and pod interfaces for conflicts, both with each other and with
    /// Berth's current state. Keeps only the interfaces that still need to be imported.
    pub(super) fn check(&mut self, known: &BerthState) {
        let mut excluded = self.find_vswitch(known);
        excluded.extend(&self.exclusions);
        excluded.extend(
            self.subnets
                .iter()
                .flat_map(|subnet| subnet.excluded_by_rule(NetworkKind::Routed)),
        );
        let mut users: BTreeMap<(String, IpAddr), String> = BTreeMap::new();
        self.attachments
            .sort_by_key(|attachment| attachment.is_terminating);
        for attachment in std::mem::take(&mut self.attachments) {
            let is_reused = |at: &IpAddr| {
                users.contains_key(&(attachment.space.clone(), *at))
                    || known.holders.contains_key(at) && !known.has(&attachment.pod, *at)
            };
            if attachment.is_terminating && attachment.addresses.iter().any(is_reused) {
                continue;
            }
            let mut is_alone = true;
            for address in &attachment.addresses {
                let place = (attachment.space.clone(), *address);
                if let Some(other) = users.insert(place, attachment.name()) {
                    let message = format!(
                        "{other} and {} both have this address: delete one of them",
                        attachment.name()
                    );
                    self.add_finding(Kind::Duplicate, Some(*address), message);
                    is_alone = false;
                }
            }
            if is_alone
                && (self.is_impossible || self.needs_adoption(&attachment, known, &excluded))
            {
                self.attachments.push(attachment);
            }
        }
    }

    /// Looks for an existing vSwitch with the same CIDRs as the plan. If there is one, the plan
    /// uses it, and its excluded ranges are returned. Records a conflict if an existing vSwitch is
    /// incompatible with the plan.
    fn find_vswitch(&mut self, known: &BerthState) -> Vec<AddressRange> {
        let mut rows = known.vswitches.iter();
        let Some(row) = rows.find(|row| overlap(&subnets_of(row), &self.subnets)) else {
            if known.vswitches.iter().any(|row| row.name == self.vswitch) {
                let name = &self.vswitch;
                self.refuse(format!("a vSwitch named {name} already exists with different CIDRs: create a vSwitch for this subnet under another name, and import again"));
            }
            return Vec::new();
        };
        let planned_cidrs = cidrs(&self.subnets);
        let existing_cidrs = cidrs(&subnets_of(row));
        if planned_cidrs != existing_cidrs {
            let planned_cidrs = planned_cidrs.join(" and ");
            let existing_cidrs = existing_cidrs.join(" and ");
            let name = &row.name;
            self.refuse(format!("{planned_cidrs} overlaps vSwitch {name}, which has {existing_cidrs}: change that vSwitch to the same CIDRs, or delete it"));
            return Vec::new();
        }
        self.vswitch.clone_from(&row.name);
        let wanted = std::mem::replace(&mut self.subnets, subnets_of(row));
        let differs = |(wanted, existing): (&Subnet, &Subnet)| {
            wanted.gateway.filter(|at| existing.gateway != Some(*at))
        };
        if let Some(gateway) = wanted.iter().zip(&self.subnets).find_map(differs) {
            let name = &row.name;
            let flag = if gateway.is_ipv4() {
                "gateway"
            } else {
                "ipv6-gateway"
            };
            self.refuse(format!("vSwitch {name} does not have the gateway {gateway}: run `berthctl vswitch set {name} --{flag} {gateway}`, or set it in the VSwitch object if there is one"));
        }
        exclusions_of(row)
    }

    /// Returns true if the import should allocate the addresses of this pod interface. Returns
    /// false in three cases:
    /// - Berth has already assigned them to this pod.
    /// - They are excluded, so Berth would never assign them.
    /// - A conflict prevents the import.
    ///
    /// The last two cases are recorded in the plan's `findings`.
    fn needs_adoption(
        &mut self,
        attachment: &Attachment,
        known: &BerthState,
        excluded: &[AddressRange],
    ) -> bool {
        let addresses = &attachment.addresses;
        if addresses.iter().all(|at| known.has(&attachment.pod, *at)) {
            self.adopted += addresses.len();
            return false;
        }
        let name = attachment.name();
        let is_excluded = |at: &IpAddr| excluded.iter().any(|range| range.contains(*at));
        let is_gateway = |at: &&IpAddr| {
            self.subnets
                .iter()
                .any(|subnet| subnet.gateway == Some(**at))
        };
        let is_complete = addresses
            .iter()
            .map(|at| Family::of(*at))
            .eq(self.subnets.iter().map(Subnet::family));
        let held = addresses
            .iter()
            .find_map(|at| Some((*at, known.holders.get(at)?)));
        let (kind, address, message) = if let Some(gateway) = addresses.iter().find(is_gateway) {
            (
                Kind::Duplicate,
                *gateway,
                format!(
                    "{name} has the same address as the subnet's gateway: exclude that address, and delete the pod"
                ),
            )
        } else if addresses.iter().all(is_excluded) {
            (
                Kind::Excluded,
                addresses[0],
                format!(
                    "{name} has this excluded address. Berth never gives it out; keep it excluded while the pod runs"
                ),
            )
        } else if let Some((address, holder)) = held {
            let message = format!(
                "{name} has this address, but Berth has assigned it to {}: delete one of them. If that pod is already gone, import again in two minutes",
                holder.name
            );
            (Kind::Duplicate, address, message)
        } else if !is_complete || addresses.iter().any(is_excluded) {
            let message = format!(
                "{name} does not have exactly one usable address for each of the vSwitch's IP families, which Berth requires: delete the pod"
            );
            (Kind::Conflict, addresses[0], message)
        } else {
            let is_outside =
                |at: &&IpAddr| self.outside_ranges.iter().any(|range| range.contains(**at));
            if let Some(address) = addresses.iter().find(is_outside) {
                let message = format!(
                    "{name} has this address, which its definition now excludes. The import adopts it, so no action is needed"
                );
                self.add_finding(Kind::Excluded, Some(*address), message);
            }
            return true;
        };
        self.add_finding(kind, Some(address), message);
        false
    }
}

impl Takeover {
    pub(super) fn add(&mut self, plan: Plan, state: &'static str) {
        self.subnets.push(SubnetReport {
            state,
            cidrs: cidrs(&plan.subnets),
            exclusions: merge([plan.exclusions, plan.outside_ranges].concat())
                .iter()
                .map(ToString::to_string)
                .collect(),
            to_adopt: plan
                .attachments
                .iter()
                .map(|attachment| attachment.addresses.len())
                .sum(),
            adopted: plan.adopted,
            vswitch: plan.vswitch,
            networks: plan.networks,
        });
        self.findings.extend(plan.findings);
        self.findings.sort();
    }

    /// Builds the report of a dry run. `is_alone` is true if no Berth server was reachable, so that
    /// only Kubernetes was checked.
    pub(super) fn from_dry_run(plans: Vec<Plan>, findings: Vec<Finding>, is_alone: bool) -> Self {
        let mut report = Self {
            dry_run: true,
            findings,
            ..Self::default()
        };
        for plan in plans {
            let state = if plan.is_blocked() {
                "blocked"
            } else {
                "ready"
            };
            report.add(plan, state);
        }
        if is_alone {
            report.next.push(
                "No Berth server is reachable, so only Kubernetes was checked. To check against Berth too, repeat this when a server is reachable."
                    .into(),
            );
        }
        report.next.push("Nothing was changed.".into());
        report
    }
}
