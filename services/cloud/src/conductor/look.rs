//! Chooses the query that checks a cloud job's progress, and interprets its result.

use super::{Conductor, QueryReason};
use crate::call::DescribeNetworkInterfaces;
use crate::eni::{Eni, EniStatus, Tags};
use crate::id::{CloudVSwitchId, EniId, InstanceId};
use berth_domain::command::Report;
use berth_domain::id::{EniId as LedgerEniId, MacAddress};
use berth_domain::row::Step;
use std::net::IpAddr;

/// A query for ENIs, whose result must include all pages. The caller may combine several queries
/// into one API call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EniQuery {
    Eni(EniId),
    /// Lists the ENIs with these tags, to find the one that a job has created.
    Tagged(Tags),
    /// Lists all ENIs in a vSwitch, to find out which of them has an address.
    VSwitch(CloudVSwitchId),
}

/// What a query shows about the progress of a job's current step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Shown {
    /// The step is complete.
    Done(Report),
    /// The ENI exists, but the query does not show all of its addresses.
    Part(Report),
    /// None of the addresses to unassign is on the ENI any more.
    Gone,
    /// The step's operation has started, but is not finished.
    UnderWay,
    /// The query shows no effect of the step.
    Not,
    /// The ENI does not exist.
    Absent,
}

// === impl Look ===

impl EniQuery {
    /// Returns the filter for this query's list call. The result for a vSwitch may have several
    /// pages.
    pub fn filter(&self) -> DescribeNetworkInterfaces {
        match self {
            Self::Eni(eni) => DescribeNetworkInterfaces {
                enis: vec![eni.clone()],
                ..DescribeNetworkInterfaces::default()
            },
            Self::Tagged(tags) => DescribeNetworkInterfaces {
                tags: tags.clone(),
                ..DescribeNetworkInterfaces::default()
            },
            Self::VSwitch(vswitch) => DescribeNetworkInterfaces {
                vswitch: Some(vswitch.clone()),
                ..DescribeNetworkInterfaces::default()
            },
        }
    }
}

// === impl Conductor ===

impl Conductor {
    pub(super) fn query_for(&self, why: QueryReason) -> EniQuery {
        match (why, self.job.step) {
            (QueryReason::WhoHasThem, _) => EniQuery::VSwitch(self.setting.vswitch.clone()),
            // Search only by the tags that identify the job. The other tags may have been changed
            // since an earlier leader created the ENI.
            (_, Step::Create) if self.job.nonce > 0 => EniQuery::Tagged(self.tags_of_job()),
            (_, Step::Create) => EniQuery::Tagged(self.tags()),
            _ => EniQuery::Eni(self.cloud_eni()),
        }
    }

    /// Returns the job's own ENI from a query's result, if it is listed.
    pub(super) fn own<'a>(&self, enis: &'a [Eni]) -> Option<&'a Eni> {
        match self.job.step {
            Step::Create => enis.iter().find(|eni| self.has_created(eni)),
            _ => {
                let id = self.cloud_eni();
                enis.iter().find(|eni| eni.id == id)
            }
        }
    }

    pub(super) fn progress_shown_by(&self, own: Option<&Eni>) -> Shown {
        let Some(own) = own else {
            return match self.job.step {
                Step::Create => Shown::Not,
                _ => Shown::Absent,
            };
        };
        match self.job.step {
            Step::Create => match self.created(own) {
                Some(report) if self.has_all_addresses(own) => Shown::Done(report),
                Some(report) => Shown::Part(report),
                None => Shown::UnderWay,
            },
            Step::Attach | Step::AwaitAttached => self.attached(own),
            Step::AssignIpv4 | Step::AssignIpv6 => match self.step_addresses_on(own) {
                there if there.len() == self.step_addresses().len() => {
                    Shown::Done(Report::Assigned { addresses: there })
                }
                _ => Shown::Not,
            },
            Step::UnassignIpv4 | Step::UnassignIpv6 | Step::AwaitUnassigned => self.unassigned(own),
            Step::Detach | Step::AwaitDetached => match own.status {
                EniStatus::Available | EniStatus::Deleting => Shown::Done(Report::Detached),
                EniStatus::Detaching => Shown::UnderWay,
                _ => Shown::Not,
            },
            Step::Delete | Step::AwaitDeleted => match own.status {
                EniStatus::Deleting => Shown::UnderWay,
                _ => Shown::Not,
            },
        }
    }

    /// Builds the report that the job's ENI was created. Returns `None` if the cloud does not show
    /// a valid ID and MAC address for it yet.
    pub(super) fn created(&self, eni: &Eni) -> Option<Report> {
        let there = self.job.addresses.iter().copied();
        Some(Report::Created {
            eni: LedgerEniId::new(eni.id.as_str()).ok()?,
            mac: MacAddress::new(&eni.mac).ok()?,
            addresses: there.filter(|at| has(eni, *at)).collect(),
        })
    }

    /// Returns true if all of the job's addresses are on the ENI.
    pub(super) fn has_all_addresses(&self, eni: &Eni) -> bool {
        self.job.addresses.iter().all(|at| has(eni, *at))
    }

    /// Returns the progress of an attach. A trunk member counts as attached only once the cloud
    /// shows its VLAN ID.
    fn attached(&self, eni: &Eni) -> Shown {
        let trunk = eni.attachment.as_ref().and_then(|on| on.trunk.as_ref());
        let is_here = on(eni) == Some(&self.setting.instance)
            && (!self.is_member() || trunk == self.setting.trunk.as_ref());
        let vlan = eni.attachment.as_ref().and_then(|on| on.vlan);
        match (eni.status, vlan) {
            (EniStatus::InUse, Some(vlan)) if is_here && self.is_member() => {
                Shown::Done(Report::AttachedToTrunk { vlan })
            }
            (EniStatus::InUse, _) if is_here && !self.is_member() => Shown::Done(Report::Attached),
            (EniStatus::Attaching | EniStatus::InUse, _) if is_here => Shown::UnderWay,
            _ => Shown::Not,
        }
    }

    fn unassigned(&self, eni: &Eni) -> Shown {
        let any = |addresses: &[IpAddr]| addresses.iter().any(|at| has(eni, *at));
        match (any(&self.job.addresses), any(&self.step_addresses())) {
            (false, _) => Shown::Gone,
            // An earlier call has already unassigned the addresses of this step's IP family, but
            // those of the other family remain. Report this step as done. The job's final query
            // checks both families.
            (true, false) => Shown::Done(Report::Accepted),
            (true, true) => Shown::Not,
        }
    }

    /// Returns the addresses of the current step that are on the ENI.
    pub(super) fn step_addresses_on(&self, eni: &Eni) -> Vec<IpAddr> {
        let asked = self.step_addresses().into_iter();
        asked.filter(|at| has(eni, *at)).collect()
    }
}

/// Returns true if the address is assigned to the ENI.
pub(super) fn has(eni: &Eni, address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => eni.primary == address || eni.secondary.contains(&address),
        IpAddr::V6(address) => eni.ipv6.contains(&address),
    }
}

/// Returns true if the ENI has the address, either directly or as part of a prefix.
pub(super) fn occupies(eni: &Eni, address: IpAddr) -> bool {
    has(eni, address) || eni.prefixes.iter().any(|prefix| prefix.contains(&address))
}

pub(super) fn on(eni: &Eni) -> Option<&InstanceId> {
    eni.attachment
        .as_ref()
        .map(|attachment| &attachment.instance)
}
