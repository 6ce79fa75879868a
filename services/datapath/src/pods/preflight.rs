//! Checks whether a node is ready for its first Berth pod, while another CNI plugin is still in use
//! there.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::survey::{self, Placement};
use crate::host::other_plugin::OtherPlugin;
use crate::kernel::Kernel;
use crate::model::settings::overlap;
use crate::{DEVICE, Error, Host, Mode, Settings, Uplink};

/// How long after a boot to wait for the other CNI plugin to set up its address range. After that,
/// the plugin is assumed to be gone.
const PLUGIN_START_TIMEOUT_MS: u64 = 180_000;
const UPGRADE: &str = "helm upgrade berth deploy/chart --namespace berth --reuse-values";

/// Describes the first pod that Berth would create on this node, in routed or overlay mode. The
/// values come from the servers and the CNI configuration. They let the agent check the node before
/// any pod exists.
#[derive(Debug)]
pub struct FirstPod {
    /// The subnets from which the pod's addresses may be allocated.
    pub subnets: Vec<IpNet>,
    /// The subnets whose settings allow them to lie inside one of the node's networks.
    pub shared: BTreeSet<IpNet>,
    /// The ranges that pods reach through their node, such as the Service CIDR.
    pub node_cidrs: Vec<IpNet>,
    /// The configured MTU, or `None` to use the largest possible one.
    pub mtu: Option<u32>,
    /// The uplink from the CNI configuration, or `None` to use the agent's.
    pub uplink: Option<String>,
}

impl FirstPod {
    /// Runs the checks that a CNI ADD would run, and also rejects subnets that overlap the other
    /// plugin's ranges. Returns the MTU that the pod would get. This call blocks, and changes
    /// nothing.
    pub fn check(&self, host: &Host, settings: &Settings, uptime_ms: u64) -> Result<u32, Error> {
        let other = OtherPlugin::read(host, &self.subnets)?;
        check_started(&other, uptime_ms)?;
        let lans = Vec::from_iter(host.addresses()?.iter().map(|(_, own)| own.trunc()));
        self.check_ranges(&other, &settings.beside_cidrs, &lans)?;
        let kernel = &mut Kernel::open()?;
        let name = self.uplink.as_deref().or(settings.uplink.as_deref());
        let uplink = Uplink::choose(kernel, settings, name)?;
        let has_ipv6 = self.subnets.iter().any(|subnet| subnet.addr().is_ipv6());
        let (mode, limit) = if settings.overlay.is_some() {
            survey::check_overlay_uplink(name, settings)?;
            let limit = survey::MtuLimit {
                link: DEVICE,
                largest: uplink.overlay_mtu(has_ipv6),
            };
            (Mode::Overlay, limit)
        } else {
            let limit = survey::MtuLimit {
                link: uplink.name(),
                largest: uplink.link.mtu,
            };
            (Mode::Routed, limit)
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
        survey::mtu(self.mtu, has_ipv6, limit)
    }

    fn check_ranges(
        &self,
        other: &OtherPlugin,
        beside: &[IpNet],
        lans: &[IpNet],
    ) -> Result<(), Error> {
        let estimate = other.cidrs(&self.node_cidrs);
        for &subnet in &self.subnets {
            let listed = |ranges: &[IpNet], key: &str| {
                let range = ranges.iter().find(|range| overlap(**range, subnet))?;
                Some(format!("{range} in {key}"))
            };
            let likely = listed(&estimate, "Berth's estimate").filter(|_| beside.is_empty());
            let Some(range) = other
                .overlap(subnet)
                .or(likely)
                .map(|range| format!("that plugin's {range}"))
                .or_else(|| listed(beside, "network.beside.cidrs"))
                .or_else(|| listed(&self.node_cidrs, "node_cidrs"))
            else {
                continue;
            };
            let other_ranges = IpNet::aggregate(&[&estimate[..], beside].concat());
            let used = [&other_ranges[..], &self.subnets, &self.node_cidrs, lans].concat();
            // Do not change the first words of this message. The servers look for those words, and
            // if they find them, they keep the other nodes from switching to Berth.
            let remedy = remedy(subnet, &self.subnets, &other_ranges, &used);
            return Err(Error::Config(format!(
                "the subnet {subnet} overlaps {range}. Check these ranges against your network, and {remedy}"
            )));
        }
        match other.range_outside(beside, &self.subnets) {
            Some(range) if !beside.is_empty() => Err(Error::Config(format!(
                "network.beside.cidrs lacks that plugin's {range}. Check these ranges against your network, and run `{}`",
                upgrade_command(&estimate)
            ))),
            _ => Ok(()),
        }
    }
}

fn check_started(other: &OtherPlugin, uptime_ms: u64) -> Result<(), Error> {
    if uptime_ms < PLUGIN_START_TIMEOUT_MS && other.cidrs(&[]).is_empty() {
        return Err(Error::Config(
            "that plugin has shown no range since the node booted; wait up to 3 minutes".into(),
        ));
    }
    Ok(())
}

/// Returns instructions for replacing the `refused` subnet with a free range. The Helm command sets
/// both IP families, because Helm replaces a list as a whole.
fn remedy(refused: IpNet, subnets: &[IpNet], other_ranges: &[IpNet], used: &[IpNet]) -> String {
    let mut command = upgrade_command(other_ranges);
    for &subnet in subnets {
        let key = if subnet.addr().is_ipv6() {
            "ipv6Cidr"
        } else {
            "cidr"
        };
        if command.contains(&format!("].{key}=")) {
            let free = free_range(refused, used);
            let command = upgrade_command(other_ranges);
            return format!(
                "replace {refused} with {free} in your values file's subnets; then run `{command} --values FILE`"
            );
        }
        let is_taken =
            subnet == refused || other_ranges.iter().any(|range| overlap(*range, subnet));
        let range = if is_taken {
            free_range(subnet, used)
        } else {
            subnet.to_string()
        };
        command += &format!(" --set 'subnets[0].{key}={range}'");
    }
    format!(
        "run `{command}`. Repeat all else that you have set in subnets, such as a name. If your values have defaultSubnet, set the range there instead"
    )
}

fn upgrade_command(other_ranges: &[IpNet]) -> String {
    if other_ranges.is_empty() {
        return UPGRADE.into();
    }
    let other_ranges = Vec::from_iter(other_ranges.iter().map(IpNet::to_string)).join(",");
    format!("{UPGRADE} --set 'network.beside.cidrs={{{other_ranges}}}'")
}

fn free_range(subnet: IpNet, used: &[IpNet]) -> String {
    let is_ipv6 = subnet.addr().is_ipv6();
    (144..=239u8)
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
        .map_or("FREE_RANGE".into(), |free| free.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nets(text: &str) -> Vec<IpNet> {
        text.split(' ').flat_map(str::parse).collect()
    }

    /// Promise: the advised range is free, and the command drops neither the other family nor another subnet.
    #[test]
    fn the_advised_range_is_free() {
        let used = nets("10.144.0.0/15 fd00:90::/48");
        for (subnets, words) in [
            (
                "10.144.0.0/16",
                "--reuse-values --set 'network.beside.cidrs={10.144.0.0/15,fd00:90::/48}'",
            ),
            (
                "10.144.0.0/16 fd00:1::/64",
                "cidr=10.146.0.0/16' --set 'subnets[0].ipv6Cidr=fd00:1::/64'",
            ),
            ("10.144.0.0/16 fd00:90::/64", "ipv6Cidr=fd00:91::/64"),
            (
                "10.144.0.0/16 10.1.0.0/16",
                "replace 10.144.0.0/16 with 10.146.0.0/16",
            ),
        ] {
            let subnets = nets(subnets);
            let remedy = remedy(subnets[0], &subnets, &used, &used);
            assert!(remedy.contains(words), "{remedy}");
        }
    }

    /// Promise: a subnet passes only outside the other plugin's whole range.
    #[test]
    fn the_other_plugins_whole_range_counts() {
        let mut other = OtherPlugin::default();
        for block in nets("10.244.1.0/26 fd00:244::/122") {
            other.add(block, Some("on tunl0".into()));
        }
        for (subnet, beside, words) in [
            ("10.144.0.0/16", "", "Ok"),
            ("10.144.0.0/16", "10.224.0.0/16", "cidrs={10.244.0.0/16,"),
            ("10.244.128.0/20", "10.244.0.0/17", "Ok"),
            (
                "10.244.128.0/20",
                "",
                "subnet 10.244.128.0/20 overlaps that plugin",
            ),
        ] {
            let pod = FirstPod {
                subnets: nets(subnet),
                shared: BTreeSet::new(),
                node_cidrs: Vec::new(),
                mtu: None,
                uplink: None,
            };
            let outcome = format!("{:?}", pod.check_ranges(&other, &nets(beside), &[]));
            assert!(outcome.contains(words), "{outcome}");
        }
    }

    /// Promise: after a boot the other plugin has time to show its range, but a stale file blocks no longer.
    #[test]
    fn a_booting_plugin_is_awaited() {
        let mut other = OtherPlugin::default();
        assert!(check_started(&other, 0).is_err());
        assert!(check_started(&other, PLUGIN_START_TIMEOUT_MS).is_ok());
        other.add(nets("10.244.1.0/24")[0], Some("on cni0".into()));
        assert!(check_started(&other, 0).is_ok());
    }
}
