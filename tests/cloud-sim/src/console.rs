//! What people change in the cloud's console, behind Berth's back.

use crate::refusal::Refusal;
use crate::setup::Instance;
use crate::world::Holder;
use crate::{ECS, Request, Simulator, VPC};
use ipnet::{IpNet, Ipv6Net};
use std::net::Ipv4Addr;

type Change = fn(&mut Simulator, &Request) -> Result<(), Refusal>;

/// The console's calls that Berth never makes.
pub(super) fn action(request: &Request) -> Option<Change> {
    let change: Change = match (request.version.as_str(), request.action.as_str()) {
        (ECS, "DeleteSecurityGroup") => {
            |cloud, request| cloud.delete_security_group(request.required("SecurityGroupId")?)
        }
        (ECS, "DeleteInstance") => |cloud, request| {
            let id = request.required("InstanceId")?;
            cloud.world.instance(id)?;
            cloud.release_instance(id);
            Ok(())
        },
        (ECS, "RebootInstance") => |cloud, request| {
            let id = cloud
                .world
                .instance(request.required("InstanceId")?)?
                .id
                .clone();
            cloud.world.reboot(&id);
            Ok(())
        },
        (VPC, "DeleteVSwitch") => {
            |cloud, request| cloud.delete_vswitch(request.required("VSwitchId")?)
        }
        (VPC, "ModifyVSwitchAttribute") if request.flag("EnableIPv6") => {
            |cloud, request| cloud.enable_ipv6(request.required("VSwitchId")?)
        }
        _ => return None,
    };
    Some(change)
}

// === impl Simulator ===

impl Simulator {
    /// Somebody else gives an ENI these tags and no others.
    pub fn retag(&mut self, id: &str, tags: &[(String, String)]) {
        if let Some(eni) = self.world.enis.get_mut(id) {
            eni.tags = tags.iter().cloned().collect();
        }
    }

    /// Adds an instance with its primary ENI, unless one has this id.
    pub fn launch_instance(&mut self, instance: Instance) {
        if self.world.instance(&instance.id).is_err() {
            self.world.add_primary(&instance);
            self.setup().instances.push(instance);
        }
    }

    /// A machine's owner releases it. Its ENIs go too, or are on nothing, as each was made.
    pub fn release_instance(&mut self, id: &str) {
        self.world.release(id);
    }

    /// A security group ends. Refused while an ENI is in it, as the cloud refuses it.
    pub fn delete_security_group(&mut self, id: &str) -> Result<(), Refusal> {
        if self.world.addresses_of(id) > 0 {
            return Err(Refusal::new(
                403,
                "DependencyViolation",
                "There is still an ENI in the security group.",
            ));
        }
        self.world
            .setup
            .security_groups
            .retain(|group| group.id != id);
        Ok(())
    }

    /// Replaces an ENI's security groups. Those of a primary ENI are its instance's.
    pub fn set_security_groups(&mut self, eni: &str, groups: &[&str]) {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        self.world.change(eni, |eni| eni.security_groups = groups);
    }

    /// Replaces an ENI's prefixes.
    pub fn set_prefixes(&mut self, eni: &str, prefixes: Vec<IpNet>) {
        self.world.change(eni, |eni| eni.prefixes = prefixes);
    }

    /// Replaces an ENI's EIPs. Each pair is a private and a public address.
    pub fn set_eips(&mut self, eni: &str, eips: &[(Ipv4Addr, Ipv4Addr)]) {
        self.world
            .change(eni, |eni| eni.eips = eips.iter().copied().collect());
    }

    /// Deletes a vSwitch. Refused while an ENI is in it.
    pub fn delete_vswitch(&mut self, id: &str) -> Result<(), Refusal> {
        self.world.vswitch(id)?;
        if self.world.used4(id) > 0 {
            return Err(Refusal::new(
                400,
                "DependencyViolation",
                "There is still an ENI in the VSwitch.",
            ));
        }
        self.setup().vswitches.retain(|vswitch| vswitch.id != id);
        Ok(())
    }

    /// Strangers return the addresses that they have grabbed, and take no more.
    pub fn end_foreign_grabs(&mut self) {
        self.setup().faults.foreign_grab = 0;
        for holder in self.world.holders.values_mut() {
            if let Holder::Foreign(until) = holder {
                *until = 0;
            }
        }
    }

    /// Gives a vSwitch without IPv6 the first unused /64 of 2408:4005:300::/56.
    pub fn enable_ipv6(&mut self, id: &str) -> Result<(), Refusal> {
        self.world.vswitch(id)?;
        let all = &mut self.setup().vswitches;
        let block =
            |number| Ipv6Net::new_assert([0x2408, 0x4005, 0x300, number, 0, 0, 0, 0].into(), 64);
        let unused = (1..256)
            .map(block)
            .find(|cidr| all.iter().all(|vswitch| vswitch.ipv6_cidr != Some(*cidr)));
        for vswitch in all.iter_mut().filter(|vswitch| vswitch.id == id) {
            vswitch.ipv6_cidr = vswitch.ipv6_cidr.or(unused);
        }
        Ok(())
    }
}
