//! Builds the API call for a cloud job's current step.

use super::Conductor;
use crate::call::{Attachment, Call, CreateNetworkInterface};
use crate::eni::EniKind;
use crate::id::{EniId, InstanceId, SecurityGroupId};
use berth_domain::row::{self, Step};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

// === impl Conductor ===

impl Conductor {
    /// Returns the API call for the current step. Any leader builds the same call for the same step
    /// and attempt.
    pub(super) fn call_for_step(&self) -> Call {
        let eni = self.cloud_eni();
        match self.job.step {
            Step::Create => self.create(),
            Step::Attach => {
                let trunk = { self.is_member() }.then(|| self.trunk());
                Call::AttachNetworkInterface(self.attachment(self.setting.instance.clone(), trunk))
            }
            Step::AssignIpv4 => Call::AssignPrivateIpAddresses {
                eni,
                addresses: self.ipv4(),
                token: self.token(),
            },
            Step::AssignIpv6 => Call::AssignIpv6Addresses {
                eni,
                addresses: self.ipv6(),
                token: self.token(),
            },
            // Unassign only the addresses that are still on the ENI. If any listed address is
            // missing from the ENI, the cloud rejects the whole call.
            Step::UnassignIpv4 => Call::UnassignPrivateIpAddresses {
                eni,
                addresses: self.still_there(self.ipv4()),
            },
            Step::UnassignIpv6 => Call::UnassignIpv6Addresses {
                eni,
                addresses: self.still_there(self.ipv6()),
            },
            Step::Detach => {
                let on = self
                    .on
                    .clone()
                    .or_else(|| self.origin())
                    .unwrap_or_else(|| self.setting.instance.clone());
                Call::DetachNetworkInterface(self.attachment(on, self.on_trunk.clone()))
            }
            Step::Delete => Call::DeleteNetworkInterface { eni },
            Step::AwaitAttached
            | Step::AwaitUnassigned
            | Step::AwaitDetached
            | Step::AwaitDeleted => Call::DescribeNetworkInterfaceAttribute { eni },
        }
    }

    fn create(&self) -> Call {
        let group = |group: &berth_domain::id::SecurityGroup| SecurityGroupId::new(group.as_str());
        let primary = match self.eni.primary {
            IpAddr::V4(primary) => primary,
            // This cannot happen, because the ledger accepts only an IPv4 address as the primary
            // address.
            IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
        };
        let secondary = self.ipv4().into_iter().filter(|at| *at != primary);
        Call::CreateNetworkInterface(CreateNetworkInterface {
            vswitch: self.setting.vswitch.clone(),
            kind: match self.eni.kind {
                // A trunk member is created as a secondary ENI, and becomes a member when it is
                // attached to the trunk.
                row::EniKind::Secondary | row::EniKind::Member => EniKind::Secondary,
                row::EniKind::Trunk => EniKind::Trunk,
            },
            security_groups: self.eni.security_groups.iter().filter_map(group).collect(),
            resource_group: None,
            primary,
            secondary: secondary.collect(),
            ipv6: self.ipv6(),
            delete_on_release: !self.setting.outlives_instance,
            description: match self.eni.node {
                row::NO_NODE => format!(
                    "made by Berth, ENI {}; holds static addresses of pods, do not delete",
                    self.eni.number
                ),
                _ => format!("made by Berth, ENI {}", self.eni.number),
            },
            tags: self.tags(),
            token: self.token(),
        })
    }

    /// Returns the ID of the trunk ENI to which a member ENI is attached. If the node has no trunk,
    /// this deliberately returns an invalid ID, so that the cloud rejects the call. Without any
    /// trunk ID, the cloud would attach the member directly, which would use up one of the
    /// instance's ENI slots.
    fn trunk(&self) -> EniId {
        let trunk = self.setting.trunk.clone();
        // The name is a short constant, so it is always valid.
        trunk.unwrap_or_else(|| EniId::new("eni-none").expect("a name"))
    }

    fn attachment(&self, instance: InstanceId, trunk: Option<EniId>) -> Attachment {
        Attachment {
            eni: self.cloud_eni(),
            instance,
            trunk,
        }
    }

    /// Returns the instance that a moving ENI must be detached from, or `None` if only a query can
    /// show that.
    pub(super) fn origin(&self) -> Option<InstanceId> {
        let from = self.job.from.as_ref()?;
        InstanceId::new(from.instance.as_str())
    }

    /// Returns the cloud's ID of the job's ENI. While the ENI is still being created, the ledger
    /// has no ID for it, and a dummy ID is returned.
    pub(super) fn cloud_eni(&self) -> EniId {
        let id = self.eni.id.as_ref().and_then(|id| EniId::new(id.as_str()));
        // The name is a short constant, so it is always valid.
        id.unwrap_or_else(|| EniId::new("eni-none").expect("a name"))
    }

    pub(super) fn ipv4(&self) -> Vec<Ipv4Addr> {
        let addresses = self.job.addresses.iter();
        let found = addresses.filter_map(|address| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        });
        found.collect()
    }

    pub(super) fn ipv6(&self) -> Vec<Ipv6Addr> {
        let addresses = self.job.addresses.iter();
        let found = addresses.filter_map(|address| match address {
            IpAddr::V6(address) => Some(*address),
            IpAddr::V4(_) => None,
        });
        found.collect()
    }

    fn still_there<A: Copy + Into<IpAddr>>(&self, mut addresses: Vec<A>) -> Vec<A> {
        if let Some(left) = &self.left {
            addresses.retain(|at| left.contains(&(*at).into()));
        }
        addresses
    }

    /// Returns the job's addresses that the current step applies to. Assign and unassign steps
    /// handle one IP family at a time.
    pub(super) fn step_addresses(&self) -> Vec<IpAddr> {
        let addresses = self.job.addresses.iter().copied();
        match self.job.step {
            Step::AssignIpv4 | Step::UnassignIpv4 => addresses.filter(IpAddr::is_ipv4).collect(),
            Step::AssignIpv6 | Step::UnassignIpv6 => addresses.filter(IpAddr::is_ipv6).collect(),
            _ => addresses.collect(),
        }
    }
}
