//! Checks the node for a first pod of Berth's, while another plugin still serves it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::survey::{self, Placement};
use crate::host::other_plugin::OtherPlugin;
use crate::kernel::Kernel;
use crate::model::settings::overlap;
use crate::{DEVICE, Error, Host, Mode, Settings, Uplink};

/// A routed or overlay pod, as the servers and the CNI configuration would make it.
#[derive(Debug)]
pub struct FirstPod {
    /// The subnets that its addresses may come from.
    pub subnets: Vec<IpNet>,
    /// The subnets whose settings allow them to lie in a network of the node.
    pub shared: BTreeSet<IpNet>,
    /// The ranges that pods reach through their node, such as the Services'.
    pub node_cidrs: Vec<IpNet>,
    /// The configured MTU; none = the largest possible.
    pub mtu: Option<u32>,
    /// The configured uplink; none = the agent's.
    pub uplink: Option<String>,
}

impl FirstPod {
    /// Runs an ADD's checks, and refuses the other plugin's ranges. Returns the pod's MTU. Blocks, and changes nothing.
    pub fn check(&self, host: &Host, settings: &Settings) -> Result<u32, Error> {
        self.check_ranges(host, settings)?;
        let kernel = &mut Kernel::open()?;
        let name = self.uplink.as_deref().or(settings.uplink.as_deref());
        let uplink = Uplink::choose(kernel, settings, name)?;
        let has_ipv6 = self.subnets.iter().any(|subnet| subnet.addr().is_ipv6());
        let (mode, largest) = if settings.overlay.is_some() {
            survey::check_overlay_uplink(name, settings)?;
            (Mode::Overlay, (DEVICE, uplink.overlay_mtu(has_ipv6)))
        } else {
            (Mode::Routed, (uplink.name(), uplink.link.mtu))
        };
        for subnet in &self.subnets {
            let placement = Placement {
                mode,
                uplink: &uplink.link,
                is_uplink_named: name.is_some(),
                may_share: self.shared.contains(subnet),
            };
            placement.check(kernel, &host.addresses()?, *subnet)?;
        }
        survey::mtu(self.mtu, has_ipv6, largest)
    }

    fn check_ranges(&self, host: &Host, settings: &Settings) -> Result<(), Error> {
        let other = OtherPlugin::read(host, &self.subnets)?;
        for &subnet in &self.subnets {
            let listed = |ranges: &[IpNet], key: &str| {
                let range = ranges.iter().find(|range| overlap(**range, subnet))?;
                Some(format!("{range} in {key}"))
            };
            let Some(range) = listed(&settings.beside_cidrs, "network.beside.cidrs")
                .or_else(|| Some(format!("that plugin's {}", other.overlap(subnet)?)))
                .or_else(|| listed(&self.node_cidrs, "node_cidrs"))
            else {
                continue;
            };
            let theirs = IpNet::aggregate(&[other.cidrs(), settings.beside_cidrs.clone()].concat());
            let mut used = [&theirs[..], &self.subnets, &self.node_cidrs].concat();
            used.extend(host.addresses()?.iter().map(|(_, own)| own.trunc()));
            let values = values(subnet, &theirs, &used);
            return Err(Error::Config(format!(
                "the subnet {subnet} overlaps {range}. Check these ranges against your network, and run `helm upgrade` with {values}"
            )));
        }
        Ok(())
    }
}

/// Helm's options for a free range in place of the subnet, beside the other plugin's ranges.
fn values(subnet: IpNet, theirs: &[IpNet], used: &[IpNet]) -> String {
    let is_ipv6 = subnet.addr().is_ipv6();
    let free = (144..=239u8)
        .map(|number| {
            if is_ipv6 {
                IpNet::new_assert(
                    Ipv6Addr::new(0xfd00, number.into(), 0, 0, 0, 0, 0, 0).into(),
                    64,
                )
            } else {
                IpNet::new_assert(Ipv4Addr::new(10, number, 0, 0).into(), 16)
            }
        })
        .find(|free| !used.iter().any(|range| overlap(*range, *free)))
        .map_or("FREE_RANGE".into(), |free| free.to_string());
    let key = if is_ipv6 { "ipv6Cidr" } else { "cidr" };
    let mut values = format!("--set 'subnets[0].{key}={free}'");
    if !theirs.is_empty() {
        let theirs = Vec::from_iter(theirs.iter().map(IpNet::to_string)).join(",");
        values += &format!(" --set 'network.beside.cidrs={{{theirs}}}'");
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the advised range is of the subnet's family, and overlaps nothing that the node knows.
    #[test]
    fn the_advised_range_is_free() {
        let used =
            ["10.144.0.0/15", "fd00:90::/48"].map(|text| text.parse::<IpNet>().expect("a network"));
        assert_eq!(
            values(used[0], &used, &used),
            "--set 'subnets[0].cidr=10.146.0.0/16' --set 'network.beside.cidrs={10.144.0.0/15,fd00:90::/48}'"
        );
        assert_eq!(
            values(used[1], &[], &used),
            "--set 'subnets[0].ipv6Cidr=fd00:91::/64'"
        );
    }
}
